import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as settle } from "node:timers/promises";

import { PlaybackReporter } from "../dist/media/playback-reporter.js";

/** A reporter on a page with a virtual clock. Its requests wait until the test responds. */
function open(t, token) {
  t.mock.timers.enable({ apis: ["setTimeout", "setInterval", "Date"] });
  t.mock.method(performance, "now", () => Date.now());
  const [page, closed, requests] = [new EventTarget(), new AbortController(), []];
  globalThis.document = page;
  for (const method of ["addEventListener", "removeEventListener"]) globalThis[method] = page[method].bind(page);
  t.mock.method(globalThis, "fetch", (url, { body }) => new Promise((respond) => requests.push({ url, respond, ...JSON.parse(body) })));
  const reporter = new PlaybackReporter({ room: "math", stream: "lee", token }, () => ({ edge: "https://edge.example", transport: null, wanted: "mp4" }), closed.signal);
  const wait = async (ms) => {
    await settle();
    t.mock.timers.tick(ms);
    await settle();
  };
  const fire = (...events) => {
    page.hidden = true;
    for (const event of events) event === "close" ? closed.abort() : page.dispatchEvent(new Event(event));
    return settle();
  };
  return { reporter, requests, wait, fire };
}

for (const events of [["visibilitychange"], ["pagehide"], ["close"], ["pagehide", "visibilitychange", "close"]]) {
  test(`a short view is reported once, without waiting for a token, on ${events.join(", ")}`, async (t) => {
    const { reporter, requests, wait, fire } = open(t, () => new Promise((resolve) => setTimeout(resolve, 100, "jwt")));
    reporter.view.started(700, "webrtc");
    for (const ms of [1_000, 100]) await wait(ms);
    await fire(...events);
    assert.deepEqual(requests.map(({ url, view }) => [url, view]), [["https://edge.example/playback/math/lee?token=jwt", { transport: "webrtc", start_ms: 700 }]]);
  });
}

test("a student who gives up is a slow start and a stall, and counts in flight are not repeated", async (t) => {
  const { reporter, requests, wait, fire } = open(t);
  reporter.counts.moved();
  await wait(3_000);
  await fire("visibilitychange", "pagehide");
  assert.deepEqual(requests.map(({ moves, view }) => [moves, view]), [[1, { transport: "mp4", start_ms: 3_000 }], [undefined, { transport: "mp4", first_stall: true }]]);
});

test("a report is repeated until an edge accepts it", async (t) => {
  const { reporter, requests, wait } = open(t);
  reporter.view.started(700, "mp4");
  reporter.counts.moved();
  for (const status of [503, 401, 204]) {
    await wait(10_000);
    const { moves, view, respond } = requests.pop();
    assert.deepEqual([moves, view.start_ms], [1, 700]);
    respond({ status });
  }
  await wait(10_000);
  assert.deepEqual(requests, []);
});
