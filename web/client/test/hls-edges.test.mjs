// Which edge is asked for an HLS file, in virtual time.

import assert from "node:assert/strict";
import { test } from "node:test";
import { GRACE_MS, HlsEdges, MAX_PARALLEL, SILENCE_MS } from "../dist/media/hls-edges.js";

const URLS = ["a", "b", "c", "d"].map((name) => `https://${name}.test`);
const PART = "1.1-7.0.m4s";
const settle = () => new Promise((resolve) => setImmediate(resolve));

/** Edges whose requests the test answers. */
function world(t, token) {
  const [requests, moves, timers] = [[], [], new Set()];
  let now = 0;
  t.mock.method(globalThis, "setTimeout", (run, ms) => {
    const timer = { run, at: now + ms };
    timers.add(timer);
    return timer;
  });
  t.mock.method(globalThis, "clearTimeout", (timer) => timers.delete(timer));
  t.mock.method(globalThis, "fetch", (url, { signal }) => new Promise((resolve, reject) => {
    signal.addEventListener("abort", reject);
    requests.push({ url, signal, resolve, reject });
  }));
  const edges = new HlsEdges("hls/math/anna", token, (edge, why) => moves.push(`${new URL(edge).host[0]} ${why}`.trim()));
  edges.use(URLS);
  const it = {
    edges, requests, moves, result: null,
    asked: () => requests.map(({ url }) => new URL(url).host[0]).join(""),
    get(file = PART, signal = new AbortController().signal) {
      void edges.get(file, signal).then((answer) => { it.result = answer; });
      return settle();
    },
    /** Status 0: the connection breaks. */
    answer(at, status, more) {
      const { body, headers } = new Response("bytes");
      status ? requests[at].resolve({ status, body, headers, ...more }) : requests[at].reject(new TypeError());
      return settle();
    },
    pass(ms) {
      now += ms;
      for (const timer of [...timers]) if (timer.at <= now && timers.delete(timer)) timer.run();
      return settle();
    },
  };
  return it;
}

test("a killed or full edge gives way at once, and stays left", async (t) => {
  const it = world(t);
  await it.get();
  for (const [at, status] of [0, 503, 200].entries()) await it.answer(at, status);
  assert.equal(new TextDecoder().decode(it.result.body), "bytes");
  it.edges.use(URLS);
  await it.get();
  assert.equal(it.asked(), "abcc");
  it.edges.use([URLS[3], URLS[0]]);
  assert.deepEqual(it.moves, ["a", "c connection lost", "d"]);
});

test("a frozen edge gets the next one beside it", async (t) => {
  const it = world(t);
  await it.get();
  await it.pass(SILENCE_MS - 1);
  assert.equal(it.asked(), "a");
  await it.pass(1);
  await it.answer(1, 200);
  await it.pass(GRACE_MS);
  assert.deepEqual([it.result.status, it.moves, it.requests[0].signal.aborted], [200, ["a", "b no data"], true]);
});

test("a publisher who pauses moves nobody, and few edges are asked", async (t) => {
  const it = world(t);
  await it.get();
  for (let i = 0; i < 9; i++) await it.pass(SILENCE_MS);
  assert.equal(it.requests.length, MAX_PARALLEL);
  await it.answer(2, 200);
  await it.pass(GRACE_MS - 1);
  await it.answer(0, 200);
  await it.pass(1);
  assert.deepEqual([it.result.edge, it.moves], [URLS[0], ["a"]]);
});

test("a drained edge names the next one", async (t) => {
  const it = world(t);
  await it.get("index.m3u8");
  await it.pass(SILENCE_MS);
  await it.answer(0, 200, { redirected: true, url: `${URLS[2]}/hls/math/anna/index.m3u8` });
  await it.get();
  assert.deepEqual([it.asked(), it.moves], ["ac", ["a", "c drained"]]);
});

test("a refusal, the failure of all edges and an abort each end a request", async (t) => {
  const it = world(t);
  await it.get();
  await it.answer(0, 404);
  assert.equal(it.result.status, 404);
  await it.get();
  for (let at = 1; at <= URLS.length; at++) await it.answer(at, 503);
  assert.equal(it.result.status, 503);
  const caller = new AbortController();
  await it.get(PART, caller.signal);
  caller.abort();
  await it.pass(SILENCE_MS);
  assert.deepEqual([it.result.status, it.asked(), it.moves], [0, "aabcda", ["a"]]);
});

test("a token is kept until it is refused, and replaces the playlist's", async (t) => {
  let given = 0;
  const it = world(t, async () => `t${++given}`);
  await it.get("index.m3u8?_HLS_msn=7");
  await it.answer(0, 200);
  await it.get(`${PART}?token=t1`);
  await it.answer(1, 401);
  await it.answer(2, 401);
  assert.deepEqual(it.requests.map(({ url }) => new URL(url).search), ["?_HLS_msn=7&token=t1", "?token=t1", "?token=t2"]);
  assert.equal(it.result.status, 401);
});
