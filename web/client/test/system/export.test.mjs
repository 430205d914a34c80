// An export at an edge when things fail: a lost slide, a hostile ffmpeg, and the loss of the edge.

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
    command eval "$try" 2>/dev/null && found="$found yes" || found="$found no"; done; echo "$found" >&2; exit 1`);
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
  assert.match(failed.export.problem, /ffmpeg has failed .* no no no no yes yes$/);
  assert.equal(failed.is_complete, false);
  const link = backbone.longspan("recording", "link", id).trim();
  const { gaps } = await (await fetch(`${link}manifest.json`)).json();
  assert.deepEqual(gaps.flatMap(({ slide }) => slide ?? []), [`${deck}/1`]);
  assert.equal((await (await fetch(`${link}lesson.mp4`)).json()).error, "not_exported");

  await behave("exec /bin/sleep 600");
  backbone.longspan("recording", "export", id, "--at-edge");
  const isExporting = async (edge) => (await readdir(join(backbone.data, "nodes", edge, "data", "exports"), { recursive: true }).catch(() => [])).some((file) => file.endsWith(".mkv"));
  const edge = await within("an edge exports", async () => (await isExporting("hk-edge-1") ? "hk-edge-1" : await isExporting("sg-edge-1") && "sg-edge-1"));
  backbone.longspan("lab", "node", "kill", edge);
  await behave(":");
  const { export: { bytes } } = await reaches("ready");
  const part = await fetch(`${backbone.longspan("recording", "link", id).trim()}lesson.mp4`, { headers: { range: "bytes=4-7" } });
  assert.deepEqual([await part.text(), part.headers.get("content-range")], ["ftyp", `bytes 4-7/${bytes}`]);
  backbone.longspan("lab", "node", "restart", edge);
  await within("its temporary files are gone", async () => !await isExporting(edge));

  backbone.longspan("recording", "rm", id);
  await within("nothing is left", async () => (await readdir(files).catch(() => [])).length === 0);
});
