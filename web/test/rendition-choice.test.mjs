import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";
import { lossy, mobile, play } from "./slow-link.mjs";

const { AUDIO_ONLY, layersOf, MAIN, MAX_HOLD_MS, PROBE_MS, RenditionChoice, SETTLE_MS } = await load("../client/src/media/rendition-choice.ts");
const { measureBandwidth, STEP_MS } = await load("../client/src/media/bandwidth.ts");

/** Receives frames of 40 ms at 2 Mbit/s over a link of `kbit`, until `ms` have passed or the rendition changes. Returns the time then. */
function receive(choice, now, kbit, ms) {
  for (const end = now + ms, { current } = choice; now < end && choice.current === current;) {
    const bytes = 10_000 * choice.current.share;
    const took = Math.max(40, 8 * bytes / kbit);
    choice.waited(took, bytes);
    choice.delivered(40);
    choice.review(now += took);
  }
  return now;
}

test("a slow link pauses video within two seconds, and outages do not", () => {
  const choice = new RenditionChoice();
  let now = 0;
  for (let outage = 0; outage < 5; outage++) {
    choice.waited(10_000, 0);
    now = receive(choice, now, 2_000, 20_000);
  }
  assert.equal(choice.current, MAIN);
  assert.ok(receive(choice, now, 500, 60_000) - now < 2_000);
  assert.equal(choice.current, AUDIO_ONLY);
});

const video = (name, height, more) => ({ name, kind: "video", width: height * 16 / 9, height, layer: true, ...more });

/** A choice that has played 720p for a while, on a fast link. */
function playing(renditions = [video("small", 180), video("medium", 360), video("camera", 540, { layer: false })]) {
  const choice = new RenditionChoice();
  choice.setLayers(layersOf({ tracks: [video("video", 720)], renditions }));
  receive(choice, 0, 5_000, 10_000);
  return choice;
}

/** The track after each of these probes. */
const probe = (choice, ...results) => results.map((kbit) => {
  choice.probed(0, kbit * 1_000);
  return choice.current.track;
});

test("a link that slows down gets the best layer that fits within a second", () => {
  for (const [kbit, track] of [[1_300, "medium"], [600, "small"]]) {
    const choice = playing();
    receive(choice, 0, kbit, 1_000);
    assert.equal(choice.current.track, track);
  }
});

test("a large key frame on a fast link changes nothing", () => {
  const choice = playing();
  for (let chunk = 0; chunk < 20; chunk++) choice.waited(40, 16_000);
  choice.review(0);
  assert.equal(choice.current, MAIN);
});

test("video resumes after one probe, and rises to what three in a row have room for", () => {
  const choice = playing();
  choice.choose(AUDIO_ONLY);
  assert.deepEqual(probe(choice, 200, 5_000), ["audio", "small"]);
  assert.deepEqual(probe(choice, 5_000, 5_000, 400, 5_000, 1_500, 5_000), [...Array(5).fill("small"), "medium"]);
  assert.deepEqual(probe(choice, 3_000, 3_000, 3_000), ["medium", "medium", null]);
  assert.equal(choice.probeAt, Infinity);
});

test("a layer that the stream has lost is left", () => {
  const choice = playing();
  receive(choice, 0, 600, 1_000);
  choice.setLayers([]);
  assert.equal(choice.current, MAIN);
});

test("a transcoded rendition is chosen by its limit while audio plays, and a VP8 layer never", () => {
  const choice = playing([video("video-1", 360, { codec: "vp08.00.10.08" }), video("180p", 180, { transcoded: true, bitrate: 150_000 })]);
  receive(choice, 0, 900, 60_000);
  assert.equal(choice.current, AUDIO_ONLY);
  assert.deepEqual([200, 250, 900].map((kbit) => choice.better(kbit * 1_000)?.track), [undefined, "180p", "180p"]);
});

const simulate = (rate, duration) => play(new RenditionChoice(), measureBandwidth, rate, duration);

test("speech and video continue on changing links", async () => {
  const swing = (seed) => (now) => ((now + 300 * seed) % 8_000 < 4_000 ? 3_000 : 300);
  const seeds = [1, 2, 3, 4, 5, 6];
  for (const [name, link, leastSpeech] of [["mobile", (seed) => mobile(seed, 700), 0.98], ["swing", swing, 0.98], ["lossy", lossy, 0.97]]) {
    const runs = [];
    for (const seed of seeds) runs.push(await simulate(link(seed), 120_000));
    const mean = (figure) => runs.reduce((sum, run) => sum + run[figure], 0) / runs.length;
    assert.ok(mean("speech") >= leastSpeech && mean("frozen") <= 0.04, `${name}, seeds ${seeds}: ${JSON.stringify(runs)}`);
  }
});

test("a viewer who starts on a slow link switches once, at once", async () => {
  for (const [kbit, track] of [[350, "small"], [120, "audio"]]) {
    const { switches } = await simulate(() => kbit, 30_000);
    assert.deepEqual(switches.map((change) => [change.track, change.at < 1_500]), [[track, true]]);
  }
});

test("the main video returns when the link widens", async () => {
  const { switches } = await simulate((now) => (now < 40_000 ? 120 : 5_000), 58_000);
  assert.deepEqual(switches.map(({ track }) => track), ["audio", "small", null]);
});

test("a link that misleads probes is probed less and less", () => {
  const choice = new RenditionChoice();
  const holds = [];
  for (let now = 0; holds.length < 5; now = choice.probeAt, choice.probed(now, Infinity)) {
    now = receive(choice, now, 500, 60_000);
    holds.push(choice.probeAt - now - SETTLE_MS);
  }
  assert.deepEqual(holds, [PROBE_MS, 3 * PROBE_MS, 9 * PROBE_MS, 27 * PROBE_MS, MAX_HOLD_MS]);
});

test("a measurement finds the bandwidth, and never fills the link for long", async () => {
  for (const kbit of [114, 500, 2_000, 100_000]) {
    let longest = 0;
    const bitrate = await measureBandwidth(3e6, async (bytes) => {
      longest = Math.max(longest, 8 * bytes / kbit);
      return 300 + 8 * bytes / kbit;
    });
    assert.ok(longest <= 2 * STEP_MS, `${kbit}: ${longest}`);
    assert.ok(kbit > 3_000 ? bitrate >= 3e6 : Math.abs(bitrate - kbit * 1_000) < 1, `${kbit}: ${bitrate}`);
  }
});

test("a small start needs no transcoder, and one probe ends it", () => {
  const choice = playing([video("small", 180, { transcoded: true, bitrate: 200_000 }), video("medium", 360)]);
  choice.startSmall(0);
  assert.equal(choice.current.track, "medium");
  choice.probed(choice.probeAt, 5_000_000);
  assert.equal(choice.current, MAIN);
  choice.choose(AUDIO_ONLY);
  choice.startSmall(0);
  assert.equal(choice.current, AUDIO_ONLY);
});
