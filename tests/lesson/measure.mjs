// How late slides are on a slow link, and the figures of exports in docs/developer/recording.md. Each prints its own.
//
//   dev/browser-tests --test-name-pattern=slides tests/lesson/measure.mjs
//   [MINUTES=30] node --test --test-name-pattern=export tests/lesson/measure.mjs

import { execFileSync, spawn } from "node:child_process";
import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Backbone, within } from "../../web/client/test/backbone.mjs";
import { Page } from "../../web/client/test/chromium.mjs";
import { click, is, run } from "../../web/client/test/classroom-page.mjs";
import { caption, choose, drag, fromBase64, output, printSlides, publish, resize } from "../../web/client/test/lesson-kit.mjs";
import { tokenOf } from "../../web/client/test/tokens.mjs";

const median = (values) => values.toSorted((a, b) => a - b)[values.length >> 1];

async function start(t) {
  const backbone = await Backbone.start(["hk", "sg"]);
  const undo = [() => backbone.stop()];
  t.after(async () => { for (const step of undo.reverse()) await step(); });
  return { backbone, undo, hk: backbone.edge("hk"), sg: backbone.edge("sg"), token: await tokenOf(backbone, "ms-li") };
}

test("slides", async (t) => {
  const { backbone, undo, hk, sg, token } = await start(t);
  const open = async (url, script, options) => {
    const page = await Page.open(url, undefined, script, options);
    undo.push(() => page.close());
    await is(page, "the page is in the room", "!$('#raise').disabled");
    return page;
  };
  const teacher = await open(`${hk.http}/classroom/math?token=${token}`, "", { wrapper: [] });
  await click(teacher, "#tab-board");
  await click(teacher, "#slides");
  const [pdf, began] = [await printSlides(teacher, 60), Date.now()];
  await choose(teacher, "Fractions.pdf", fromBase64(pdf));
  await is(teacher, "half is done", `/page [3-6]\\d|Uploading/.test(seen("#deck-progress"))`);
  await click(teacher, "#deck-list li:nth-child(2) [data-action=show]");
  const [{ bytes }] = JSON.parse(backbone.longspan("deck", "ls", "-o", "json"));
  console.log(`60 pages: added in ${(Date.now() - began) / 1e3} s, ${Math.round(bytes / 60e3)} KB each`);
  const options = ["-c:v", "libx264", "-preset", "ultrafast", "-pix_fmt", "yuv420p", "-g", "30", "-b:v", "400k"];
  for (const stream of ["ms-li", "guest"]) {
    undo.push(publish(`${hk.rtmp}/live/math/${stream}?token=${token}`, "testsrc2=s=320x180:r=15", "sine=440", options));
  }
  backbone.longspan("message", "set", "math", "stage", "stage/guest", '{"audio":true,"video":true}');

  const probe = await readFile(new URL("../../web/client/test/audio-probe.js", import.meta.url), "utf8");
  const anna = await open(`${sg.http}/classroom/math?token=${await tokenOf(backbone, "anna")}`, probe, { flags: ["--autoplay-policy=no-user-gesture-required"] });
  await resize(anna, 390, 780);
  await click(anna, "#unmute");
  await is(anna, "she hears both", "hears('ms-li') && hears('guest')");
  const env = { ...process.env, LONGSPAN_LAB_SOCKET: process.env.LONGSPAN_TEST_BROWSER_LAB };
  execFileSync(process.env.LONGSPAN_BIN, ["lab", "link", "degrade", "server", "browser", "--delay", "80ms", "--rate", "0.15"], { env });
  await sleep(30_000);
  await run(anna, `window.heard = []; setInterval(() => heard.push(["ms-li", "guest"].map((stream) => {
    const video = $(".tile[data-stream=" + stream + "] video.front"); return hears(stream) && video.readyState > 2; })), 100)`);
  const delays = [];
  for (let page = 2; page <= 7; page++) {
    const turned = Date.now();
    await click(teacher, "#page-on");
    await is(anna, `page ${page}`, `$("#board").dataset.slide.endsWith("/${page}")`);
    delays.push(Date.now() - turned);
    await drag(teacher, "arrow", [66, 46], [78, 38]);
    await caption(teacher, "en", `This is page ${page} of the lesson about fractions.`);
    await sleep(Number(process.env.SECONDS_PER_PAGE ?? 25) * 1_000);
  }
  const heard = await anna.eval("heard");
  console.log(`turn to slide: median ${median(delays)} ms, all ${delays}`);
  console.log(`audio playing: ${[0, 1].map((at) => (100 * heard.filter((both) => both[at]).length / heard.length).toFixed(1))} %`);
  if (process.env.LONGSPAN_TEST_SCREENSHOTS) await writeFile(join(process.env.LONGSPAN_TEST_SCREENSHOTS, "slow.png"), await anna.screenshot());
});

test("export", async (t) => {
  process.env.LONGSPAN_TRANSCODING_JOBS = "1";
  const { backbone, undo, hk, sg, token } = await start(t);
  const minutes = Number(process.env.MINUTES ?? 30);
  // Each 4 s: a white flash, and a beep that begins with it.
  const [loop, slide, file] = ["loop.mp4", "slide.png", "lesson.mp4"].map((name) => join(backbone.data, name));
  await output("ffmpeg", "-f", "lavfi", "-i", "testsrc2=s=1280x720:r=25:d=4,drawbox=c=white:t=fill:enable='between(t,2,2.2)'", "-pix_fmt", "yuv420p", "-b:v", "1500k", "-g", "50", loop);
  await output("ffmpeg", "-f", "lavfi", "-i", "smptehdbars=s=1600x900", "-frames:v", "1", slide);
  backbone.longspan("recording", "policy", "--auto", "on");
  for (const [edge, stream, audio] of [[hk, "ms-li", "aevalsrc='sin(2*PI*1000*t)*between(mod(t,4),2,2.2)':s=48000"], [sg, "guest", "sine=200:r=48000,volume=0.1"]]) {
    const ffmpeg = spawn("ffmpeg", ["-v", "error", "-re", "-stream_loop", "-1", "-i", loop, "-re", "-f", "lavfi", "-i", audio, "-c:v", "copy", "-c:a", "aac",
      "-t", String(minutes * 60 - (stream === "guest" ? 8 : 0)), "-f", "flv", `${edge.rtmp}/live/math/${stream}?token=${token}`], { stdio: "inherit" });
    undo.push(() => ffmpeg.kill("SIGKILL"));
    await sleep(500);
  }
  const body = new FormData();
  for (let page = 0; page < 60; page++) body.append("page", new Blob([await readFile(slide)]));
  const deck = await (await fetch(`${hk.http}/rooms/math/decks?token=${token}`, { method: "POST", body })).json();
  const set = (key, value) => backbone.longspan("message", "set", "math", key.split("/")[0], key, JSON.stringify(value));
  for (let page = 1; page <= 2 * minutes; page++) {
    const due = sleep(30_000);
    set("board/page", { deck: deck.id, page });
    set(`board/stroke/${deck.id}.${page}/a`, { points: [1000, 1000, 5000, 3000, 9000, 1000], color: "#c0492f", width: 40 });
    set("caption/en", { text: `This is page ${page}.` });
    await due;
  }
  const { id } = JSON.parse(backbone.longspan("recording", "stop", "math", "-o", "json"));
  const show = () => JSON.parse(backbone.longspan("recording", "show", id, "-o", "json"));
  await within("the recording is ready", () => show().state === "ready");
  const began = Date.now();
  backbone.longspan("recording", "export", id, "--at-edge");
  while (!["ready", "failed"].includes(show().export.state)) await sleep(2_000);
  const seconds = (Date.now() - began) / 1e3;
  console.log(`${minutes} minutes exported in ${seconds} s: ${(minutes * 60 / seconds).toFixed(1)} times real time`, show().export, `gaps: ${show().gaps}`);
  await writeFile(file, (await fetch(`${backbone.longspan("recording", "link", id).trim()}lesson.mp4`)).body);
  for (const from of [10, minutes * 30, minutes * 60 - 30]) {
    const part = ["-ss", String(from), "-t", "12", "-i", file];
    const light = await output("ffmpeg", ...part, "-vf", "crop=200:60:1050:230,scale=1:1", "-pix_fmt", "gray", "-f", "rawvideo", "-");
    const pcm = await output("ffmpeg", ...part, "-ac", "1", "-ar", "8000", "-f", "s16le", "-");
    const flash = 40 * light.findIndex((value, at) => at > 25 && value > 230 && light[at - 1] <= 230);
    const beep = Array.from({ length: pcm.length / 2 }).findIndex((_, at) => at > 8 * (flash - 1_000) && Math.abs(pcm.readInt16LE(2 * at)) > 8_000) / 8;
    console.log(`at ${from} s the audio is ${beep - flash} ms after the video`);
  }
});
