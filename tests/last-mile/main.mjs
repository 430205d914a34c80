// Runs the trials of `dev/last-mile`, on the lab's host `server`.

import { execFileSync } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import * as direct from "./direct.mjs";
import * as janus from "./janus.mjs";
import * as longspan from "./longspan.mjs";
import { ENCODERS, encodeVideo } from "./encoder.mjs";
import { PROFILES, readTrace, SERVER } from "./network.mjs";
import { synthesize } from "./speech.mjs";
import { measureStarts } from "./starts.mjs";
import { trial } from "./trial.mjs";

const SERVERS = { longspan, janus, direct };
/** Longspan's peers have only WebRTC. */
const hasPeers = (via) => via === "plain" || via === "webrtc";

function parseOptions() {
  const defaults = { server: "longspan", side: "student", source: "camera", via: "plain", seconds: "12", "min-heard": "0", edge: "warm", starts: null, rtt: null };
  const options = Object.fromEntries(Object.keys(defaults).map((name) => [name, { type: "string" }]));
  const parsed = parseArgs({ options: { ...options, json: { type: "boolean" }, "block-udp": { type: "boolean" } }, allowPositionals: true });
  const values = { ...defaults, ...parsed.values };
  const choose = (what, chosen, known) => {
    const unknown = chosen.find((name) => !known.includes(name));
    if (unknown !== undefined) throw new Error(`unknown ${what} "${unknown}"; expected ${known.join(", ")}`);
    return chosen;
  };
  const number = (name, min, max) => {
    if (!(values[name] >= min && values[name] <= max)) throw new Error(`--${name} must be a number from ${min} to ${max}`);
    return Number(values[name]);
  };
  for (const file of parsed.positionals.filter((name) => /\.csv$/i.test(name))) PROFILES[file] = readTrace(file);
  const [profiles, servers, vias] = [Object.keys(PROFILES), values.server.split(","), values.via.split(",")];
  const peer = servers.find((name) => name !== "longspan");
  if (peer && !vias.some(hasPeers)) throw new Error(`--server ${peer} needs --via plain or webrtc`);
  if (servers.includes("direct") && values.side !== "student") throw new Error("--server direct needs --side student");
  if (values.starts !== null && (peer || values.side !== "student")) throw new Error("--starts needs --server longspan and --side student");
  if (values.starts === null && parsed.values.edge) throw new Error("--edge needs --starts");
  if (values.source in ENCODERS && (peer || values.side !== "student")) throw new Error(`--source ${values.source} needs --server longspan and --side student`);
  if (parsed.positionals.includes("border") && (servers.includes("janus") || values.starts !== null || values.rtt !== null)) {
    throw new Error("the profile border cannot be used with --server janus, --starts or --rtt");
  }
  return {
    source: choose("source", [values.source], ["camera", ...Object.keys(ENCODERS)])[0],
    profiles: choose("profile", parsed.positionals.length ? parsed.positionals : profiles.filter((name) => name !== "border"), profiles),
    servers: choose("server", servers, Object.keys(SERVERS)),
    sides: choose("side", values.side.split(","), ["student", "teacher", "both"]),
    vias: choose("transport", vias, ["plain", "webrtc", "mp4", "hls"]),
    edges: choose("edge", values.edge.split(","), ["warm", "cold"]),
    starts: values.starts === null ? null : number("starts", 1, 100),
    link: { blocksUdp: values["block-udp"], ...(values.rtt !== null && { rtt: number("rtt", 2, 2_000) }) },
    seconds: number("seconds", 2, 600), minHeard: number("min-heard", 0, 100), json: values.json,
  };
}

async function createCertificate(undo) {
  const directory = await mkdtemp(join(tmpdir(), "longspan-last-mile-"));
  undo.push(() => rm(directory, { recursive: true, force: true }));
  const [cert, key] = [join(directory, "cert.pem"), join(directory, "key.pem")];
  execFileSync("openssl", ["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "30",
    "-subj", "/CN=server", "-addext", `subjectAltName=IP:${SERVER}`, "-keyout", key, "-out", cert], { stdio: "pipe" });
  return { directory, cert, key };
}

const percent = (share) => `${(share * 100).toFixed(1)} %`;
const time = (ms) => (ms === null ? "–" : `${(ms / 1_000).toFixed(2)} s`);

async function main(undo) {
  const options = parseOptions();
  const [speech, files, running] = [synthesize(), await createCertificate(undo), {}];
  const video = options.source in ENCODERS ? encodeVideo(files.directory, options.source) : null;
  if (options.source === "obs") process.env.LONGSPAN_TRANSCODING_JOBS ??= "3";
  for (const name of options.servers) running[name] = await SERVERS[name].start(files, undo);
  await (options.starts ? printStarts : printTrials)(options, { running, speech, video });
}

async function printStarts({ profiles, vias, edges, starts, link, json }, { running, speech, video }) {
  const rows = profiles.flatMap((profile) => vias.flatMap((via) => edges.map((edge) => ({ profile, via, edge }))));
  if (!json) console.log(`| profile | transport | edge | played over | audio p50 | audio p95 | video p50 | video p95 |\n${"|---".repeat(8)}|`);
  for (const [i, names] of rows.entries()) {
    const profile = { ...PROFILES[names.profile], ...link };
    const result = await measureStarts({ ...names, server: running.longspan, profile, speech, video, room: `class-${i}`, count: starts });
    const transports = [...new Set(result.starts.map(({ transport }) => transport))].join(", ");
    const cells = [...Object.values(names), transports, ...[result.audio, result.video].flatMap(({ p50, p95 }) => [time(p50), time(p95)])];
    console.log(json ? JSON.stringify({ ...names, ...result }) : `| ${cells.join(" | ")} |`);
  }
}

async function printTrials({ profiles, servers, sides, vias, seconds, minHeard, link, json }, { running, speech, video }) {
  const trials = profiles.flatMap((profile) => sides.flatMap((side) => vias.flatMap((via) => servers.map((server) => ({ profile, side, via, server })))));
  if (!json) console.log(`| profile | side | transport | server | speech heard | longest gap | frozen | delay | first audio | heights |\n${"|---".repeat(10)}|`);
  for (const [i, names] of trials.filter(({ server, via }) => server === "longspan" || hasPeers(via)).entries()) {
    const profile = { ...PROFILES[names.profile], ...link, peer: names.server === "direct" ? "teacher" : "server" };
    const result = await trial({ ...names, server: running[names.server], profile, speech, video, room: `class-${i}`, seconds });
    const cells = [...Object.values(names), percent(result.heard), time(result.longestGap), percent(result.frozen), time(result.delay), time(result.firstAudio),
      result.heights.map(([ms, height]) => `${height} from ${Math.round(ms / 1_000)} s`).join(", ")];
    console.log(json ? JSON.stringify({ ...names, ...result }) : `| ${cells.join(" | ")} |`);
    if (names.server !== "longspan" || result.heard * 100 >= minHeard) continue;
    console.error(`error: ${names.profile}: ${percent(result.heard)} of the speech was heard, less than ${minHeard} %`);
    process.exitCode = 1;
  }
}

const undo = [];
try {
  await main(undo);
} catch (error) {
  console.error(`error: ${error.message}`);
  process.exitCode = 2;
} finally {
  for (const step of undo.reverse()) await step();
}
