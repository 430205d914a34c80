// The classroom page of a large class, which watches by low-latency HLS, at the edges of a real backbone. It also prints
// the delay and how long the picture stood still, which mean something on an idle machine only.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { connect } from "../../../dist/index.js";
import { Backbone, within } from "../../backbone.mjs";
import { Page } from "../../chromium.mjs";

const LESSON = fileURLToPath(new URL("../../../../../lab/sample/sample-lesson.flv", import.meta.url));
const LARGE_CLASS = 200;
/** Six seconds of the lesson: more than the player holds. */
const PICTURES = 150;

/** Keeps the times of all pictures that come by HLS in `shown`. */
const RECORD = `window.shown = [];
  setInterval(() => document.querySelectorAll("video:not(.recorded)").forEach((video) => {
    video.classList.add("recorded");
    video.requestVideoFrameCallback(function next(now) {
      if (video.matches(".front") && document.getElementById("transport").textContent === "HLS") shown.push(now);
      video.requestVideoFrameCallback(next);
    });
  }), 50)`;

test("a class that grows watches by HLS, while its edges are drained, frozen and killed", async (t) => {
  const backbone = await Backbone.start(["cn-shanghai", "hk", "sg"]);
  const undo = [() => backbone.stop()];
  t.after(async () => { for (const it of undo.reverse()) await it(); });
  const origin = backbone.edge("cn-shanghai");
  const encoder = spawn("ffmpeg", ["-re", "-stream_loop", "-1", "-i", LESSON, "-c", "copy", "-f", "flv", `${origin.rtmp}/live/math/teacher`], { stdio: "ignore" });
  undo.push(() => encoder.kill("SIGKILL"));
  const page = await Page.open(`${backbone.edge("sg").http}/classroom/math`);
  undo.push(() => page.close());
  const text = (id) => page.eval(`document.getElementById("${id}")?.textContent`);
  const plays = async () => {
    const before = await page.eval("shown.length");
    await within("pictures come by HLS", () => page.eval(`shown.length > ${before + PICTURES}`));
  };

  await within("a small class gets WebRTC", async () => await text("transport") === "WebRTC");
  await page.eval(RECORD);
  for (let i = 1; i < LARGE_CLASS; i++) {
    const member = connect({ urls: [origin.http], room: "math" });
    undo.push(() => member.close());
    await within("another member is here", () => member.phase === "open");
  }
  await plays();
  assert.ok(await page.eval("[...document.querySelectorAll('video')].some((it) => it.webkitAudioDecodedByteCount > 0)"), "it has sound");
  await within("it loads parts", () => page.eval(String.raw`(() => {
    const files = performance.getEntriesByType("resource");
    performance.clearResourceTimings();
    return files.some(({ name }) => /-\d+\.\d+\.m4s/.test(name));
  })()`));

  /** Lets the page watch at an edge, and takes that away. */
  const survives = async (what, { id }, fault) => {
    await page.eval(`document.getElementById("edge").value = "${id}"`);
    // On a busy machine it may leave again by itself.
    await plays();
    const delay = await text("delay");
    await page.eval("shown = shown.slice(-1), 1");
    fault(id);
    await within(`it leaves the ${what} edge`, async () => await text("from") !== id);
    await plays();
    const still = await page.eval("Math.round(Math.max(...shown.slice(1).map((time, i) => time - shown[i])))");
    t.diagnostic(`${id} ${what}: delay before ${delay}, after ${await text("delay")} from ${await text("from")}; longest time without a new picture ${still} ms`);
  };
  const [hk, sg] = [backbone.edge("hk"), backbone.edge("sg")];
  await survives("killed", sg, (id) => backbone.longspan("lab", "node", "kill", id));
  await survives("frozen", hk, (id) => backbone.longspan("lab", "node", "stop", id));
  backbone.longspan("lab", "node", "restart", sg.id);
  await within("the killed edge is back", () => fetch(`${sg.http}/hls/math/teacher/index.m3u8`).then(({ ok }) => ok, () => false));
  backbone.longspan("lab", "node", "continue", hk.id);
  await survives("drained", sg, (id) => backbone.longspan("node", "drain", id, "--reason", "new disks", "--deadline", "20s", "--detach"));
});
