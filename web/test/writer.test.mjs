import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as settled } from "node:timers/promises";
import { load } from "./module.mjs";

const { ShownState } = await load("classroom/shown-state.ts");
const { Writer } = await load("classroom/writer.ts");

function member() {
  const [state, shown, sent] = [new Map(), new ShownState(), []];
  const client = { seq: 0, publish: (message) => new Promise((resolve, reject) => sent.push({ ...message, resolve, reject })) };
  const writer = new Writer(client, shown, () => {});
  shown.load(state);
  const event = (key, body) => {
    state.set(key, { body, revision: ++client.seq });
    shown.refresh(key);
    writer.confirm();
  };
  return { shown, sent, writer, event, write: (key, body, more, ready) => writer.write({ key, body, ...more }, "li", 0, ready), sees: (key) => shown.general.get(key)?.body };
}

test("quick changes show at once and never jump back, and another member's later one wins", async () => {
  const { sent, write, event, sees } = member();
  for (const page of [2, 3]) write("page", page);
  for (const step of [() => {}, () => event("page", 2), () => sent[0].resolve({ seq: 1 }), () => sent[1].resolve({ seq: 2 }), () => event("page", 3)]) {
    step();
    await settled();
    assert.equal(sees("page"), 3);
  }
  event("page", 9);
  assert.equal(sees("page"), 9);
});

test("a change is repeated in a new session, and taken back only when it is refused", async () => {
  const { sent, write, event, sees } = member();
  event("page", 1);
  const result = write("page", 2);
  sent[0].reject({ code: "session_expired" });
  await settled();
  assert.deepEqual([sent.length, sees("page")], [2, 2]);
  sent[1].reject({ code: "forbidden" });
  assert.deepEqual([await result, sees("page")], [{ code: "forbidden" }, 1]);
});

test("an invitation that waits for a permission is shown, and is not sent after its withdrawal", async () => {
  const { sent, write, sees } = member();
  write("stage/anna", "on", {}, settled());
  assert.deepEqual([sent.length, sees("stage/anna")], [0, "on"]);
  write("stage/anna", null, { if: 1 });
  await settled();
  assert.deepEqual(sent.map((message) => [message.body, message.if]), [[null, undefined]]);
});

test("more strokes than the client's queue holds all arrive, and a page turn overtakes them", async () => {
  const { sent, write, writer } = member();
  for (let n = 0; n < 1_200; n++) write(`board/stroke/1/${n}`, null);
  write("board/page", 2);
  assert.deepEqual([sent.length, sent.at(-1).key], [41, "board/page"]);
  for (const [seq, { resolve }] of sent.entries()) await resolve({ seq });
  assert.deepEqual([new Set(sent.map(({ key }) => key)).size, writer.unconfirmed], [1_201, []]);
});

test("a state is shown while it arrives, and own changes outlast its replacement", () => {
  const { shown, write, sees } = member();
  const partial = new Map([["a", { body: 1 }]]);
  write("own", 0);
  shown.loadMore(partial);
  shown.loadMore(partial.set("b", { body: 2 }));
  assert.deepEqual(["own", "a", "b"].map(sees), [0, 1, 2]);
  shown.load(new Map());
  assert.deepEqual([...shown.general.keys()], ["own"]);
});
