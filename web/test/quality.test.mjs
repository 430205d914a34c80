import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";

const { QualityMeter, RtcSampler } = await load("../client/src/media/quality.ts");

/** `.`: a good second, `x`: an impaired one, `_`: nothing arrives. Returns the first letter of each rating. */
function rate(seconds) {
  const meter = new QualityMeter();
  return [...seconds].map((second) => {
    meter.add({ isAlive: second !== "_", isImpaired: second === "x" });
    return meter.quality[0];
  }).join("");
}

test("the rating ignores single bad seconds, and does not flap", () => {
  assert.equal(rate(".x.x.__."), "gggggggg");
  assert.equal(rate("x.xx.........."), "gggppppppppppg");
  assert.equal(rate(".___."), "ggglg");
});

test("WebRTC statistics show packet loss in both directions, a high RTT and silence", () => {
  const sampler = new RtcSampler();
  const sample = (bytesReceived, currentRoundTripTime, report) => Object.values(sampler.sample([{ type: "candidate-pair", nominated: true, bytesReceived, currentRoundTripTime }, report]));
  const inbound = (packetsReceived, packetsLost) => ({ type: "inbound-rtp", packetsReceived, packetsLost });
  assert.deepEqual(sample(1, 0.3, inbound(85, 15)), [true, true]);
  assert.deepEqual(sample(2, 0.3, inbound(184, 16)), [true, false]);
  assert.deepEqual(sample(2, 0.3, inbound(184, 16)), [false, false]);
  assert.deepEqual(sample(3, 0.7, inbound(284, 16)), [true, true]);
  assert.deepEqual(sample(4, 0.3, { type: "remote-inbound-rtp", fractionLost: 0.15 }), [true, true]);
});
