// `longspan room why` after a real browser lost its connection for some seconds. `dev/soak why` runs it.

import assert from "node:assert/strict";
import { connect, createServer } from "node:net";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Backbone, within } from "../backbone.mjs";
import { openMediaPage, plays } from "../media-page.mjs";

/** A TCP proxy that passes nothing on while `isCut`. */
async function lastMile(t, edge) {
  const sockets = new Set();
  const it = { isCut: false };
  const server = createServer((near) => {
    const far = connect(new URL(edge).port, "127.0.0.1");
    for (const [from, to] of [[near, far], [far, near]]) {
      sockets.add(from);
      from.on("data", async (data) => {
        from.pause();
        await within("the connection is back", () => !it.isCut);
        to.write(data);
        from.resume();
      });
      from.on("close", () => to.destroy()).on("error", () => {});
    }
  });
  await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
  t.after(() => { server.close(); sockets.forEach((socket) => socket.destroy()); });
  return Object.assign(it, { url: `http://127.0.0.1:${server.address().port}` });
}

test("a freeze that only the player sees is attributed to the viewer's connection", async (t) => {
  const backbone = await Backbone.start(["hk", "sg"]);
  t.after(() => backbone.stop());
  const token = (...args) => JSON.stringify(backbone.longspan("key", "token", "--room", "room", ...args).trim());
  const why = (...args) => backbone.longspan("room", "why", "room", ...args);
  const connection = await lastMile(t, backbone.edge("sg").http);
  const page = await openMediaPage(t, [connection.url]);
  await page.eval(`publish({ urls: [${JSON.stringify(backbone.edge("hk").http)}], token: ${token("--identity", "lee", "--publish")} }), 1`);
  await page.eval(`watch({ transports: ["mp4"], token: ${token("--identity", "anna")} }), 1`);
  await plays(page);

  connection.isCut = true;
  await sleep(9_000);
  connection.isCut = false;
  await plays(page);
  const diagnosis = await within("the player's report is recorded", async () => {
    await sleep(1_000);
    const found = JSON.parse(why("--member", "anna", "-o", "json"));
    return found.evidence.some(({ text }) => text.startsWith("player of anna")) && found;
  });
  t.diagnostic(why("--member", "anna"));
  assert.deepEqual([diagnosis.cause, diagnosis.culprit], ["viewer", "anna"]);
});
