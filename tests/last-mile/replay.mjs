// The times to a replay's first frame and of a seek, when only edges beyond a lossy border have the recording.
//
//   dev/soak replay

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { readFile, writeFile } from "node:fs/promises";
import { loadavg } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { Backbone, within } from "../../web/client/test/backbone.mjs";
import { tokenOf } from "../../web/client/test/tokens.mjs";
import { applyProfile, linkOptions, on, SERVER } from "./network.mjs";

const BORDERS = [1, 4].map((burst) => ({ rtt: 200, loss: 5, burst }));
/** Beyond the border, with the controller. Their edges share a directory, so no other one gets a copy. */
const ABROAD = ["hk", "jp-tokyo"];
const RUNS = 9;
/** Two pages of messages, so that a seek needs another one. */
const LESSON = `-v error -re -f lavfi -i color=gray:size=320x180:rate=25,noise=alls=100:allf=t -f lavfi -i sine -t 70
  -c:v libx264 -preset ultrafast -g 50 -b:v 2400k -maxrate 2400k -bufsize 1200k -c:a aac -f flv`.split(/\s+/);
/** For the nodes to measure a changed link. */
const SETTLE_MS = 15_000;
/** For the controller to offer a restarted edge's own links. */
const REPORT_MS = 2_000;

const run = ([program, ...args]) => promisify(execFile)(program, args);

await using cleanup = new AsyncDisposableStack();
const backbone = cleanup.adopt(await Backbone.start([...ABROAD, "sg"], "--listen", SERVER), (it) => it.stop());
const holder = backbone.edge("hk");
const own = backbone.edge("sg");
const ownDirectory = join(backbone.data, "own");
const token = await tokenOf(backbone, "ms-li", undefined, { room: "math" });

await separateOwnEdge();
await record();
console.log("| Border | From | First frame, ms | Seek, ms | Load |\n|---|---|---|---|---|");
for (const border of BORDERS) {
  // The host `student` is behind the border. All nodes are on `server`.
  applyProfile(border, ["student"]);
  for (const region of ABROAD) backbone.longspan("lab", "link", "degrade", region, "sg", ...linkOptions(border));
  await sleep(SETTLE_MS);
  const runs = [];
  while (runs.length < RUNS) {
    await restartOwnEdge();
    runs.push(await watch("server", own));
  }
  assert.ok(!existsSync(join(ownDirectory, "default")), "her own edge has no copy");
  print(border, "her own edge", runs);
  for (const algorithm of ["bbr", "cubic"]) {
    // Without the lock, which `applyProfile` removes, edges choose BBR.
    await run(`ip route replace 10.77.0.0/24 dev wan0 congctl lock ${algorithm}`.split(" "));
    // The link has no rate limit, so these do not compete.
    print(border, `an edge abroad, with ${algorithm.toUpperCase()}`, await Promise.all(runs.map(() => watch("student", holder))));
  }
}

async function separateOwnEdge() {
  const file = join(backbone.data, "nodes", own.id, "config.toml");
  const config = await readFile(file, "utf8");
  await writeFile(file, config.replace(/^directory = .*/m, `directory = "${ownDirectory}"\nenabled = false`));
  await restartOwnEdge();
}

/** That empties its caches. */
async function restartOwnEdge() {
  backbone.longspan("lab", "node", "restart", own.id);
  await within("the edge is ready", () => fetch(`${own.admin}/readyz`).then(({ ok }) => ok, () => false));
  await sleep(REPORT_MS);
}

async function record() {
  backbone.longspan("recording", "policy", "--auto", "on");
  await run(["ffmpeg", ...LESSON, `${holder.rtmp}/live/math/teacher?token=${token}`]);
  backbone.longspan("recording", "stop", "math");
  await within("the recording is ready", () => JSON.parse(backbone.longspan("recording", "ls", "-o", "json")).recordings[0].state === "ready");
}

async function watch(host, edge) {
  const { stdout } = await run([...on(host), process.execPath, join(import.meta.dirname, "replay-viewer.mjs"), edge.http, token]);
  if (process.env.LONGSPAN_TEST_VERBOSE) console.error(stdout.trim());
  return JSON.parse(stdout);
}

function print({ rtt, loss, burst }, source, runs) {
  const figures = ["firstFrame", "seek"].map((name) => {
    const times = runs.map((it) => it[name]).toSorted((a, b) => a - b);
    return `${times[times.length >> 1]} (${times[0]} to ${times.at(-1)})`;
  });
  console.log(`| ${rtt} ms, ${loss} % in bursts of ${burst} | ${source} | ${figures.join(" | ")} | ${loadavg()[0].toFixed(1)} |`);
}
