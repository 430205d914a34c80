// One lesson: a teacher and a student, each in a new browser on her own host.

import { readFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { within } from "../../web/client/test/backbone.mjs";
import { Page } from "../../web/client/test/chromium.mjs";
import { startEncoder } from "./encoder.mjs";
import { applyProfile, changeAddress, followTrace, on, widen } from "./network.mjs";
import { compare, KHZ, MAX_DELAY_MS } from "./speech.mjs";

const PROBE = await readFile(new URL("probe.js", import.meta.url), "utf8");
const FLAGS = ["--ignore-certificate-errors", "--autoplay-policy=no-user-gesture-required"];

/** Keeps a player from catching up: faster speech is not recognized, and would hide whether a switch of rendition loses any. */
const NORMAL_SPEED = "void Object.defineProperty(HTMLMediaElement.prototype, 'playbackRate', { get: () => 1, set() {} })";

/** A student who has no audio by then has heard nothing. */
const FIRST_AUDIO_MS = 20_000;
/** The time from the first audio to the measurement, in which jitter buffers and bandwidth estimates settle. */
const SETTLE_MS = 2_000;
/** How long the recording outlasts the measurement, for speech that is delayed. */
const TAIL_MS = { plain: 4_000, webrtc: 2_000, mp4: 4_000, hls: MAX_DELAY_MS };
/** Video is frozen while no new frame is shown for at least this long. */
const FREEZE_MS = 500;

/** Returns shares in 0..1, and times in ms. With a `video`, the teacher is an RTMP encoder. */
export async function trial({ server, speech, video, room, profile, side, via, seconds }) {
  const hosts = side === "both" ? ["teacher", "student"] : [side];
  const undo = [applyProfile(profile, hosts, server.tlsPort)];
  const teacherRegion = profile.border ? "sg" : "hk";
  try {
    if (profile.border) {
      // Packet loss begins later, so that a slow handshake does not decide the trial.
      server.setBorder({ rtt: profile.border.rtt });
      undo.push(() => server.removeBorder?.());
    }
    const [teacher, student] = [video ? null : await openBrowser("teacher", undo), await openBrowser("student", undo)];
    const listen = async () => {
      await load(student, await server.url("student", room, via));
      const loaded = await student.eval("performance.timeOrigin + performance.getEntriesByType('navigation')[0].responseEnd");
      if (profile.widensTo) await student.eval(NORMAL_SPEED);
      await student.eval(`record(${KHZ})`);
      await server.listen(student);
      return loaded;
    };
    let speechBegan;
    const publish = async () => {
      if (teacher) await server.publish(teacher);
      else speechBegan = await startEncoder(video, speech.wav, await server.ingest(room, teacherRegion), undo);
      return Date.now();
    };

    if (teacher) {
      await load(teacher, await server.url("teacher", room, via, teacherRegion));
      speechBegan = await teacher.eval(`speak("${speech.wav.toString("base64")}")`);
      await server.prepare(teacher);
    }
    // The one behind the link comes last, so that the time to first audio is hers.
    const [first, last] = side === "student" ? [publish, listen] : [listen, publish];
    await first();
    await sleep(1_000);
    const joined = await last();
    let firstAudio = null;
    while (!firstAudio && Date.now() < joined + FIRST_AUDIO_MS) firstAudio = await sleep(100).then(() => student.eval("recording.firstAudio"));
    if (!firstAudio) return { heard: 0, concealed: null, longestGap: null, frozen: 1, delay: null, firstAudio: null, heights: [] };

    if (profile.border) await sleep(SETTLE_MS).then(() => server.setBorder(profile.border));
    const from = (profile.border ? Date.now() : firstAudio) + SETTLE_MS;
    const to = from + seconds * 1_000;
    if (profile.trace) undo.push(followTrace(profile, hosts, from));
    if (profile.changesAddress) await sleep(from + (to - from) / 4 - Date.now()).then(() => hosts.forEach(changeAddress));
    if (profile.widensTo) await sleep((from + to) / 2 - Date.now()).then(() => hosts.forEach((host) => widen(host, profile)));
    await sleep(to + TAIL_MS[via] - Date.now());
    const recording = await student.eval("({ ...recording, audio: recording.audio.map((sample) => Math.round(sample * 1e4)) })");
    const heights = recording.heights.map(([at, height]) => [Math.max(0, Math.round(at - from)), height]);
    return { ...judgeAudio(speech.samples, speechBegan, recording, from, to), heights, frozen: frozen(recording.frames, from, to), firstAudio: Math.round(firstAudio - joined) };
  } finally {
    for (const step of undo) await step();
  }
}

export async function openBrowser(host, undo) {
  const page = await Page.open("about:blank", "480,640", "", { wrapper: on(host), flags: FLAGS });
  undo.push(() => page.close());
  return page;
}

export async function load(page, url) {
  await page.call("Page.enable");
  // For the recorder's worklet.
  await page.call("Page.setBypassCSP", { enabled: true });
  await page.call("Page.addScriptToEvaluateOnNewDocument", { source: PROBE });
  const { errorText } = await page.call("Page.navigate", { url });
  if (errorText) throw new Error(`cannot load the page: ${errorText}`);
  await within("the page is loaded", () => page.eval("location.protocol === 'https:' && document.readyState === 'complete'"));
}

function judgeAudio(speech, speechBegan, { began, audio, counts }, from, to) {
  const offset = Math.round((began - speechBegan) * KHZ);
  const sent = Float32Array.from(audio, (_, i) => speech[(offset + i) % speech.length]);
  const found = compare(sent, Float32Array.from(audio, (sample) => sample / 1e4), Math.round(from - began), Math.round(to - began));
  const total = (column) => counts.filter(([at]) => at >= from && at <= to).reduce((sum, row) => sum + row[column], 0);
  const concealed = total(1) > 0 ? total(2) / total(1) : null;
  // Concealment imitates the waveform well enough to pass for a short time.
  return { ...found, heard: Math.min(found.heard, 1 - (concealed ?? 0)), concealed };
}

function frozen(frames, from, to) {
  const times = [from, ...frames.filter((at) => at > from && at < to), to];
  return times.slice(1).map((at, i) => at - times[i]).filter((gap) => gap >= FREEZE_MS).reduce((sum, gap) => sum + gap, 0) / (to - from);
}
