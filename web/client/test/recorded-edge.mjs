// A fake edge with one recording of eight hours.
//
//   0 s    teacher with AAC; from 4 s with Opus at another resolution; until 8 s
//   2 s    anna is on stage, until 6 s
//   15 s   teacher again, until the end; the frames show the time within each second only
//
// Every other segment has no key frame. A chat message at each half second says its time. The teacher draws from 1 s to 2 s, and opens a poll at 7 s.

import { execFileSync } from "node:child_process";
import { mkdtemp, readFile, rm } from "node:fs/promises";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { FPS, frameOf, INPUT } from "./time-code.mjs";

export const HOURS = 8;
const [START, LENGTH, PAGE_MS] = [1_800_000_000_000, HOURS * 3_600_000, 60_000];
const range = (from, to, step = 1) => Array.from({ length: Math.ceil((to - from) / step) }, (_, i) => from + i * step);
const run = (name, from, to) => range(from, to).map((second) => ({ second, name, file: `${name}${name === "loop" ? 0 : second - from}.m4s?${second}` }));
const SEGMENTS = { teacher: [...run("aac", 0, 4), ...run("opus", 4, 8), ...run("loop", 15, LENGTH / 1_000)], anna: run("anna", 2, 6) };

const line = { color: "#c0492f", width: 40 };
const write = (at, topic, key, body) => ({ at, class: "state", topic, key, body });
const EVENTS = [
  ...range(1, 10).map((n) => ({ at: 1_000 + 100 * n, class: "ephemeral", topic: "board", key: "board/pen/ms-li", body: { ...line, page: 1, points: range(0, n + 1).flatMap((i) => [900 * i, 500 * i]) } })),
  write(2_000, "board", "board/stroke/1/a", { ...line, points: [0, 0, 900, 500, 9_000, 5_000] }),
  write(2_000, "stage", "stage/anna", { audio: true, video: true }), write(6_000, "stage", "stage/anna", null),
  write(7_000, "poll", "poll/open", { id: "p", question: "2 + 2?", options: ["4", "5"], open: true }), write(7_200, "vote", "vote/anna", { poll: "p", option: 0 }),
];

export class RecordedEdge {
  /** The segments that are answered with 502, as `STREAM/SECOND`. From then on they are omitted. */
  damaged = new Set();
  /** The segments that are served truncated. */
  truncated = new Set();
  /** The link that is valid. */
  link = 1;
  #omitted = new Set();

  static async start() {
    const it = new RecordedEdge();
    it.data = await mkdtemp(join(tmpdir(), "longspan-replay-"));
    for (const [name, from, to, size, audio] of [["aac", 0, 4, "192x108", "aac"], ["opus", 4, 8, "384x216", "libopus"], ["loop", 0, 1, "192x108", "aac"], ["anna", 2, 6, "192x108", "libopus"]]) {
      execFileSync("ffmpeg", [...INPUT, "-s", size, "-c:a", audio, "-g", String(2 * FPS), "-f", "hls", "-hls_flags", "split_by_time", "-hls_time", "1", "-hls_list_size", "0", "-hls_segment_type", "fmp4", "-hls_fmp4_init_filename", `${name}.mp4`, `${name}.m3u8`],
        { cwd: it.data, input: Buffer.concat(range(from * 1_000, to * 1_000, 1_000 / FPS).map(frameOf)) });
    }
    it.server = createServer(({ url }, answer) => void it.#answer(new URL(url, "http://edge"), answer));
    await new Promise((resolve) => it.server.listen(0, "127.0.0.1", resolve));
    it.http = `http://127.0.0.1:${it.server.address().port}`;
    return it;
  }

  async stop() {
    this.server.closeAllConnections();
    await new Promise((resolve) => this.server.close(resolve));
    await rm(this.data, { recursive: true, force: true });
  }

  async #answer({ pathname, search, searchParams }, answer) {
    const json = (value, status = 200) => answer.writeHead(status).end(JSON.stringify(value));
    if (pathname === "/classroom/math") return answer.setHeader("content-type", "text/html").end(await readFile(new URL("../../dist/index.html", import.meta.url)));
    if (pathname === "/scripts/classroom.js") return answer.setHeader("content-type", "text/javascript; charset=utf-8").end(await readFile(new URL("../../dist/classroom.js", import.meta.url)));
    if (pathname === "/edges") return json([{ id: "edge-1", region: "here", country: "", city: "", lat: 0, lon: 0, http: this.http, rtmp: "" }]);
    if (pathname === "/recordings/math") {
      const all = [{ id: "r1", state: "ready", started_ms: START, ended_ms: START + LENGTH, url: `replay/${this.link}/` }];
      return json({ recordings: all.filter(({ id }) => id === (searchParams.get("id") ?? id)) });
    }
    const [, route, link, kind, name, file] = pathname.split("/");
    if (route !== "replay") return json({ error: "unknown_path" }, 404);
    if (Number(link) !== this.link) return json({ error: "link_expired" }, 403);
    if (kind === "manifest.json") return json(this.#manifest());
    if (kind === "outline.json") return json({ error: "unknown_file" }, 404);
    if (kind === "messages") return answer.end(messagesOf(parseInt(name)).map((it) => `${JSON.stringify(it)}\n`).join(""));
    if (file === "index.m3u8") return answer.setHeader("content-type", "application/vnd.apple.mpegurl").end(this.#playlist(name));
    const segment = `${name}/${search.slice(1)}`;
    if (this.damaged.has(segment)) {
      this.#omitted.add(segment);
      return json({ error: "damaged" }, 502);
    }
    answer.end((await readFile(join(this.data, file))).subarray(0, this.truncated.has(segment) ? 1_000 : undefined));
  }

  #segments(stream) { return SEGMENTS[stream].filter(({ second }) => !this.#omitted.has(`${stream}/${second}`)); }

  #playlist(stream) {
    const entries = this.#segments(stream).map(({ name, file, second }, i, all) => {
      const isNew = all[i - 1]?.name !== name || all[i - 1].second !== second - 1;
      return `${isNew ? `${i > 0 ? "#EXT-X-DISCONTINUITY\n" : ""}#EXT-X-MAP:URI="${name}.mp4"\n` : ""}#EXTINF:1.000,\n${file}\n`;
    });
    return `#EXTM3U\n#EXT-X-VERSION:7\n#EXT-X-TARGETDURATION:1\n#EXT-X-PLAYLIST-TYPE:VOD\n${entries.join("")}#EXT-X-ENDLIST\n`;
  }

  #manifest() {
    const streams = Object.keys(SEGMENTS).map((stream) => {
      const [segments, spans] = [this.#segments(stream), []];
      segments.forEach(({ second }, i) => {
        const start_ms = START + 1_000 * second;
        if (spans.at(-1)?.end_ms !== start_ms) spans.push({ start_ms, end_ms: start_ms, position_ms: 1_000 * i });
        spans.at(-1).end_ms += 1_000;
      });
      const parts = [{ start_ms: spans[0].start_ms, end_ms: spans.at(-1).end_ms, download: `streams/${stream}/download.mp4` }];
      return { stream, playlist: `streams/${stream}/index.m3u8`, duration_ms: 1_000 * segments.length, spans, parts };
    });
    const gaps = [...this.#omitted].map((it) => it.split("/")).map(([stream, second]) => ({ stream, start_ms: START + 1_000 * second, end_ms: START + 1_000 * second + 1_000 }));
    return { version: 1, started_ms: START, ended_ms: START + LENGTH, has_ended: true, is_complete: true, messages: { page_ms: PAGE_MS, pages: LENGTH / PAGE_MS }, streams, gaps };
  }
}

function messagesOf(page) {
  const from = page * PAGE_MS;
  const chat = (start, end) => range(start + 500, end, 1_000).map((at) => ({ at, class: "log", topic: "chat", body: { text: String(at) } }));
  const stamp = ({ at, ...rest }) => ({ t: "ev", ...(rest.class !== "ephemeral" && { seq: at }), from: "ms-li", at: START + at, ...rest });
  const written = page === 0 ? [] : EVENTS.filter((it) => it.class === "state" && it.topic !== "stage").map(stamp);
  return [
    { t: "state", at: START + from, state: Object.fromEntries(written.map((it) => [it.key, { ...it, revision: it.seq }])), history: chat(Math.max(0, from - 10_000), from).map(stamp) },
    ...[...chat(from, from + PAGE_MS), ...(page === 0 ? EVENTS : [])].sort((a, b) => a.at - b.at).map(stamp),
  ];
}
