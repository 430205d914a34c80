// A student opens the link of a running lesson several times, each time without connections or a cache.

import { readFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { startEncoder } from "./encoder.mjs";
import { applyProfile } from "./network.mjs";
import { load, openBrowser } from "./trial.mjs";

const PROBE = await readFile(new URL("start-probe.js", import.meta.url), "utf8");

/** A start that takes longer has failed. */
const START_MS = 20_000;
/** The age of a stream at its first start, and of a window when it opens the link. */
const [STREAM_AGE_MS, WINDOW_AGE_MS] = [3_000, 1_000];
/** Each start is delayed by a random part of this, or it would follow the key frame that ended the previous one. */
const KEY_FRAME_INTERVAL_MS = 2_000;

/** Returns each start's waterfall, and the percentiles of the first audio and video in ms: null if that start failed. */
export async function measureStarts({ server, speech, video, room, profile, via, edge, count }) {
  const undo = [applyProfile(profile, ["student"], server.tlsPort)];
  const encoders = [];
  try {
    const [teacher, student] = [video ? null : await openBrowser("teacher", undo), await openBrowser("student", undo)];
    const publish = async (room, region) => {
      encoders.pop()?.();
      if (teacher) {
        await load(teacher, await server.url("teacher", room, "plain", region));
        await teacher.eval(`speak("${speech.wav.toString("base64")}")`);
        await server.prepare(teacher);
        await server.publish(teacher);
      } else await startEncoder(video, speech.wav, await server.ingest(room, region), encoders);
      await sleep(STREAM_AGE_MS);
      return server.url("student", room, via);
    };
    const warmUrl = edge === "warm" ? await publish(room, "hk") : null;
    if (warmUrl) await start(student, warmUrl);
    const starts = [];
    while (starts.length < count) starts.push(await start(student, warmUrl ?? await publish(`${room}-${starts.length}`, "sg")));
    return { audio: percentiles(starts.map(({ audio }) => audio)), video: percentiles(starts.map(({ video }) => video)), starts };
  } finally {
    for (const step of [...encoders, ...undo]) await step();
  }
}

async function start(browser, url) {
  const page = await browser.window("about:blank", PROBE, true);
  await sleep(WINDOW_AGE_MS + Math.random() * KEY_FRAME_INTERVAL_MS);
  const end = Date.now() + START_MS;
  const { errorText } = await page.call("Page.navigate", { url });
  if (errorText) throw new Error(`cannot load the page: ${errorText}`);
  do await sleep(250); while (Date.now() < end && !await page.eval("steps.audio && steps.video"));
  const waterfall = await page.eval("waterfall()");
  await page.call("Page.close");
  return waterfall;
}

/** By nearest rank. `sort` puts the failed starts, which are undefined, last. */
function percentiles(times) {
  const sorted = times.sort((a, b) => a - b);
  const at = (share) => sorted[Math.ceil(share * sorted.length) - 1] ?? null;
  return { p50: at(0.5), p95: at(0.95) };
}
