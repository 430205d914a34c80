// Whether the CDN or an edge is asked for an HLS file, in virtual time.

import assert from "node:assert/strict";
import { test } from "node:test";
import { CDN_GRACE_MS, CDN_PAUSE_MS, CDN_SILENCE_MS, HlsCdn, RETRY_MS } from "../dist/media/hls-cdn.js";

const PART = "1.1-7.0.m4s";
const AT_EDGE = `edge/${PART}?cdn=0&token=t`;
const EXCHANGE = "edge/cdn.json?token=t";
const settle = () => new Promise((resolve) => setImmediate(resolve));
const offer = (n) => JSON.stringify({
  cdn: { url: `https://cdn.test/${n}/`, next_url: `https://cdn.test/${n + 1}/`, next_in_ms: 100_000, renew_in_ms: 150_000, expires_in_ms: 300_000 },
});

/** An edge and a CDN whose requests the test answers. `first` answers the first exchange. */
async function world(t, first = [200, offer(1)]) {
  const [requests, timers] = [new Map(), new Set()];
  let now = 0;
  t.mock.method(performance, "now", () => now);
  t.mock.method(globalThis, "setTimeout", (run, ms) => {
    const timer = { run, at: now + ms };
    timers.add(timer);
    return timer;
  });
  t.mock.method(globalThis, "clearTimeout", (timer) => timers.delete(timer));
  t.mock.method(AbortSignal, "timeout", () => new AbortController().signal);
  t.mock.method(globalThis, "fetch", (url, { signal }) => new Promise((resolve, reject) => {
    const name = url.replace(/https:\/\/|\.test|\/hls\/math\/li/g, "");
    const request = { resolve, reject };
    signal.addEventListener("abort", () => reject(requests.get(name) === request && requests.delete(name)));
    requests.set(name, request);
  }));
  const files = new HlsCdn("hls/math/li", "t", () => {});
  const it = {
    changes: [], result: null,
    pending: () => [...requests.keys()].sort(),
    /** Like the loader, it aborts a request that has ended. */
    get(file = PART) {
      const request = new AbortController();
      it.result = null;
      void files.get(file, request.signal).then(({ status, body }) => {
        it.result = status === 200 ? new TextDecoder().decode(body) : status;
        request.abort();
      });
      return settle();
    },
    /** Status 0: the connection breaks. */
    async answer(name, status, text = name) {
      const request = requests.get(name);
      assert.ok(request, `${name} is not among ${it.pending()}`);
      requests.delete(name);
      const { body, headers } = new Response(text);
      status ? request.resolve({ status, body, headers }) : request.reject(new TypeError());
      await settle();
    },
    pass(ms) {
      now += ms;
      for (const timer of [...timers]) if (timer.at <= now && timers.delete(timer)) timer.run();
      return settle();
    },
    /** Checks where a part is requested. */
    async uses(name) {
      await it.get();
      await it.answer(name, 200);
      assert.equal(it.result, name);
    },
  };
  files.onChange = (inUse) => it.changes.push(inUse);
  files.use(["https://edge.test"]);
  await settle();
  await it.answer(EXCHANGE, ...first);
  return it;
}

test("a path is switched on time, and no request waits for a renewal", async (t) => {
  const it = await world(t);
  await it.uses(`cdn/1/${PART}`);
  await it.pass(100_000);
  await it.uses(`cdn/2/${PART}`);
  assert.deepEqual(it.pending(), []);
  await it.pass(50_000);
  await it.uses(`cdn/2/${PART}`);
  await it.answer(EXCHANGE, 503);
  await it.pass(RETRY_MS);
  await it.uses(`cdn/2/${PART}`);
  await it.answer(EXCHANGE, 200, offer(2));
  await it.pass(100_000);
  await it.uses(`cdn/3/${PART}`);
  await it.pass(200_000);
  await it.uses(AT_EDGE);
  assert.deepEqual(it.changes, [true, false]);
});

test("a room without a CDN is asked only once", async (t) => {
  const it = await world(t, [200, `{"cdn":null}`]);
  await it.pass(1e6);
  await it.uses(AT_EDGE);
  assert.deepEqual([it.pending(), it.changes], [[], []]);
});

test("a CDN that fails is left for a time, unless the edge fails too", async (t) => {
  const it = await world(t);
  for (const status of [404, 200]) {
    await it.get();
    await it.answer(`cdn/1/${PART}`, 502);
    await it.answer(AT_EDGE, status);
    assert.equal(it.result, status === 200 ? AT_EDGE : status);
  }
  await it.pass(CDN_PAUSE_MS - 1);
  await it.uses(AT_EDGE);
  await it.pass(CDN_PAUSE_MS + 1);
  await it.uses(`cdn/1/${PART}`);
});

test("a silent CDN is left, unless it answers just after the edge", async (t) => {
  const it = await world(t);
  for (const isFrozen of [false, true]) {
    await it.get();
    await it.pass(CDN_SILENCE_MS - 1);
    assert.deepEqual(it.pending(), [`cdn/1/${PART}`]);
    await it.pass(1);
    await it.answer(AT_EDGE, 200);
    assert.equal(it.result, AT_EDGE);
    await (isFrozen ? it.pass(CDN_GRACE_MS) : it.answer(`cdn/1/${PART}`, 200));
  }
  assert.deepEqual(it.pending(), []);
  await it.uses(AT_EDGE);
});

test("an edge's playlist loses its tokens, and holds more back for a viewer of the CDN", async (t) => {
  const it = await world(t);
  await it.get("index.m3u8");
  await it.answer("cdn/1/index.m3u8", 0);
  await it.answer("edge/index.m3u8?token=t", 200, `HOLD-BACK=6,PART-HOLD-BACK=1.336\nURI="a.m4s?token=t"\nb.m4s?token=t\n`);
  assert.equal(it.result, `HOLD-BACK=6,PART-HOLD-BACK=2.836\nURI="a.m4s"\nb.m4s\n`);
});
