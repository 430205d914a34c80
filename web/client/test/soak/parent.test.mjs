// Lessons of four kinds of publishers are shared with a parent, who has one of three browsers or two players. `dev/soak parent` runs it.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { chown, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { json, python } from "../../../../tests/clients/livekit/world.mjs";
import { within } from "../backbone.mjs";
import { BROWSER_HOST, enterBrowserNetwork } from "../browser-host.mjs";
import { Page } from "../chromium.mjs";
import { click, DEVICES, is, run, say } from "../classroom-page.mjs";
import { FirefoxPage } from "../firefox.mjs";
import { output, resize } from "../lesson-kit.mjs";
import { WebKitPage } from "../webkit.mjs";
import { DefaultNodes } from "./default-nodes.mjs";

enterBrowserNetwork(import.meta.filename);

const execute = promisify(execFile);
const LESSON_MS = 8_000;
const TEACHER = "ms-li";
const HOMEWORK = "Homework: page 12";
/** As a real camera. WebKitGTK cannot replay Chromium's H.264 at 5 frames a second: it buffers only 17 ms of each frame. */
const CAMERA_FPS = 30;
/** The different pictures that a viewer must get. */
const MIN_PICTURES = 10;
/** A picture with a lower mean is black. */
const MIN_BRIGHTNESS = 30;
/** Audio with a lower peak, of 32,767, is silent. */
const MIN_PEAK = 500;
const [WIDTH, HEIGHT] = [64, 36];
const NOBODY = 65_534;
/** OBS leaves the key frame interval to x264, which makes it 250 frames. This lesson is just long enough for a second key frame. */
const OBS = `-v error -re -f lavfi -i testsrc2=size=320x180:rate=30 -f lavfi -i sine=sample_rate=48000 -t 9
  -c:v libx264 -preset veryfast -profile:v high -pix_fmt yuv420p -b:v 300k -maxrate 300k -bufsize 300k -c:a aac -ac 2 -b:a 160k -f flv`;

/** Each holds a lesson in `room`. */
const PUBLISHERS = {
  chromium: (t, nodes, room) => teachInPage(t, nodes, room, (url) => Page.open(url, undefined, DEVICES, { cameraFps: CAMERA_FPS })),
  firefox: (t, nodes, room) => teachInPage(t, nodes, room, (url) => FirefoxPage.open(url, DEVICES)),
  async obs(t, nodes, room) {
    const url = `${nodes.rtmp}/live/${room}/${TEACHER}?token=${await teacherToken(nodes, room)}`;
    await execute("ffmpeg", [...OBS.split(/\s+/), url], { signal: t.signal });
    await nodes.longspan("room", "end", room);
  },
  async livekit(t, nodes, room) {
    const evaluate = python(t);
    await evaluate(`join("teacher", ${json(nodes.http.replace("http", "ws"))}, ${json(await teacherToken(nodes, room))})`);
    // The publishing methods of sdk.py set options, so only its picture and tone are used. At this size the SDK sends simulcast.
    for (const expression of [
      `vars(sdk := __import__("__main__")).update(WIDTH=640, HEIGHT=360)`,
      `teacher.start(sdk.film(camera := rtc.VideoSource(sdk.WIDTH, sdk.HEIGHT)))`,
      `teacher.start(sdk.hum(microphone := rtc.AudioSource(sdk.RATE, 1), lambda: teacher.volume))`,
      `(await teacher.me.publish_track(rtc.LocalAudioTrack.create_audio_track("microphone", microphone), rtc.TrackPublishOptions(source="SOURCE_MICROPHONE"))).sid`,
      `(await teacher.me.publish_track(rtc.LocalVideoTrack.create_video_track("camera", camera), rtc.TrackPublishOptions(source="SOURCE_CAMERA"))).sid`,
    ]) await evaluate(expression);
    await recordLesson(nodes, room);
    await nodes.longspan("room", "end", room);
  },
};

/** Each starts a browser, and returns its page and a function that navigates. */
const BROWSERS = {
  async Chromium() {
    const page = await Page.open("about:blank");
    return { page, open: (url) => page.call("Page.navigate", { url }) };
  },
  async Firefox() {
    const page = await FirefoxPage.open("about:blank");
    return { page, open: (url) => page.navigate(url) };
  },
  async WebKit() {
    const page = await WebKitPage.start();
    return { page, open: (url) => page.open(url) };
  },
};

/** Each plays lesson.mp4 into audio.wav and the files of `video`. */
const PLAYERS = {
  mpv: { video: "%08d.jpg", options: "--no-config --load-scripts=no --ytdl=no --framedrop=no --untimed --vo=image --ao=pcm --ao-pcm-file=audio.wav" },
  vlc: {
    video: "video.y4m",
    options: `--ignore-config --intf=dummy --no-dbus --no-lua --no-metadata-network-access --no-osd --play-and-exit --avcodec-hw=none
      --no-drop-late-frames --no-skip-frames --vout=yuv --yuv-yuv4mpeg2 --yuv-file=video.y4m --aout=afile --audiofile-file=audio.wav`,
  },
};

/** Collects the different pictures that a page's video shows, other than black ones, in `pictures`. */
const COLLECT_PICTURES = `window.pictures = new Set();
  const canvas = Object.assign(document.createElement("canvas"), { width: ${WIDTH}, height: ${HEIGHT} }).getContext("2d", { willReadFrequently: true });
  setInterval(() => {
    const video = [...document.querySelectorAll(".tile video")].find((it) => it.readyState >= 2 && it.checkVisibility());
    if (!video) return;
    canvas.drawImage(video, 0, 0, ${WIDTH}, ${HEIGHT});
    const colors = canvas.getImageData(0, 0, ${WIDTH}, ${HEIGHT}).data.filter((_, i) => i % 4 < 3);
    if (colors.reduce((sum, it) => sum + it, 0) / colors.length >= ${MIN_BRIGHTNESS}) pictures.add(colors.join());
  }, 100)`;

test("a parent sees a shared lesson on default nodes", async (t) => {
  const nodes = await DefaultNodes.start(t, BROWSER_HOST.serverAddress);
  await nodes.longspan("recording", "policy", "--auto", "on");
  /** By the name of its publisher, which is also that of its room. */
  const shares = new Map();

  for (const [room, teach] of Object.entries(PUBLISHERS)) {
    await t.test(`a lesson from ${room} is recorded`, async (t) => {
      await teach(t, nodes, room);
      const { id } = await recordingIn(nodes, room, "ready");
      shares.set(room, await nodes.json("recording", "share", id, "--download", "--chat"));
    });
  }

  for (const [name, start] of Object.entries(BROWSERS)) {
    await t.test(name, async (t) => {
      const browser = await start();
      t.after(() => browser.page.close());
      for (const [room, { url }] of shares) await t.test(`it replays the lesson from ${room}`, (t) => replay(t, browser, url));
      if (name === "Chromium" && shares.has("chromium")) await checkTerms(t, browser, nodes, shares.get("chromium"));
    });
  }

  for (const [room, share] of shares) {
    await t.test(`the download of the lesson from ${room}`, async (t) => {
      const file = await download(t, nodes, share);
      for (const player of Object.keys(PLAYERS)) await t.test(`${player} plays it`, (t) => play(t, player, file));
    });
  }
});

async function teacherToken(nodes, room) {
  const key = join(nodes.data, "jwt-keys.toml");
  return (await nodes.longspan("key", "token", "--file", key, "--room", room, "--identity", TEACHER, "--role", "teacher")).trim();
}

async function teachInPage(t, nodes, room, open) {
  // Without TLS, only a page from loopback may use a camera.
  const page = await open(`http://127.0.0.1:${new URL(nodes.http).port}/classroom/${room}?token=${await teacherToken(nodes, room)}`);
  t.after(() => page.close());
  await click(page, "#teach");
  await click(page, "#go");
  await recordingIn(nodes, room, "recording");
  await say(page, HOMEWORK);
  await recordLesson(nodes, room);
  await click(page, "#end");
  await click(page, "#end-class");
}

async function recordLesson(nodes, room) {
  await recordingIn(nodes, room, "recording");
  await sleep(LESSON_MS);
}

/** Waits until the room's recording is in this state. */
function recordingIn(nodes, room, state) {
  return within(`the recording of ${room} is ${state}`, async () => {
    const { recordings } = await nodes.json("recording", "ls");
    return recordings.find((it) => it.room === room && it.state === state) ?? sleep(500);
  });
}

/** Opens a share's page, and waits until it has replaced the previous one. */
async function visit({ page, open }, url) {
  await page.eval("window.isPrevious = true");
  await open(url);
  await is(page, "the page is loaded", "!window.isPrevious");
}

async function replay(t, browser, url) {
  const { page } = browser;
  await visit(browser, url);
  await run(page, COLLECT_PICTURES);
  const status = () => run(page, `[pictures.size + " pictures", $("#replay").dataset.phase, seen("#time"), seen("#replay-note"), seen("#refusal"), seen(".tile")].filter(Boolean).join(", ")`);
  try {
    await is(page, "it shows a picture", "pictures.size > 0");
    await is(page, "it plays to the end", "$('#replay').dataset.phase === 'ended'");
  } finally {
    t.diagnostic(await status());
  }
  assert.ok(await page.eval("pictures.size") >= MIN_PICTURES, await status());
}

async function checkTerms(t, browser, nodes, full) {
  const { page } = browser;
  const plain = await nodes.json("recording", "share", full.recording);
  const offered = () => run(page, `({ download: seen("#download") !== null, chat: seen("#tab-chat") !== null, message: document.body.textContent.includes(${json(HOMEWORK)}) })`);
  const watch = async ({ url }) => {
    await visit(browser, url);
    await is(page, "it plays to the end", "$('#replay').dataset.phase === 'ended'");
  };

  await t.test("only a share that includes them has the download button and the chat", async () => {
    await watch(full);
    assert.deepEqual(await offered(), { download: true, chat: true, message: true });
    await watch(plain);
    assert.deepEqual(await offered(), { download: false, chat: false, message: false });
  });

  if (process.env.LONGSPAN_TEST_SCREENSHOT) {
    await resize(page, 390, 844);
    await visit(browser, plain.url);
    await is(page, "it plays", "$('.tile video')?.getVideoPlaybackQuality().totalVideoFrames > 10");
    await writeFile(process.env.LONGSPAN_TEST_SCREENSHOT, await page.screenshot());
  }

  await t.test("a revoked share says so", async (t) => {
    await nodes.longspan("recording", "unshare", plain.id);
    await within("the edge refuses it", async () => !(await fetch(`${nodes.http}/shares/${plain.token}`)).ok);
    await visit(browser, plain.url);
    const message = await is(page, "there is a message", "seen('#refusal')");
    t.diagnostic(message);
    assert.match(message, /Ask for a new link/);
  });
}

/** The MP4 file of the share's only stream, in H.264 and AAC. */
async function download(t, nodes, { token }) {
  const { recordings } = await (await fetch(`${nodes.http}/shares/${token}`)).json();
  const directory = new URL(recordings[0].url, nodes.http);
  const { streams } = await (await fetch(new URL("manifest.json", directory))).json();
  assert.equal(streams.length, 1, json(streams));
  const [{ stream, compatible, parts }] = streams;
  const name = compatible ? "compatible.mp4" : "download.mp4";
  t.diagnostic(`${name} of ${parts.map(({ codecs }) => codecs).join(" and ")}`);
  return within(`${name} is ready`, async () => {
    const response = await fetch(new URL(`streams/${stream}/${name}`, directory));
    if (response.ok) return response.bytes();
    const refusal = await response.json();
    assert.equal(refusal.error, "converting", json(refusal));
  });
}

async function play(t, player, file) {
  const home = await mkdtemp(join(tmpdir(), "longspan-player-"));
  t.after(() => rm(home, { recursive: true, force: true }));
  await writeFile(join(home, "lesson.mp4"), file);
  // VLC refuses to run as root.
  await chown(home, NOBODY, NOBODY);
  const user = { uid: NOBODY, gid: NOBODY, cwd: home, env: { PATH: process.env.PATH, HOME: home } };
  const { options, video } = PLAYERS[player];
  await within(`${player} ends`, execute(player, [...options.split(/\s+/), "lesson.mp4"], { ...user, signal: t.signal }));

  const pixels = await output("ffmpeg", "-i", join(home, video), "-s", `${WIDTH}x${HEIGHT}`, "-pix_fmt", "gray", "-f", "rawvideo", "-");
  const size = WIDTH * HEIGHT;
  const frames = Array.from({ length: pixels.length / size }, (_, i) => pixels.subarray(i * size, (i + 1) * size));
  const pictures = new Set(frames.filter((frame) => frame.reduce((sum, it) => sum + it, 0) / size >= MIN_BRIGHTNESS).map((frame) => frame.join()));
  const audio = await output("ffmpeg", "-i", join(home, "audio.wav"), "-ac", "1", "-ar", "8000", "-f", "s16le", "-");
  const peak = new Int16Array(new Uint8Array(audio).buffer).reduce((most, it) => Math.max(most, it), 0);
  const result = `${pictures.size} pictures in ${frames.length} frames, and ${(audio.length / 16_000).toFixed(1)} s of audio with a peak of ${peak}`;
  t.diagnostic(result);
  assert.ok(pictures.size >= MIN_PICTURES && peak >= MIN_PEAK, result);
}
