// The check before class, which an edge serves at /check/ROOM.

import { byId, h, update } from "../shared/dom";
import { chooseLanguage } from "../shared/texts";
import { checkDevices, playTone } from "./devices";
import { type Edge, findEdges, rules } from "./firewall";
import { Network } from "./network";
import { type Key, t, texts } from "./text";
import { type Check, DEVICES, NETWORK, type Result, type Results, verdict } from "./verdict";

const [, path = "", room = ""] = /^(.*)\/check\/([^/]+)$/.exec(location.pathname) ?? [];
const edge = location.origin + path;
const parameters = new URLSearchParams(location.search);
const token = parameters.get("token") ?? undefined;

/** Results that are neither a success nor a fault. */
const NEUTRAL: Result[] = ["untested", "testing", "speakNow", "notOffered"];

const all = (checks: readonly Check[], result: Result) => Object.fromEntries(checks.map((check) => [check, result]));
const results = all([...DEVICES, ...NETWORK], "untested") as Results;
const network = new Network(`${edge}/check/${room}`, token);
let edges: Edge[] = [{ url: edge }];

function report(changes: Partial<Results>): void {
  Object.assign(results, changes);
  show();
}

async function checkNetwork(): Promise<void> {
  network.refusal = null;
  const roundTrip = await network.roundTrip();
  if (roundTrip === "refused") return report(all(NETWORK, "untested"));
  await Promise.all([
    network.websocket().then((websocket) => report({ websocket })),
    ...(["udp", "tcp", "turn"] as const).map(async (transport) => report({ [transport]: await network.webrtc(transport).catch(() => "unsupported") })),
  ]);
  // One after the other, so that each has the link to itself. The download is last: its rest stays in the buffers.
  report({ up: await network.upload(typeof roundTrip === "number" ? roundTrip : 0) });
  report(await network.download());
}

function describe(result: Result): string {
  if (typeof result !== "number") return t(result);
  return result < 1_000 ? t("kbps", Math.round(result)) : t("mbps", Number((result / 1_000).toPrecision(2)));
}

function row(check: Check): HTMLElement {
  const result = results[check];
  const kind = NEUTRAL.includes(result) ? "" : result === "works" || typeof result === "number" ? "good" : "bad";
  return h("li", { id: check, class: kind }, t(check), h("span", {}, describe(result)));
}

function show(): void {
  const { refusal } = network;
  const findings = verdict(results).map(([key, kind]) => h("li", { class: kind }, t(key)));
  update(byId("verdict"), [refusal && h("li", {}, refusal.status === 401 ? t("needsToken") : t("incomplete", refusal.message)), ...findings]);
  update(byId("devices"), DEVICES.map(row));
  update(byId("network"), NETWORK.map(row));
  const tested = NETWORK.filter((check) => results[check] !== "untested").map((check) => `${t(check)}: ${describe(results[check])}`);
  const parts = [t("allow"), ...edges.map(rules), ...(tested.length ? [[t("results", new URL(edge).host), ...tested].join("\n")] : [])];
  update(byId("report"), [parts.join("\n\n")]);
}

const start = byId<HTMLButtonElement>("start");
start.onclick = async () => {
  start.disabled = true;
  report(all(["camera", "microphone", ...NETWORK], "testing"));
  await Promise.allSettled([checkDevices(byId("preview"), byId("level"), report), checkNetwork()]);
  start.disabled = false;
};
byId("tone").onclick = () => {
  playTone();
  byId("answers").hidden = false;
};
byId("heard").onclick = () => report({ speaker: "works" });
byId("unheard").onclick = () => report({ speaker: "silent" });
byId("copy").onclick = () => {
  // Without HTTPS there is no clipboard, and the user copies the selection.
  getSelection()?.selectAllChildren(byId("report"));
  void navigator.clipboard?.writeText(byId("report").textContent ?? "");
};
byId<HTMLAnchorElement>("classroom").href = `${edge}/classroom/${room}${location.search}`;

chooseLanguage(byId("language"), (language) => {
  texts.language = language;
  document.title = t("title");
  for (const element of document.querySelectorAll<HTMLElement>("[data-text]")) element.textContent = t(element.dataset.text as Key);
  show();
});
void findEdges(edge).then((found) => {
  edges = found;
  show();
});
