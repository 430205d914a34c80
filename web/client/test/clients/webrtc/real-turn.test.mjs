// Chromium at a real edge with TLS: media through its TURN server and through coturn, and the check before class.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { createSocket } from "node:dgram";
import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { Backbone, within } from "../../backbone.mjs";
import { openMediaPage, plays } from "../../media-page.mjs";
import { freePort } from "../../ports.mjs";

const COTURN = process.env.LONGSPAN_TEST_COTURN ?? execFileSync(fileURLToPath(new URL("../../../../../dev/coturn", import.meta.url)), { encoding: "utf8" }).trim();
const SECRET = "shared with coturn";

/** It listens on loopback, and relays only to it. */
async function startCoturn(t, directory) {
  const port = await freePort(createSocket("udp4").bind(0, "127.0.0.1"));
  const coturn = spawn(COTURN, [
    "-n", "--listening-ip=127.0.0.1", `--listening-port=${port}`, "--relay-ip=127.0.0.1", "--relay-threads=1",
    "--no-tcp", "--no-tls", "--no-dtls", "--no-cli", "--no-rfc5780", "--allow-loopback-peers", "--denied-peer-ip=0.0.0.0-255.255.255.255", "--allowed-peer-ip=127.0.0.1",
    "--realm=test", "--use-auth-secret", `--static-auth-secret=${SECRET}`, "--log-file=stdout", `--pidfile=${directory}/pid`, `--db=${directory}/db`,
  ], { stdio: "ignore" });
  t.after(() => coturn.kill("SIGKILL"));
  return `turn:127.0.0.1:${port}?transport=udp`;
}

/** From now on the page's connections can go only through the server whose URL begins with `window.only`. */
const BLOCK = `(() => {
  const limit = (configuration) => ({ ...configuration, iceTransportPolicy: "relay", iceServers: configuration.iceServers.filter(({ urls }) => urls.startsWith(only)) });
  window.RTCPeerConnection = class extends RTCPeerConnection {
    constructor(configuration) { super(limit(configuration)); }
    setConfiguration(configuration) { super.setConfiguration(limit(configuration)); }
  };
})()`;

test("an edge with TURN", async (t) => {
  const directory = await mkdtemp(join(tmpdir(), "longspan-turn-"));
  t.after(() => rm(directory, { recursive: true, force: true, maxRetries: 5 }));
  const [cert, key] = [join(directory, "cert.pem"), join(directory, "key.pem")];
  execFileSync("openssl", ["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=edge", "-addext", "subjectAltName=IP:127.0.0.1", "-out", cert, "-keyout", key], { stdio: "ignore" });
  const https = `127.0.0.1:${await freePort()}`;
  const coturn = await startCoturn(t, directory);
  Object.assign(process.env, {
    LONGSPAN_HTTP_TLS_LISTEN: https, LONGSPAN_HTTP_PUBLIC_URL: `https://${https}`, LONGSPAN_PUBLIC_TLS_CERT: cert, LONGSPAN_PUBLIC_TLS_KEY: key,
    LONGSPAN_STEERING_CHECK_URL: "false", LONGSPAN_WEBRTC_ICE_SERVERS: coturn, LONGSPAN_WEBRTC_ICE_SECRET: SECRET,
  });
  const backbone = await Backbone.start(["hk"]);
  t.after(() => backbone.stop());
  const page = await openMediaPage(t, [`https://${https}`]);
  await page.eval(BLOCK);

  for (const [name, url] of [["its own server", `turns:${https}`], ["coturn", coturn]]) {
    await t.test(`media flows in both directions through ${name}`, async () => {
      await page.eval(`window.only = ${JSON.stringify(url)}; publish({ stream: only.split(":")[0] }); watch({ stream: only.split(":")[0] }); 1`);
      await plays(page);
      await page.eval("publisher.close(); viewer.close(); 1");
      await within("the player is gone", () => page.eval("pictures() === 0"));
    });
  }

  await t.test("the check before class tries everything on a phone", async () => {
    const classroom = await page.window(`https://${https}/classroom/math`);
    const link = await within("the classroom links to the check", () => classroom.eval("document.getElementById('check')?.href"));
    const check = await page.window(link, await readFile(new URL("../../devices.js", import.meta.url), "utf8"));
    await check.call("Emulation.setDeviceMetricsOverride", { width: 360, height: 640, deviceScaleFactor: 1, mobile: true });
    await within("the page lists the edge's ports", () => check.eval("document.getElementById('report')?.textContent.includes('UDP')"));
    await check.call("Runtime.evaluate", { expression: "for (const id of ['start', 'tone', 'heard']) document.getElementById(id).click()", userGesture: true });
    const text = (id) => check.eval(`document.getElementById("${id}").innerText`);
    await within("all tests have ended", async () => !/…/.test(await text("devices") + await text("network")));
    assert.equal(await check.eval("document.querySelectorAll('#devices .good, #network .good').length"), 10, await text("devices") + await text("network"));
    assert.match(await text("verdict"), /in real time.*You can speak\..*You can use your camera.*hand work/s);
    for (const rule of [`TCP ${https}: required`, "UDP 127.0.0.1:", coturn]) assert.ok((await text("report")).includes(rule), rule);
    await check.eval("Object.assign(document.getElementById('language'), { value: 'zh' }).dispatchEvent(new Event('change'))");
    assert.match(await text("verdict"), /你可以发言/);
    assert.equal(await check.eval("document.documentElement.scrollWidth"), 360);
  });
});
