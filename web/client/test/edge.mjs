// A fake edge that serves the page the media that a test chooses.

import { spawn } from "node:child_process";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";

const PAGE = new URL("../../dist/index.html", import.meta.url);
const INPUTS = {
  pictures: ["-re", "-f", "lavfi", "-i", "testsrc2=size=320x180:rate=25"],
  sound: ["-re", "-f", "lavfi", "-i", "sine=frequency=440"],
};
const CODING = ["-c:v", "libx264", "-preset", "ultrafast", "-g", "25", "-pix_fmt", "yuv420p"];

export class Edge {
  #began = performance.now();
  #kinds = "";
  #change = (box) => box;
  /** The open responses, and the processes that write them. */
  #viewers = new Map();
  /** Runs before the page's own script. */
  script = "";
  /** The error with which media requests are refused, as 503. */
  refusal = null;
  /** The URLs of all requests. */
  requests = [];
  /** The path under which a proxy serves it. */
  static PATH = "/school";
  /** The number of media requests. */
  opened = 0;

  static async start() {
    const it = new Edge();
    it.server = createServer(({ url }, answer) => {
      it.requests.push(url);
      const { pathname } = new URL(url, "http://edge");
      void it.#answer(pathname.startsWith(Edge.PATH) ? pathname.slice(Edge.PATH.length) : "", answer);
    });
    await new Promise((resolve) => it.server.listen(0, "127.0.0.1", resolve));
    it.http = `http://127.0.0.1:${it.server.address().port}${Edge.PATH}`;
    return it;
  }

  /** Plays `kinds` ("pictures", "sound", "pictures and sound", "sound in Opus") to all from now on, a new init segment first.
   *  `change` may give another box for each. */
  play(kinds, change = (box) => box) {
    this.#kinds = kinds;
    this.#change = change;
    for (const answer of this.#viewers.keys()) this.#fill(answer);
  }

  async stop() {
    for (const answer of this.#viewers.keys()) answer.destroy();
    this.server.closeAllConnections();
    await new Promise((resolve) => this.server.close(resolve));
  }

  async #answer(path, answer) {
    const json = (value) => answer.setHeader("content-type", "application/json").end(JSON.stringify(value));
    const room = { room: "room", edge: "edge-1", region: "here", members: 0, streams: [
      // The page uses the codecs in the media, not these.
      { stream: "teacher", origin: "edge-1", generation: "1.1", tracks: [{ name: "video", kind: "video", codec: "vp09.00.10.08" }], viewers: 0, path: null },
    ] };
    if (path === "/classroom/room") return answer.setHeader("content-type", "text/html").end((await readFile(PAGE, "utf8")).replace("<head>", () => `<head><script>${this.script}</script>`));
    if (path === "/scripts/classroom.js") return answer.setHeader("content-type", "text/javascript; charset=utf-8").end(await readFile(new URL("classroom.js", PAGE)));
    if (path === "/edges") return json([{ id: "edge-1", region: "here", country: "", city: "", lat: 0, lon: 0, http: this.http, rtmp: "" }]);
    if (path === "/rooms/room") return json(room);
    if (path === "/rooms/room/events") {
      return answer.setHeader("content-type", "text/event-stream").write(`event: room\ndata: ${JSON.stringify(room)}\n\n`);
    }
    if (this.refusal && /^\/(live|hls|whep)\//.test(path)) return answer.writeHead(503).end(JSON.stringify({ error: this.refusal, message: "no" }));
    if (path !== "/live/room/teacher.mp4") return answer.writeHead(404).end();
    this.opened += 1;
    answer.on("close", () => {
      this.#viewers.get(answer)?.kill();
      this.#viewers.delete(answer);
    });
    this.#fill(answer.setHeader("content-type", "video/mp4"));
  }

  #fill(answer) {
    this.#viewers.get(answer)?.kill();
    const inputs = Object.keys(INPUTS).filter((kind) => this.#kinds.includes(kind)).flatMap((kind) => INPUTS[kind]);
    // Media time follows the clock. If it began again with each process, the page would take the connection for too slow.
    const timeline = ["-output_ts_offset", `${Math.round(performance.now() - this.#began)}ms`, "-avoid_negative_ts", "make_non_negative"];
    const process = spawn("ffmpeg", ["-nostdin", "-loglevel", "error", ...inputs, ...CODING, "-c:a", this.#kinds.includes("Opus") ? "libopus" : "aac",
      ...timeline, "-movflags", "empty_moov+default_base_moof+frag_every_frame+frag_discont", "-f", "mp4", "pipe:1"], { stdio: ["ignore", "pipe", "inherit"] });
    this.#viewers.set(answer, process);
    let rest = Buffer.alloc(0);
    process.stdout.on("data", (chunk) => {
      rest = Buffer.concat([rest, chunk]);
      while (rest.length >= 8 && rest.length >= rest.readUInt32BE()) {
        const box = rest.subarray(0, rest.readUInt32BE());
        rest = rest.subarray(box.length);
        if (this.#viewers.get(answer) === process) answer.write(this.#change(Buffer.from(box), box.toString("latin1", 4, 8)));
      }
    });
  }
}
