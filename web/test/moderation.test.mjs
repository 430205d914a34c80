import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";

const { Moderation } = await load("classroom/moderation.ts");

/** A teacher's moderation whose requests are answered by `answer`. */
function start(answer = async () => ({ unreached: [] })) {
  const [sent, shown] = [[], []];
  const lesson = { state: new Map(), me: "li", roster: new Map(), nameOf: (member) => member };
  const moderation = new Moderation(lesson, () => (text) => shown.push(text));
  const permit = (member, { audio, video }) => answer(sent.push(`${member} ${audio} ${video}`));
  moderation.admin = { permit, remove: answer, end: answer };
  const write = (key, body) => (body ? lesson.state.set(key, { revision: 1, body }) : lesson.state.delete(key));
  /** The requests since the last call. */
  const update = async () => {
    moderation.update();
    await new Promise(setImmediate);
    return sent.splice(0).sort();
  };
  return { moderation, lesson, shown, write, update };
}

test("members of breakout rooms may publish until those close, and then the stage decides again", async () => {
  const { moderation, lesson, write, update } = start();
  write("stage/ben", { audio: false, video: true });
  await moderation.openGroups(["anna", "ben", "li"]);
  assert.deepEqual(await update(), ["anna true true", "ben true true"]);
  write("breakout/open", { rooms: [{ room: "math-1" }] });
  lesson.state.set("longspan.name/wu", { from: "wu", body: { role: "assistant" } });
  lesson.roster.set("late", { group: "math-1" }).set("wu", { group: "math-1" }).set("outside", {});
  await moderation.allowAudio("ben", false);
  assert.deepEqual(await update(), ["late true true"]);
  write("breakout/open", null);
  assert.deepEqual(await update(), ["anna false false", "ben false true", "late false false"]);
  assert.deepEqual(await update(), []);
});

test("one member's changes keep their order", async () => {
  const pending = [];
  const { moderation, update } = start(() => new Promise((resolve) => pending.push(resolve)));
  void moderation.callOnStage("anna");
  void moderation.takeOffStage("anna");
  assert.deepEqual(await update(), ["anna true true"]);
  pending[0]({ unreached: [] });
  assert.deepEqual(await update(), ["anna false false"]);
});

test("failures and unreached edges are shown", async () => {
  const shownAfter = async (answer) => {
    const { moderation, shown } = start(answer);
    await moderation.callOnStage("anna");
    await moderation.remove("anna");
    return shown;
  };
  assert.match((await shownAfter(() => Promise.reject({ code: "unavailable" })))[0], /^Could not change the permissions of anna\. The server is unavailable/);
  assert.match((await shownAfter(async () => ({ unreached: [{ edge: "sg-1" }, { edge: "hk-2" }] })))[0], /sg-1, hk-2/);
});
