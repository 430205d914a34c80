import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { load } from "./module.mjs";

const { plainPlaylist } = await load("p2p/playlist.ts");
const { canShare, loadP2p } = await load("../client/src/media/p2p.ts");

test("the script names no tracker and no STUN server", () => {
  const script = readFileSync(new URL("../dist/p2p.js", import.meta.url), "utf8");
  assert.doesNotMatch(script, /stun[:.]|wss:\/\/|novage\.com|openwebtorrent|twilio/i);
});

test("a playlist for peers has whole segments, whose names do not depend on the token", () => {
  const playlist = (token) => [
    "#EXTM3U", "#EXT-X-PART-INF:PART-TARGET=0.334", `#EXT-X-MAP:URI="init-1.mp4?token=${token}"`,
    `#EXT-X-PART:DURATION=0.3,URI="1.7-4.0.m4s?token=${token}"`, "#EXTINF:2.000000,", `1.7-4.m4s?token=${token}`,
    `#EXT-X-PRELOAD-HINT:TYPE=PART,URI="1.7-5.0.m4s?token=${token}"`, "",
  ].join("\n");
  assert.equal(plainPlaylist(playlist("a.b.c")), '#EXTM3U\n#EXT-X-MAP:URI="init-1.mp4"\n#EXTINF:2.000000,\n1.7-4.m4s\n');
});

test("a playlist for peers offers no delta updates", () => {
  const control = "#EXT-X-SERVER-CONTROL:CAN-BLOCK-RELOAD=YES,CAN-SKIP-UNTIL=12.0,HOLD-BACK=6\n";
  assert.equal(plainPlaylist(control), "#EXT-X-SERVER-CONTROL:CAN-BLOCK-RELOAD=YES,HOLD-BACK=6\n");
});

test("a metered connection, a room without P2P and a script that fails all mean HTTP", async () => {
  const on = (connection) => Object.defineProperty(globalThis, "navigator", { value: { connection }, configurable: true });
  Object.assign(globalThis, { isSecureContext: true, RTCPeerConnection: class {} });
  for (const connection of [{ saveData: true }, { metered: true }, { type: "cellular" }]) {
    on(connection);
    assert.equal(canShare(), false);
    assert.equal(await loadP2p({ load: async () => () => {} }), null);
  }
  on({ type: "wifi" });
  for (const load of [undefined, () => null, () => Promise.reject(new Error("404")), () => new Promise(() => {})]) {
    assert.equal(await loadP2p({ load }), null);
  }
  const create = () => {};
  assert.equal(await loadP2p({ load: async () => create }), create);
});
