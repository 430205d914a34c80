// The RTT estimate, and the time limits that follow it.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Core, OPEN_MS, PING_MS, SUSPECT_MS } from "../dist/core.js";
import { Failover, SILENCE_MS } from "../dist/media/failover.js";
import { MAX_RTT_MS, Rtt } from "../dist/rtt.js";

function after(...samples) {
  const rtt = new Rtt();
  for (const sample of samples) rtt.sample(...[sample].flat());
  return rtt;
}

test("the estimate rises faster than it falls, and is bounded", () => {
  assert.deepEqual([after(), after(400), after(400, 800), after(400, 0), after(3_600_000)].map(({ ms }) => ms), [0, 400, 600, 300, MAX_RTT_MS]);
  assert.equal(after(400).limit(1_000, 3), 2_200);
});

test("an exchange of several round trips changes only an estimate that it contradicts", () => {
  assert.deepEqual([400, 1_600, 2_400, 200].map((ms) => after(400, [ms, 4]).ms), [400, 400, 500, 350]);
});

test("the message socket opens although its handshake outlasts the initial limit, and waits longer for pongs", () => {
  const rtt = new Rtt();
  const core = new Core({ urls: ["http://a"] }, { unit: () => 0, session: () => "0".repeat(32) }, rtt);
  const handshake = OPEN_MS + 1_000;
  let [now, link] = [0, 0];
  core.handle(now, { on: "start" });
  for (;;) {
    const outputs = [];
    for (let output = core.poll(); output; output = core.poll()) outputs.push(output);
    link = outputs.find((output) => output.do === "open")?.link ?? 0;
    if (link && core.due() > now + handshake) break;
    now = core.due();
    assert.ok(now < 30_000, "no attempt is long enough");
    core.handle(now, { on: "timer" });
  }
  now += handshake;
  core.handle(now, { on: "opened", link });
  const receive = (message) => core.handle(now, { on: "text", link, text: JSON.stringify(message) });
  receive({ t: "welcome", member: "m", log: "log", seq: 0, n: 0, state: {}, more: false, limits: { body: 1, rate: 1, burst: 1, unanswered: 1 } });
  now += PING_MS;
  core.handle(now, { on: "timer" });
  assert.deepEqual([core.phase, rtt.ms, core.due() - now], ["open", 1_000, SUSPECT_MS + 2_000]);
  now += 1_400;
  receive({ t: "pong" });
  assert.equal(rtt.ms, 1_200);
});

test("a distant player does not take a retransmission for a failed edge", () => {
  const failover = new Failover(after(300));
  failover.setEdges(0, "a", ["b"]);
  failover.received(0, "a", true);
  assert.equal(failover.poll(0).do, "use");
  assert.equal(failover.poll(SILENCE_MS + 599), null);
  assert.deepEqual(failover.poll(SILENCE_MS + 600), { do: "connect", edge: "b" });
});
