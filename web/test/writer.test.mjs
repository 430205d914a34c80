import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as settled } from "node:timers/promises";
import { load } from "./module.mjs";

const { ShownState } = await load("classroom/shown-state.ts");
const { Writer } = await load("classroom/writer.ts");

function member() {
  const [state, shown, sent] = [new Map(), new ShownState(), []];
  const client = { seq: 0, state, publish: (message) => new Promise((resolve, reject) => sent.push({ ...message, resolve, reject })) };
  const writer = new Writer(client, shown, () => {});
  shown.load(state);
  const event = (key, body) => {
    state.set(key, { body, revision: ++client.seq });
    if (body === null) state.delete(key);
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

/** A member who has just cleared a sheet with two strokes. */
function clearing() {
  const it = member();
  for (const key of ["1/a", "1/b", "2/c"]) it.event(`board/stroke/${key}`, {});
  const result = it.write("board/clear/1", null);
  return { ...it, result, strokes: () => ["1", "2"].map((sheet) => it.shown.sheet(sheet).entries.size), keys: () => it.sent.map(({ key }) => key) };
}

test("one message clears a sheet, whose strokes never show again while their deletions arrive", async () => {
  const { sent, event, writer, strokes, keys } = clearing();
  for (const key of [null, "stroke/1/a", "stroke/1/b", "clear/1"]) {
    assert.deepEqual(strokes(), [0, 1]);
    if (key) event(`board/${key}`, null);
    else sent[0].resolve({ seq: 6 });
    await settled();
  }
  assert.deepEqual([strokes(), keys(), writer.unconfirmed], [[0, 1], ["board/clear/1"], []]);
});

test("strokes that wait are not sent after their sheet was cleared, and later ones are", async () => {
  const { sent, write, shown } = member();
  for (let n = 0; n < 100; n++) write(`board/stroke/1/${n}`, {});
  write("board/clear/1", null);
  write("board/stroke/1/later", {});
  for (const [index, { resolve }] of sent.entries()) await resolve({ seq: index + 1 });
  assert.deepEqual(sent.slice(60).map(({ key }) => key), ["board/clear/1", "board/stroke/1/later"]);
  assert.deepEqual([...shown.sheet("1").entries.keys()], ["board/stroke/1/later"]);
});

test("during an upgrade, the strokes that the room has left are deleted one by one", async () => {
  const { sent, event, strokes, keys } = clearing();
  sent[0].resolve({ seq: 4 });
  event("board/clear/1", null);
  await settled();
  assert.deepEqual([strokes(), keys()], [[0, 1], ["board/clear/1", "board/stroke/1/a", "board/stroke/1/b"]]);
  assert.ok(sent.every(({ body }) => body === null));
});

test("the strokes return if the room refuses to clear their sheet", async () => {
  const { sent, result, strokes, keys } = clearing();
  sent[0].reject({ code: "forbidden_key" });
  assert.deepEqual([await result, strokes(), keys()], [{ code: "forbidden_key" }, [2, 1], ["board/clear/1"]]);
});

test("clearing is not repeated in a new session, where it would erase later strokes", async () => {
  const { sent, event, result, strokes, keys } = clearing();
  event("board/stroke/1/later", {});
  sent[0].reject({ code: "session_expired" });
  assert.deepEqual([await result, strokes(), keys().slice(1)], [null, [1, 1], ["board/stroke/1/a", "board/stroke/1/b"]]);
});
