// Teachers and students that measure what they lack, and the last mile between them and an edge.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { get } from "node:http";
import { connect, createServer } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { within } from "../backbone.mjs";

export const run = promisify(execFile);

/** A longer time between two frames is an interruption: on a connection, and on a page (docs/operator/telemetry.md). */
const GAP_MS = { flv: 500, page: 1_500 };
/** How long a client waits before it connects again. */
const RETRY_MS = 200;

/** When this process did not run, and so read nothing. That is no interruption of a stream. */
const pauses = [];
const TICK_MS = 50;
let tickedAt = performance.now();
setInterval(() => {
  const now = performance.now();
  if (now - tickedAt > 2 * TICK_MS) pauses.push([tickedAt + TICK_MS, now]);
  tickedAt = now;
}, TICK_MS).unref();

/** The lengths of the gaps between these times, in seconds, unless the reader's own `pauses` explain them. */
function gaps(times, gapMs, pauses = []) {
  const pausedMs = (from, to) => pauses.reduce((sum, [start, end]) => sum + Math.max(0, Math.min(to, end) - Math.max(from, start)), 0);
  const all = times.slice(1).map((to, at) => [times[at], to]);
  return all.filter(([from, to]) => to - from - pausedMs(from, to) > gapMs).map(([from, to]) => (to - from) / 1_000);
}

/** Splits an FLV stream into its frames of audio and video. A frame's `id` is the end of its data. */
async function* flvFrames(chunks) {
  const [FILE_HEADER, TAG_HEADER, TAG_TRAILER, CODED_FRAME, ID_BYTES] = [13, 11, 4, 1, 16];
  let [bytes, at] = [Buffer.alloc(0), FILE_HEADER];
  for await (const chunk of chunks) {
    bytes = Buffer.concat([bytes, chunk]);
    while (at + TAG_HEADER <= bytes.length) {
      const end = at + TAG_HEADER + bytes.readUIntBE(at + 1, 3);
      if (end + TAG_TRAILER > bytes.length) break;
      const kind = { 8: "audio", 9: "video" }[bytes[at]];
      if (kind && bytes[at + TAG_HEADER + 1] === CODED_FRAME) yield { kind, id: bytes.toString("latin1", end - ID_BYTES, end) };
      [bytes, at] = [bytes.subarray(end + TAG_TRAILER), 0];
    }
  }
}

/** Encodes two minutes with 150 kbit/s of video and 32 kbit/s of audio. Returns the file and the IDs of its frames. */
export async function encodeClip(file) {
  const options = `-v error -f lavfi -i testsrc2=size=160x90:rate=10 -f lavfi -i sine=sample_rate=48000 -t 120
    -c:v libx264 -preset ultrafast -pix_fmt yuv420p -g 10 -b:v 150k -c:a aac -aac_coder fast -b:a 32k`;
  await run("ffmpeg", [...options.split(/\s+/), file]);
  return { file, frames: new Set(await Array.fromAsync(flvFrames([await readFile(file)]), ({ id }) => id)) };
}

/** An RTMP encoder that reconnects. */
export class Encoder {
  #process;
  #isOn = false;

  constructor(clip, url) {
    this.arguments = ["-nostdin", "-re", "-i", clip.file, "-c", "copy", "-f", "flv", url];
    this.start();
  }

  start() {
    this.#isOn = true;
    this.#process = spawn("ffmpeg", this.arguments, { stdio: "ignore" });
    this.#process.on("exit", async () => {
      await sleep(RETRY_MS);
      if (this.#isOn) this.start();
    });
  }

  stop(signal) {
    this.#isOn = false;
    this.#process.kill(signal);
  }
}

/** A student who reads HTTP-FLV, and reconnects. She counts only the clip's frames: an edge replaces video that has stopped. */
export class FlvStudent {
  #arrivals = { audio: [], video: [] };
  #left = new AbortController();

  constructor(clip, url) { this.#watch(clip, url); }

  async #watch(clip, url) {
    const { signal } = this.#left;
    while (!signal.aborted) {
      try {
        const [response] = await once(get(url, { agent: false, signal }).on("error", () => {}), "response");
        if (response.statusCode === 200) await this.#read(clip, response);
        else response.destroy();
      } catch {
        // The edge is down, or the student has left.
      }
      await sleep(RETRY_MS);
    }
  }

  async #read(clip, response) {
    for await (const { kind, id } of flvFrames(response)) {
      if (clip.frames.has(id)) this.#arrivals[kind].push(performance.now());
    }
  }

  async plays() {
    const before = this.#arrivals.video.length;
    await within("a student gets video", () => this.#arrivals.video.length > before + 5);
  }

  /** Returns the gaps in her audio and in her video. */
  leave() {
    this.#left.abort();
    const gapsIn = (kind) => gaps([...this.#arrivals[kind], performance.now()], GAP_MS.flv, pauses);
    return { audio: gapsIn("audio"), video: gapsIn("video") };
  }
}

/** Notes when any video element of a page shows a frame, without the client library's help. */
const FRAME_PROBE = `window.shown = [];
  const probed = new WeakSet();
  new MutationObserver(() => {
    for (const video of document.querySelectorAll("video")) {
      if (probed.has(video)) continue;
      probed.add(video);
      const note = () => { shown.push(performance.now()); video.requestVideoFrameCallback(note); };
      video.requestVideoFrameCallback(note);
    }
  }).observe(document, { childList: true, subtree: true });`;

/** A student with the client library. */
export class PageStudent {
  /** Opens a window of `browser`, which is a media page. */
  static async open(browser) {
    const student = new PageStudent();
    student.page = await browser.window(await browser.eval("location.href"), FRAME_PROBE);
    await within("the page is loaded", () => student.page.eval("!!window.watch"));
    return student;
  }

  async watch(options) {
    await this.page.eval(`watch(${JSON.stringify(options)}), 1`);
    return this;
  }

  async plays() {
    const before = await this.page.eval("shown.length");
    await within("a page shows video", () => sleep(200).then(() => this.page.eval(`shown.length > ${before} + 5`)));
  }

  /** Returns the gaps in her video. `how`: "leaves" closes the player first, "closes the tab" does not. */
  async leave(how = "leaves") {
    const shown = await this.page.eval("[...shown, performance.now()]");
    if (how === "leaves") await this.page.eval("viewer.close()").then(() => sleep(1_000));
    await this.page.call("Page.close");
    return { video: gaps(shown, GAP_MS.page) };
  }
}

/**
 * A TCP proxy whose packets to and from the edge can be dropped. A proxy that only stopped reading would still acknowledge
 * them. It changes the firewall, so it needs a network namespace of its own.
 */
export class LastMile {
  static #count = 0;
  #host = ++LastMile.#count;

  static async to(t, url) {
    const [mile, edge, sockets] = [new LastMile(), new URL(url), new Set()];
    const server = createServer({ noDelay: true }, (near) => {
      const far = connect({ host: "127.0.0.1", port: edge.port, localAddress: mile.#address, noDelay: true });
      for (const [from, to] of [[near, far], [far, near]]) {
        sockets.add(from);
        from.on("error", () => to.destroy()).pipe(to);
      }
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    t.after(() => {
      server.close();
      for (const socket of sockets) socket.destroy();
    });
    mile.url = `${edge.protocol}//127.0.0.1:${server.address().port}`;
    return mile;
  }

  get #address() { return `127.0.1.${this.#host}`; }

  cut() {
    const rules = `ip saddr ${this.#address} drop; ip daddr ${this.#address} drop;`;
    return run("nft", [`table ip mile${this.#host} { chain input { type filter hook input priority 0; ${rules} }; }`]);
  }

  restore() { return run("nft", [`delete table ip mile${this.#host}`]); }
}
