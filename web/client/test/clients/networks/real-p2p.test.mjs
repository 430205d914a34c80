// Classroom pages that share segments, at a real edge. LONGSPAN_TEST_PEERS=6 is the full size (`dev/soak p2p`).

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { readFile } from "node:fs/promises";
import { test } from "node:test";
import { ASSERTS_PUNCTUALITY, Backbone, within } from "../../backbone.mjs";
import { Page } from "../../chromium.mjs";
import { tokenOf } from "../../tokens.mjs";

const PEERS = Number(process.env.LONGSPAN_TEST_PEERS ?? 3);
/** One viewer has to load each segment, so three can get 67 % from peers at most, and six 83 %. */
const [LEAST_SHARE, MEASURED_SEGMENTS] = PEERS >= 6 ? [0.6, 45] : [0.25, 12];
const SEGMENT_S = PEERS >= 6 ? 2 : 1;
const PROBE = await readFile(new URL("../../p2p-probe.js", import.meta.url), "utf8");
const METERED = "Object.defineProperty(navigator.connection, 'saveData', { value: true });";

test("pages in a swarm share segments, and play on when peers lie or cannot be reached", async (t) => {
  const backbone = await Backbone.start(["hk"]);
  const undo = [() => backbone.stop()];
  t.after(async () => { for (const it of undo.reverse()) await it(); });
  const { http, rtmp } = backbone.edge("hk");
  backbone.longspan("room", "create", "math", "--mode", "broadcast", "--p2p");
  const encoder = spawn("ffmpeg", [
    "-re", "-f", "lavfi", "-i", "testsrc2=size=160x90:rate=5", "-c:v", "libx264", "-preset", "ultrafast", "-tune", "zerolatency",
    "-pix_fmt", "yuv420p", "-g", String(5 * SEGMENT_S), "-f", "flv", `${rtmp}/live/math/teacher`,
  ], { stdio: "ignore" });
  undo.push(() => encoder.kill("SIGKILL"));

  const browser = await Page.open("about:blank", "480,360");
  undo.push(() => browser.close());
  const requests = [];
  browser.onEvent = (method, params) => {
    if (method === "Network.requestWillBeSent" || method === "Network.webSocketCreated") requests.push(params.url ?? params.request.url);
  };
  const open = async (name, query = "", script = "") => {
    const page = await browser.window("about:blank", `{${PROBE}}${script}`, true);
    await page.call("Network.enable");
    await page.call("Page.navigate", { url: `${http}/classroom/math?token=${await tokenOf(backbone, "anna", name)}${query}` });
    return page;
  };
  const each = (pages, expression) => Promise.all(pages.map((page) => page.eval(expression)));
  const all = (what, pages, expression) => within(what, async () => (await each(pages, expression)).every(Boolean));
  const sum = (numbers) => numbers.reduce((a, b) => a + b);
  const CONNECTED = "window.probe?.channels.filter((it) => it.readyState === 'open').length";

  const alone = await open("metered", "&via=hls", METERED);
  await all("the metered page plays", [alone], "window.probe?.segments > 1");
  assert.deepEqual(requests.filter((url) => url.includes("p2p")), [], "a metered page loads nothing for P2P");
  const swarm = [];
  for (let i = 0; i < PEERS; i++) swarm.push(await open(`student-${i}`));
  await all("all are connected", swarm, `${CONNECTED} >= ${Math.min(PEERS - 1, 5)}`);

  /** Lets the pages play, and returns the share of their bytes that came from peers. */
  const play = async (what, pages, segments) => {
    await each([alone, ...pages], "Object.assign(probe, { segments: 0, playedBytes: 0, httpBytes: 0, stalls: 0 }), 0");
    for (let i = 1; i <= segments; i++) await all(what, pages, `probe.segments >= ${i}`);
    const share = 1 - sum(await each(pages, "probe.httpBytes")) / sum(await each(pages, "probe.playedBytes"));
    const [without, ...stalls] = await each([alone, ...pages], "probe.stalls");
    const [delayWithout, ...delays] = await each([alone, ...pages], "document.getElementById('delay').textContent");
    t.diagnostic(`${what}: ${Math.round(100 * share)} % from peers; stalls ${stalls}, without P2P ${without}; delays ${delays.join(", ")}, without P2P ${delayWithout}`);
    if (ASSERTS_PUNCTUALITY) assert.ok(Math.max(...stalls) <= without, `${what}: stalls ${stalls}, without P2P ${without}`);
    return share;
  };
  // The stream is new, so they first fall back to their distance from it.
  await all("all play", swarm, "document.querySelector('video.front')?.currentTime > 0");
  await play("starting", swarm, PEERS >= 6 ? 30 : 3);
  for (let rounds = 0; (await each(swarm, "document.querySelector('video.front').playbackRate < 1")).some(Boolean); rounds++) {
    assert.ok(rounds < 20, "they have not fallen back after 200 segments");
    await play("falling back", swarm, 10);
  }
  const share = await play("sharing", swarm, MEASURED_SEGMENTS);
  assert.ok(ASSERTS_PUNCTUALITY ? share >= LEAST_SHARE : share > 0, `${share} of the bytes came from peers`);

  // The others ask the liar for the segments that it is elected to load.
  const [liar, ...honest] = swarm;
  await liar.eval("probe.lies = true; 0");
  await all("the liar is dropped", [liar], "probe.victims.length >= 2 && probe.victims.every((it) => it.readyState === 'closed')");
  await play("after a liar", honest, 4);
  assert.equal(sum(await each(honest, "probe.wrongSegments")), 0);

  // As on Wi-Fi that begins to isolate its clients: the connections stay, and nothing arrives.
  await each(swarm, "probe.isCutOff = true");
  await play("cut off", honest, 7);

  const [removed] = honest;
  assert.ok(await removed.eval(CONNECTED) > 0);
  await removed.eval("RTCPeerConnection.prototype.close = RTCDataChannel.prototype.close = () => {}; 0");
  backbone.longspan("participant", "remove", "math", "student-1");
  await all("peers disconnect from a removed viewer who would stay", [removed], `${CONNECTED} === 0`);

  if (PEERS >= 6) {
    const isolated = await open("isolated", "", "probe.isIsolated = true;");
    await all("an isolated page plays", [isolated], "document.querySelector('video.front')?.currentTime > 0");
    await play("isolated from the start", [isolated], 20);
    assert.equal(await isolated.eval("probe.channels.length"), 0);
  }

  assert.deepEqual((await each(swarm, "probe.iceServers")).flat(), []);
  const hosts = requests.filter((url) => !/^(blob|data):/.test(url)).map((url) => new URL(url).host);
  assert.deepEqual([...new Set(hosts)], [new URL(http).host]);
});
