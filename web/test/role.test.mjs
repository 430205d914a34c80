import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";

const { canDraw, canTeach, isRoomAdmin, staffRoleIn, titleIn } = await load("classroom/role.ts");
const token = (claims) => `x.${Buffer.from(JSON.stringify(claims)).toString("base64url")}.y`;

test("a token that may call others on stage is a teacher's", () => {
  const grants = (...topics) => token({ sub: "李老师", messages: { publish: topics.map((topic) => ({ topic })) } });
  assert.equal(canTeach(grants("chat", "stage")), true);
  assert.equal(canTeach(grants("*")), true);
  assert.equal(canTeach(grants("st*")), true);
  assert.equal(canTeach(grants("chat", "hand")), false);
  assert.equal(canTeach(token({ video: { canPublishData: false } })), false);
});

test("a room's administrator teaches, unless her grants leave out the stage", () => {
  const video = { roomAdmin: true };
  assert.deepEqual([token({ video }), token({ video, messages: { publish: [] } })].map(canTeach), [true, false]);
  assert.deepEqual([token({ video }), token({ video: { roomAdmin: "true" } }), token(null), ""].map(isRoomAdmin), [true, false, false, false]);
});

test("a role stands for its grants, and explicit ones change them", () => {
  const rights = (video, messages) => [canTeach, isRoomAdmin, canDraw].map((may) => may(token({ video, messages })));
  for (const role of ["teacher", "assistant"]) assert.deepEqual(rights({ role }), [true, true, true]);
  assert.deepEqual(rights({ role: "student" }), [false, false, false]);
  assert.deepEqual(rights({ role: "student" }, { publish: [{ topic: "board" }] }), [false, false, true]);
  assert.deepEqual(rights({ role: "teacher", roomAdmin: false }), [true, false, true]);
});

test("others are shown the role of the staff, and an administrator without one as a teacher", () => {
  const all = [{ role: "assistant" }, { roomAdmin: true }, { role: "student", roomAdmin: true }, { role: "teacher", hidden: true }, {}];
  assert.deepEqual(all.map((video) => staffRoleIn(token({ video }))), ["assistant", "teacher", null, null, null]);
});

test("other tokens do not say", () => {
  for (const it of [token({ sub: "anna" }), "", "a.b.c", "no token", token({ messages: { publish: 5 } })]) assert.equal(canTeach(it), null);
});

test("a room whose name encodes a text is shown by that text", () => {
  const own = token({ video: { room: "数学" } });
  assert.deepEqual([titleIn(own, "~R3J9LqdlcFtm"), titleIn("", "~R3J9LqdlcFtm"), titleIn(own, "art")], ["数学", "~R3J9LqdlcFtm", "art"]);
});
