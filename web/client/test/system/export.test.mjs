// An export at an edge when things fail: a lost slide, a hostile ffmpeg, and the loss of the edge. And the board that it shows.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtemp, readdir, rename, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { Backbone, within } from "../backbone.mjs";
import { output } from "../lesson-kit.mjs";

const FFMPEG = execFileSync("sh", ["-c", "command -v ffmpeg"], { encoding: "utf8" }).trim();

test("an export is confined, reports its failure, survives its edge, and is deleted with its recording", async (t) => {
  const folder = await mkdtemp(join(tmpdir(), "longspan-export-"));
  const [program, secret] = ["ffmpeg", "secret"].map((name) => join(folder, name));
  /** What ffmpeg does first, in a scene of an export. */
  const behave = async (script) => {
    await writeFile(`${program}.new`, `#!/bin/sh\ncase "$*" in *scene-0.mkv) ${script};; esac\nexec ${FFMPEG} "$@"\n`, { mode: 0o755 });
    await rename(`${program}.new`, program);
  };
  await writeFile(secret, "a key\n");
  await behave(`for try in "read x < ${secret}" "read x < ../../usage" ": > new" ": > clip-0.mp4" ": < clip-0.mp4" ": > scene-0.mkv"; do
    command eval "$try" 2>/dev/null && found="$found yes" || found="$found no"; done; echo "arenas $MALLOC_ARENA_MAX$found" >&2; exit 1`);
  Object.assign(process.env, { LONGSPAN_TRANSCODING_JOBS: "1", LONGSPAN_TRANSCODING_FFMPEG: program });
  const backbone = await Backbone.start(["hk", "sg"]);
  t.after(() => backbone.stop().then(() => rm(folder, { recursive: true })));
  const { http, rtmp } = backbone.edge("hk");
  const json = (...args) => JSON.parse(backbone.longspan(...args, "-o", "json"));

  const body = new FormData();
  body.append("page", new Blob([await output("ffmpeg", "-f", "lavfi", "-i", "color=red", "-frames:v", "1", "-c:v", "png", "-f", "image2pipe", "-")]));
  const deck = await within("slides are taken", async () => (await (await fetch(`${http}/rooms/math/decks`, { method: "POST", body })).json()).id);
  const files = join(backbone.data, "recordings", "default", "math");
  await rm(join(files, deck), { recursive: true });
  backbone.longspan("recording", "policy", "--auto", "on");
  const published = output("ffmpeg", "-re", "-f", "lavfi", "-i", "testsrc2=s=160x90:r=5:d=4", "-g", "5", "-pix_fmt", "yuv420p", "-c:v", "libx264", "-tune", "zerolatency", "-f", "flv", `${rtmp}/live/math/teacher`);
  const [{ id }] = await within("it is recorded", () => [json("recording", "ls").recordings].find((all) => all.length > 0));
  backbone.longspan("message", "set", "math", "board", "board/page", JSON.stringify({ deck, page: 1 }));
  assert.equal(json("recording", "export", id, "--at-edge").export.state, "waiting");
  await published;
  backbone.longspan("recording", "stop", "math");
  const reaches = (state) => within(`the export is ${state}`, () => [json("recording", "show", id)].find((recording) => recording.export.state === state));

  const failed = await reaches("failed");
  assert.match(failed.export.problem, /ffmpeg has failed .* arenas 2 no no no no yes yes$/);
  assert.equal(failed.is_complete, false);
  const link = backbone.longspan("recording", "link", id).trim();
  const { gaps } = await (await fetch(`${link}manifest.json`)).json();
  assert.deepEqual(gaps.flatMap(({ slide }) => slide ?? []), [`${deck}/1`]);
  assert.equal((await (await fetch(`${link}lesson.mp4`)).json()).error, "not_exported");

  await behave("exec /bin/sleep 600");
  backbone.longspan("tenant", "set", "default", "--exports", "0");
  assert.throws(() => backbone.longspan("recording", "export", id, "--at-edge"), /quota \(exports\) is 0/);
  backbone.longspan("tenant", "set", "default", "--exports", "1");
  backbone.longspan("recording", "export", id, "--at-edge");
  const isExporting = async (edge) => (await readdir(join(backbone.data, "nodes", edge, "data", "exports"), { recursive: true }).catch(() => [])).some((file) => file.endsWith(".mkv"));
  const edge = await within("an edge exports", async () => (await isExporting("hk-edge-1") ? "hk-edge-1" : await isExporting("sg-edge-1") && "sg-edge-1"));
  assert.equal(json("tenant", "show", "default").usage.exports, 1);
  backbone.longspan("lab", "node", "kill", edge);
  await behave(":");
  const { export: { bytes, problem } } = await reaches("ready");
  assert.equal(problem, `slides are missing or damaged: ${deck}/1`);
  const part = await fetch(`${backbone.longspan("recording", "link", id).trim()}lesson.mp4`, { headers: { range: "bytes=4-7" } });
  assert.deepEqual([await part.text(), part.headers.get("content-range")], ["ftyp", `bytes 4-7/${bytes}`]);
  backbone.longspan("lab", "node", "restart", edge);
  await within("its temporary files are gone", async () => !await isExporting(edge));

  backbone.longspan("recording", "rm", id);
  await within("nothing is left", async () => (await readdir(files).catch(() => [])).length === 0);
});

test("an export has the zoomed board from before its recording, and reports a missing character", async (t) => {
  Object.assign(process.env, { LONGSPAN_TRANSCODING_JOBS: "1", LONGSPAN_TRANSCODING_FFMPEG: FFMPEG });
  const backbone = await Backbone.start(["hk"]);
  t.after(() => backbone.stop());
  const { http, rtmp } = backbone.edge("hk");
  const json = (...args) => JSON.parse(backbone.longspan(...args, "-o", "json"));
  const body = new FormData();
  // A pixel is 10 units.
  body.append("page", new Blob([await output("ffmpeg", "-f", "lavfi", "-i", "color=white:s=1000x562,drawbox=50:30:20:20:blue:t=fill", "-frames:v", "1", "-c:v", "png", "-f", "image2pipe", "-")]));
  const deck = await within("slides are taken", async () => (await (await fetch(`${http}/rooms/math/decks`, { method: "POST", body })).json()).id);
  const set = async (key, value) => backbone.longspan("message", "set", "math", "board", `board/${key}`, JSON.stringify(value));
  await within("the room has a log", () => set("page", { deck, page: 1 }).then(() => true, () => false));
  const sheet = `${deck}.1`;
  for (const [key, value] of Object.entries({
    view: { sheet, x: 50, y: 100, width: 1_024, height: 576 },
    // A black dot at 100, 200, which covers the later line.
    [`ink/${sheet}/a`]: { order: 1e9, strokes: ["AwCoGwMUV"] },
    [`stroke/${sheet}/b`]: { points: [0, 200, 9_000, 200], color: "#00ff00", width: 20 },
    [`stroke/${sheet}/c`]: { points: [100, 400], color: "#000", width: 100, text: "🟥\u0378" },
  })) await set(key, value);
  const { id } = json("recording", "start", "math");
  await output("ffmpeg", "-re", "-f", "lavfi", "-i", "color=black:s=160x90:r=5:d=2", "-g", "5", "-c:v", "libx264", "-tune", "zerolatency", "-f", "flv", `${rtmp}/live/math/teacher`);
  backbone.longspan("recording", "stop", "math");
  await within("it is ready", () => json("recording", "show", id).state === "ready");

  const file = join(backbone.data, "lesson.mp4");
  assert.match(json("recording", "export", id, file).problems.join(), /^no font has U\+0378 \([^)]*\)$/);
  const frame = await output("ffmpeg", "-i", file, "-frames:v", "1", "-pix_fmt", "rgb24", "-f", "rawvideo", "-");
  // Beside the speaker, a unit is a pixel.
  const colorAt = (x, y) => frame.subarray(3 * ((y - 100 + 72) * 1_280 + x - 50)).subarray(0, 3).map((value) => value >> 7).join("");
  assert.deepEqual(
    { dot: colorAt(100, 200), line: colorAt(1_060, 200), clipped: colorAt(1_090, 200), emoji: colorAt(160, 400), box: colorAt(515, 315), beside: colorAt(485, 315), above: colorAt(515, 285) },
    { dot: "000", line: "010", clipped: "000", emoji: "100", box: "001", beside: "111", above: "111" },
  );
});
