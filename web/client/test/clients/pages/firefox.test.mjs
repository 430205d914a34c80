// A class with a student in Firefox and a teacher in Chromium.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFile } from "node:fs/promises";
import { test } from "node:test";
import { promisify } from "node:util";
import { Backbone, within } from "../../backbone.mjs";
import { BROWSER_HOST } from "../../browser-host.mjs";
import { browser, click, DEVICES, is, run, say } from "../../classroom-page.mjs";
import { FirefoxPage } from "../../firefox.mjs";
import { tokenOf } from "../../tokens.mjs";

const SCRIPT = DEVICES + await readFile(new URL("../../audio-probe.js", import.meta.url), "utf8");

/** Whether ffmpeg decodes at least ten different frames of H.264 from a URL. Black frames would all be the same. */
async function moves(url) {
  const { stdout, stderr } = await promisify(execFile)("ffmpeg", ["-i", url, "-an", "-t", "6", "-frames:v", "40", "-fps_mode", "passthrough", "-f", "framemd5", "-"]);
  return stderr.includes("Video: h264") && new Set(stdout.match(/\w{32}$/gm)).size >= 10;
}

test("a student in Firefox sees and hears the teacher, chats, and is seen on stage, over HLS and in the replay", async (t) => {
  assert.ok(BROWSER_HOST.serverAddress, "run this file with dev/browser-tests: Firefox does not connect to ICE candidates on loopback");
  process.env.LONGSPAN_WEBRTC_ADDRESSES = BROWSER_HOST.serverAddress;
  process.env.LONGSPAN_TRANSCODING_JOBS = "2";
  const backbone = await Backbone.start(["hk"]);
  const undo = [() => backbone.stop()];
  t.after(async () => { for (const step of undo.reverse()) await step(); });
  const link = async (member) => `${backbone.edge("hk").http}/classroom/math?token=${await tokenOf(backbone, member)}`;
  const anna = await FirefoxPage.open(await link("anna"), SCRIPT);
  undo.push(() => anna.close());
  const teacher = await browser(undo)(await link("ms-li"), SCRIPT);
  const unmute = async (page) => {
    await is(page, "there is audio", "seen('#unmute') !== null");
    await run(page, "if ($('video.front').muted) $('#unmute').click()");
  };

  await click(teacher, "#teach");
  await click(teacher, "#go");
  await is(anna, "she sees the teacher", "$('.tile[data-stream=ms-li] video.front')?.getVideoPlaybackQuality().totalVideoFrames > 5");
  await unmute(anna);
  await is(anna, "she hears the teacher over MP4", "$('#transport').textContent === 'MP4' && hears('ms-li')");

  await say(anna, "May I?");
  await is(teacher, "the teacher reads her question", "$('#messages').textContent.includes('May I?')");
  await say(teacher, "Go on.");
  await is(anna, "she reads the answer", "$('#messages').textContent.includes('Go on.')");

  backbone.longspan("recording", "start", "math");
  await click(anna, "#raise");
  await click(teacher, "#hands [data-member=anna] [data-action=invite]");
  await is(anna, "she is invited", "$('#studio').open");
  await click(anna, "#go");
  await is(teacher, "the teacher plays her stream", "$('.tile[data-stream=anna] video.front')?.currentTime > 0");
  await unmute(teacher);
  await is(teacher, "the teacher hears her", "hears('anna')");
  // Debian's Firefox has no H.264 for WebRTC, so she sends VP8, and may stay on MP4.
  await is(anna, "she still hears the teacher", "hears('ms-li')");

  const rtt = await teacher.eval("webrtcRtt()");
  assert.ok(rtt >= BROWSER_HOST.minRttMs, `WebRTC takes the delayed link, but its RTT is ${rtt} ms`);

  await is(teacher, "the teacher sees her over WebRTC", "[$('.tile[data-stream=anna] video.front')].some((it) => it?.srcObject && it.getVideoPlaybackQuality().totalVideoFrames > 20)");
  const [edge, token] = [backbone.edge("hk").http, await tokenOf(backbone, "ms-li")];
  const { streams } = await (await fetch(`${edge}/rooms/math?token=${token}`)).json();
  assert.match(streams.find(({ stream }) => stream === "anna").tracks[0].codec, /^vp08/);
  await within("she is seen over HLS", () => moves(`${edge}/hls/math/anna/index.m3u8?token=${token}`));
  await click(teacher, "#end");
  await click(teacher, "#end-class");
  await click(teacher, "#after a");
  const recording = () => JSON.parse(backbone.longspan("recording", "ls", "-o", "json")).recordings[0];
  await within("the recording is ready", () => recording().state === "ready");
  await is(teacher, "she is seen in the replay", "location.search.includes('replay=') && [...document.querySelectorAll('[data-stream=anna] video')].some((it) => it.getVideoPlaybackQuality().totalVideoFrames > 20)");
});
