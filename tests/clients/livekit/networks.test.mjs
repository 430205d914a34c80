// livekit-client across faults, in Firefox, and on a network that passes only TLS.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { within } from "../../../web/client/test/backbone.mjs";
import { BROWSER_HOST } from "../../../web/client/test/browser-host.mjs";
import { FirefoxPage } from "../../../web/client/test/firefox.mjs";
import { World, json, listen } from "./world.mjs";

/** Joins with a camera. Returns a function that waits until it and the Python client `ben` see each other. */
async function meet(world, page, url, room, options, connectOptions = {}) {
  const small = { videoCaptureDefaults: { resolution: { width: 320, height: 180 } } };
  await page.eval(`join(${json(url)}, ${json(world.token(room, "web"))}, ${json({ ...small, ...options })}, ${json(connectOptions)})`);
  await page.eval("room.localParticipant.setCameraEnabled(true).then(() => true)");
  return () => Promise.all([page.plays("ben/video"), world.plays("ben", "web/video")]);
}

test("a browser resumes, and moves when its edge is drained", async (t) => {
  const world = await World.start(t, ["hk", "sg"]);
  await t.test("with one connection and with two", async (t) => {
    await world.join(t, "ben", world.url("hk"), world.token("math", "ben"));
    await world.python("ben.publish()");
    const [page, balancer, edge] = [await world.page(t), await world.balancer(t, ["sg"]), world.backbone.edge("sg").id];
    for (const singlePeerConnection of [true, false]) {
      const play = await meet(world, page, balancer.url, "math", { singlePeerConnection });
      const sid = () => page.eval("room.localParticipant.sid");
      const reconnects = (count) => within("it has reconnected", () => page.eval(`reconnects === ${count}`));
      await play();
      const first = await sid();
      balancer.cut();
      await reconnects(1);
      await play();
      assert.equal(await sid(), first);
      world.longspan("node", "drain", edge, "--reason", "test", "--detach");
      await reconnects(2);
      await play();
      assert.notEqual(await sid(), first);
      await page.eval("room.disconnect()");
      world.longspan("node", "undrain", edge, "--reason", "test");
      await within("the edge admits users", async () => (await fetch(`${world.backbone.edge("sg").admin}/readyz`)).ok);
    }
  });
});

test("Firefox publishes and subscribes", async (t) => {
  assert.ok(BROWSER_HOST.serverAddress, "run this file with dev/browser-tests: Firefox does not connect to ICE candidates on loopback");
  process.env.LONGSPAN_WEBRTC_ADDRESSES = `127.0.0.1,${BROWSER_HOST.serverAddress}`;
  t.after(() => delete process.env.LONGSPAN_WEBRTC_ADDRESSES);
  const world = await World.start(t, ["hk"]);
  await t.test("with its default connection", async (t) => {
    await world.join(t, "ben", world.url("hk"), world.token("math", "ben"));
    await world.python('ben.publish("VP8")');
    const page = await world.page(t, "", FirefoxPage.open);
    const play = await meet(world, page, world.url("hk"), "math", {});
    await page.eval("room.localParticipant.setMicrophoneEnabled(true).then(() => true)");
    await Promise.all([play(), world.plays("ben", "web/audio")]);
  });
});

test("a browser reaches an edge through its TURN server", async (t) => {
  const directory = await mkdtemp(join(tmpdir(), "longspan-turn-"));
  t.after(() => rm(directory, { recursive: true, force: true }));
  const [cert, key, free] = [join(directory, "cert.pem"), join(directory, "key.pem"), createServer()];
  execFileSync("openssl", ["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=edge", "-addext", "subjectAltName=IP:127.0.0.1", "-out", cert, "-keyout", key], { stdio: "ignore" });
  const { host } = new URL(await listen(t, free));
  free.close();
  Object.assign(process.env, {
    LONGSPAN_HTTP_TLS_LISTEN: host, LONGSPAN_HTTP_PUBLIC_URL: `https://${host}`, LONGSPAN_PUBLIC_TLS_CERT: cert, LONGSPAN_PUBLIC_TLS_KEY: key,
    LONGSPAN_STEERING_CHECK_URL: "false",
  });
  const world = await World.start(t, ["hk"]);
  await t.test("with one connection and with two", async (t) => {
    await world.join(t, "ben", world.url("hk"), world.token("math", "ben"));
    await world.python("ben.publish()");
    const page = await world.page(t);
    for (const singlePeerConnection of [true, false]) {
      const play = await meet(world, page, `wss://${host}`, "math", { singlePeerConnection }, { rtcConfig: { iceTransportPolicy: "relay" } });
      await play();
      await page.eval("room.disconnect()");
    }
  });
});
