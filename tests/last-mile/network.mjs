// The last miles: links between the lab's host `server`, on which this runs, and the hosts `teacher` and `student`.

import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { dirname, join } from "node:path";

export const SERVER = "10.77.0.1";
const ADDRESSES = { teacher: "10.77.0.2", student: "10.77.0.3" };

/** `rtt` in ms, `loss` in percent and `kbps` apply to each direction. Rates in a list take turns. */
export const PROFILES = {
  clean: {},
  "rtt-300": { rtt: 300 },
  "loss-15": { rtt: 120, loss: 15 },
  "loss-30": { rtt: 120, loss: 30 },
  "rate-150": { kbps: [150] },
  "rate-500": { kbps: [500] },
  swing: { kbps: [3_000, 300] },
  widen: { kbps: [500], widensTo: 10_000 },
  "address-change": { changesAddress: true },
  "tls-only": { isTlsOnly: true },
  border: { border: { rtt: 200, loss: 15, burst: 4 } },
};
const DEFAULT_RTT_MS = 40;
/** How long each rate of a swinging link lasts. */
const SWING_MS = 4_000;
/** A link cannot have the rate 0. */
const MIN_KBPS = 50;

/** The profile of a CSV file with a header and rows of `time_ms,kbit_per_s`. */
export function readTrace(file) {
  const rows = readFileSync(file, "utf8").trim().split(/\s*[\r\n]/).slice(1).map((line) => line.split(",").map(Number.parseFloat));
  const wrong = rows.findIndex(([ms, kbps], i) => !(ms >= (rows[i - 1]?.[0] ?? 0) && kbps >= 0));
  if (wrong >= 0 || rows.length === 0) throw new Error(`${file}: row ${Math.max(wrong, 0) + 1} is not time_ms,kbit_per_s in ascending time`);
  return { rtt: 60, trace: rows };
}

// Without the variable, other `lab` commands address the nodes of `longspan up`.
const { LONGSPAN_BIN, LONGSPAN_LAB_SOCKET } = process.env;
delete process.env.LONGSPAN_LAB_SOCKET;
const lab = (program) => ["env", `LONGSPAN_LAB_SOCKET=${LONGSPAN_LAB_SOCKET}`, program, "lab"];

/** The command that runs another one on a host. */
export const on = (host) => [...lab(join(dirname(LONGSPAN_BIN), "longspan-bench")), "exec", host, "--"];
const run = ([program, ...args], input) => execFileSync(program, args, { input, stdio: "pipe" });
const ip = (host, commands) => run([...on(host), "ip", "-batch", "-"], `${commands.join("\n")}\n`);
const nft = (host, rules) => run([...on(host), "nft", "-f", "-"], `${rules}\n`);
const chain = (hook, priority, rules) => `table ip last_mile { chain ${hook} { type filter hook ${hook} priority ${priority}; ${rules}; }; }`;

/** The options of `lab link degrade` for a link's delay and packet loss. */
export const linkOptions = ({ rtt = DEFAULT_RTT_MS, loss, burst = 1 }) => ["--delay", `${rtt / 2}ms`, ...(loss ? ["--loss", `${loss}%`, "--burst", String(burst)] : [])];

/** Puts a border between the two browsers, with the delay of both users' links to their edges. */
export const setDirectBorder = (border) => degrade("student", { ...border, rtt: border.rtt + 2 * DEFAULT_RTT_MS, peer: "teacher" });

function degrade(host, { peer = "server", ...link }, kbps, ...more) {
  run([...lab(LONGSPAN_BIN), "link", "degrade", peer, host, ...more, ...linkOptions(link), ...(kbps ? ["--rate", String(kbps / 1_000)] : [])]);
}

/** Browsers gather ICE candidates only on the interface of the default route. */
const setAddress = (host, address) => ip(host, ["address flush dev wan0", `address add ${address}/24 dev wan0`, "route replace default dev wan0"]);

/** Puts `hosts` behind a profile, and the other one behind a clean link. Returns a function that stops its timer. */
export function applyProfile(profile, hosts, tlsPort) {
  nft("server", "flush ruleset");
  // Debian's default, whatever this kernel has.
  ip("server", ["route replace 10.77.0.0/24 dev wan0 congctl cubic"]);
  for (const [host, address] of Object.entries(ADDRESSES)) {
    const own = hosts.includes(host) ? profile : PROFILES.clean;
    setAddress(host, address);
    const firewall = own.isTlsOnly ? `tcp dport ${tlsPort} accept; drop` : own.blocksUdp && "ip protocol udp drop";
    nft(host, `flush ruleset\n${firewall ? chain("output", 0, `oifname "lo" accept; ${firewall}`) : ""}`);
    degrade(host, own, own.kbps?.[0]);
  }
  const rates = profile.kbps ?? [];
  let turn = 0;
  const timer = rates.length > 1 && setInterval(() => {
    turn += 1;
    for (const host of hosts) degrade(host, profile, rates[turn % rates.length]);
  }, SWING_MS);
  return () => clearInterval(timer);
}

/** Lets the downlinks of `hosts` follow the profile's trace from the time `from` on. Returns a function that stops it. */
export function followTrace(profile, hosts, from) {
  const set = (kbps) => { for (const host of hosts) degrade(host, profile, Math.max(MIN_KBPS, kbps), "--one-way"); };
  const timers = profile.trace.map(([ms, kbps]) => setTimeout(set, from + ms - Date.now(), kbps));
  return () => timers.forEach(clearTimeout);
}

/** Gives a host the later rate of its profile. */
export const widen = (host, profile) => degrade(host, profile, profile.widensTo);

/** Replaces a host's address. The lab delivers only to the original one, so both ends translate the new one. */
export function changeAddress(host) {
  const before = ADDRESSES[host];
  const after = before.replace(/\d$/, "10$&");
  nft("server", chain("postrouting", 300, `ip daddr ${before} drop; ip daddr ${after} ip daddr set ${before}`));
  nft(host, chain("prerouting", -300, `ip daddr ${before} ip daddr set ${after}`));
  setAddress(host, after);
}
