// Cuts Shanghai and Guangzhou off from the controller in Hong Kong, for `dev/bench closed-border`. Prints JSON, with times in ms.

import { spawn } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { Backbone, within } from "../../web/client/test/backbone.mjs";

const [ABROAD, TEACHER, STUDENT] = ["hk", "cn-shanghai", "cn-guangzhou"];
const LESSON = fileURLToPath(new URL("../../lab/sample/sample-lesson.flv", import.meta.url));
const [SETTLE_MS, CLOSED_MS, RETRY_MS] = [2_000, 5_000, 50];
const FLV = { header: 13, tagHeader: 11, tagTrailer: 4, video: 9, codedFrame: 1 };

const backbone = await Backbone.start([ABROAD, TEACHER, STUDENT]);
const finished = new AbortController();
const encoders = [];

function publish(room) {
  const url = `${backbone.edge(TEACHER).rtmp}/live/${room}/teacher`;
  const input = ["-probesize", "32k", "-re", "-stream_loop", "-1", "-i", LESSON];
  encoders.push(spawn("ffmpeg", ["-loglevel", "error", ...input, "-c", "copy", "-f", "flv", url], { stdio: ["ignore", "ignore", "inherit"] }));
}

/** Adds the arrival time of each video frame to `arrivals`. */
async function play(url, arrivals) {
  const response = await fetch(url, { signal: finished.signal });
  if (!response.ok) return response.body.cancel();
  let [bytes, tag] = [Buffer.alloc(0), FLV.header];
  for await (const chunk of response.body) {
    bytes = Buffer.concat([bytes, chunk]);
    for (; tag + FLV.tagHeader + 1 < bytes.length; tag += FLV.tagHeader + bytes.readUIntBE(tag + 1, 3) + FLV.tagTrailer) {
      if (bytes[tag] === FLV.video && bytes[tag + FLV.tagHeader + 1] === FLV.codedFrame) arrivals.push(Date.now());
    }
  }
}

/** Starts a viewer that reconnects, and waits for its first frame. `arrivals` keeps growing. */
async function watch(region, room) {
  const [began, arrivals] = [Date.now(), []];
  (async () => {
    while (!finished.signal.aborted) {
      await play(`${backbone.edge(region).http}/live/${room}/teacher.flv`, arrivals).catch(() => {});
      await sleep(RETRY_MS);
    }
  })();
  return { arrivals, firstFrame: await within(`${room} plays in ${region}`, () => arrivals[0]) - began };
}

function startClass(room) {
  publish(room);
  return watch(STUDENT, room);
}

function setBorder(action) {
  for (const region of [TEACHER, STUDENT]) backbone.longspan("lab", "link", action, ABROAD, region);
}

try {
  await sleep(SETTLE_MS);
  const running = await startClass("running");
  await sleep(SETTLE_MS);
  const closed = Date.now();
  setBorder("cut");
  const [started] = await Promise.all([startClass("new"), sleep(CLOSED_MS)]);
  const times = [closed, ...running.arrivals.filter((at) => at > closed), Date.now()];
  const gap = Math.max(...times.slice(1).map((at, i) => at - times[i]));
  setBorder("restore");
  const abroad = await watch(ABROAD, "new");
  console.log(JSON.stringify({ gap_ms: gap, open_ms: running.firstFrame, closed_ms: started.firstFrame, reopened_ms: abroad.firstFrame }));
} finally {
  finished.abort();
  for (const encoder of encoders) encoder.kill("SIGKILL");
  await backbone.stop();
}
