// What the results mean for a class. Pure.

import type { Key } from "./text";

export const DEVICES = ["camera", "microphone", "speaker"] as const;
export const NETWORK = ["websocket", "udp", "tcp", "turn", "streaming", "down", "up"] as const;
export type Check = typeof DEVICES[number] | typeof NETWORK[number];

/** A text, or for a bandwidth that was measured, kbit/s. */
export type Result = Key | number;
export type Results = Record<Check, Result>;
export type Finding = [Key, "good" | "limited" | "bad"];

/** The kbit/s that audio, small video and good video need. */
const AUDIO = 100;
const VIDEO = 300;
const GOOD_VIDEO = 1_500;

const isPending = (result: Result) => result === "untested" || result === "testing" || result === "speakNow";
const isBelow = (result: Result, kbps: number) => typeof result === "number" && result < kbps;

/** It claims nothing about what is still being tested, or what the edge has refused to test. */
export function verdict(results: Results): Finding[] {
  const hearing: Finding[] = results.speaker === "silent" ? [["hearNot", "bad"]] : [];
  if (NETWORK.some((check) => isPending(results[check]) || results[check] === "refused")) return hearing;
  const hasWebRtc = [results.udp, results.tcp, results.turn].includes("works");
  const chat: Finding = results.websocket === "works" ? ["chat", "good"] : ["chatNot", "bad"];
  return [...watching(results, hasWebRtc), ...hearing, ...speaking(results, hasWebRtc), chat];
}

function watching({ down }: Results, hasWebRtc: boolean): Finding[] {
  if (isBelow(down, AUDIO) || (down === "blocked" && !hasWebRtc)) return [["watchNot", "bad"]];
  if (isBelow(down, VIDEO)) return [["watchAudio", "limited"]];
  const delay: Finding = hasWebRtc ? ["watchLive", "good"] : ["watchDelayed", "limited"];
  return isBelow(down, GOOD_VIDEO) ? [delay, ["watchReduced", "limited"]] : [delay];
}

function speaking({ udp, up, microphone, camera }: Results, hasWebRtc: boolean): Finding[] {
  if (!hasWebRtc) return [[udp === "unsupported" ? "speakUnsupported" : "speakBlocked", "bad"]];
  if (isBelow(up, AUDIO)) return [["speakSlow", "bad"]];
  const findings: Finding[] = [];
  if (!isPending(microphone)) findings.push(microphone === "works" ? ["speak", "good"] : ["speakNoDevice", "bad"]);
  if (isBelow(up, VIDEO)) findings.push(["showSlow", "limited"]);
  else if (!isPending(camera)) findings.push(camera === "works" ? ["show", "good"] : ["showNoDevice", "limited"]);
  return findings;
}
