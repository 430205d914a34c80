import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";

const { AppUsers, candidates } = await load("classroom/app-users.ts");

test("members are looked up until all edges have answered, and again when they return", async (t) => {
  t.mock.timers.enable({ apis: ["setTimeout"] });
  const page = (identity, protocol, next = null, unreached = []) => ({ participants: [{ identity, name: identity.toUpperCase(), protocols: [protocol] }], next, unreached });
  const answers = [null, page("anna", "ws", null, [{ edge: "sg" }]), page("anna", "ws", "anna"), page("ben", "livekit"), page("ben", "ws")];
  const asked = [];
  const admin = { participants: async (after) => answers[asked.push(after) - 1] ?? assert.fail("no controller") };
  let members = ["anna", "ben", "guest"];
  const users = new AppUsers(() => users.update(admin, new Map(members.map((it) => [it, ""]))));
  const pass = (ms) => { t.mock.timers.tick(ms); users.update(admin, new Map(members.map((it) => [it, ""]))); return new Promise(setImmediate); };

  for (const ms of [0, 1_000, 1_999]) await pass(ms);
  assert.equal(asked.length, 1);
  for (const ms of [1, 4_000, 60_000]) await pass(ms);
  assert.deepEqual(asked, ["", "", "", "anna"]);
  assert.deepEqual([users.all, users.nameOf("ben")], [["ben"], "BEN"]);

  for (members of [[], ["ben"], ["ben"]]) await pass(1_000);
  assert.deepEqual([asked.length, users.all], [5, []]);
});

test("in a counted room only the speakers are looked up", () => {
  const streams = new Map(["li", "~e5~90~b4", "x~t2"].map((it) => [it, "1"]));
  assert.deepEqual([...candidates(new Map(), { isWhole: false, members: ["ben"] }, streams, "li").keys()], ["吴", "x~t2"]);
});
