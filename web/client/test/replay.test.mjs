// The parts of `replay` that need no browser.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { test } from "node:test";
import { Files } from "../dist/replay/files.js";
import { continues, playable, positionAt, streamsAt } from "../dist/replay/manifest.js";
import { MessageCursor, parsePage } from "../dist/replay/messages.js";
import { parsePlaylist } from "../dist/replay/playlist.js";

const streamOf = (...spans) => ({
  stream: "a", duration_ms: spans.at(-1)[2] + spans.at(-1)[1] - spans.at(-1)[0], spans: spans.map(([start_ms, end_ms, position_ms]) => ({ start_ms, end_ms, position_ms })),
});

test("a time has a position within spans and across the seams of a drifting clock", () => {
  const stream = streamOf([900, 2_000, 0], [2_060, 3_000, 1_100], [2_940, 4_000, 2_040], [9_000, 10_000, 3_100]);
  const times = [899, 900, 2_030, 2_060, 2_950, 3_999, 4_000, 9_500, 10_000];
  assert.deepEqual(times.map((time) => positionAt(stream, time)), [null, 0, 1_130, 1_100, 2_050, 3_099, null, 3_600, null]);
});

test("a stream is listed across short pauses and its gaps, but not across long pauses", () => {
  const streams = [streamOf([1_000, 2_000, 0], [7_000, 8_000, 1_000], [13_001, 14_000, 2_000])];
  const manifest = { ended_ms: 60_000, streams, gaps: [{ stream: "a", start_ms: 20_000, end_ms: 40_000 }, { stream: null, start_ms: 0, end_ms: 60_000 }] };
  assert.deepEqual([999, 1_000, 5_000, 10_000, 14_000, 30_000].map((time) => streamsAt(manifest, time).length), [0, 1, 1, 0, 0, 1]);
});

test("positions stay valid while a stream grows, but not when a segment is omitted", () => {
  const before = streamOf([0, 6_000, 0]);
  assert.ok(continues(before, streamOf([0, 8_000, 0], [20_000, 22_000, 8_000])));
  assert.ok(!continues(before, streamOf([0, 2_000, 0], [4_000, 12_000, 2_000])));
  assert.ok(!continues(before, streamOf([2_000, 12_000, 0])));
});

test("a player gets the conversion only if it needs it, and learns which video it lacks", () => {
  const choice = (codecs, problem, plays) => Object.values(playable({ playlist: "own", parts: [{ codecs }], compatible: { playlist: "converted", problem } }, plays));
  assert.deepEqual(choice("avc1.42,opus", null, () => true), ["own", ""]);
  assert.deepEqual(choice("avc1.42,opus", null, (type) => !type.includes("opus")), ["converted", ""]);
  assert.deepEqual(choice("vp08.00,opus", "no ffmpeg", () => true), ["converted", "vp08.00"]);
  assert.deepEqual(playable({ playlist: "own", parts: [{ codecs: "avc1.42,opus" }] }, () => false), { playlist: "own", lacks: "" });
});

test("a CDN that does not forward a recording is left for the edge", async (t) => {
  const paths = [];
  const server = createServer(({ url }, answer) => {
    paths.push(url);
    const cdn = !url.includes("cdn=0");
    if (url.startsWith("/recordings/")) return answer.end(JSON.stringify({ recordings: [{ id: "r", url: cdn ? "/far/" : "/near/", cdn }] }));
    answer.writeHead(url.startsWith("/far/") ? 404 : 200).end("text");
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  const files = new Files({ urls: [`http://127.0.0.1:${server.address().port}`], room: "math" });
  for (const path of ["a", "b"]) await files.get(path, new AbortController().signal);
  assert.deepEqual(paths, ["/recordings/math", "/far/a", "/recordings/math?id=r&cdn=0", "/near/a", "/near/b"]);
});

test("a playlist's segments have their start and their init segment", () => {
  const text = '#EXTM3U\r\n#EXT-X-MAP:URI="a.mp4"\r\n#EXTINF:2.5,\r\n1.m4s\r\n#EXT-X-DISCONTINUITY\n#EXT-X-MAP:URI="b.mp4"\n#EXTINF:1,\n2.m4s\n';
  const segments = [{ uri: "1.m4s", init: "a.mp4", start: 0 }, { uri: "2.m4s", init: "b.mp4", start: 2.5 }];
  assert.deepEqual(parsePlaylist(text), { segments, duration: 3.5, isComplete: false });
  assert.ok(parsePlaylist(`${text}#EXT-X-ENDLIST\n`).isComplete);
});

const state = (at, keys, history = []) => ({ t: "state", at, state: Object.fromEntries(keys.map((key) => [key, { revision: 1, body: 1 }])), history });
const ev = (at, kind, key, body = 1) => ({ t: "ev", seq: at, from: "anna", at, class: kind, topic: "x", key, body });
const names = (events) => [...events].map((it) => (it.type === "ev" ? it.at : `${it.isSeek ? "seek" : "state"} ${it.history.map(({ at }) => at)}`));

test("damaged and unknown lines are ignored", () => {
  const good = ev(1, "log", "k");
  assert.deepEqual(parsePage(["null", '{"t":"new","at":1}', '{"t":"state","at":1}', JSON.stringify(good), '{"t":"ev","at'].join("\n")), [good]);
});

test("a seek gives the state and history before it, and the last seconds as events", () => {
  const lines = [state(0, ["a"], [{ at: -5 }]), ev(1_000, "log"), ev(2_000, "state", "a", null), ev(3_000, "ephemeral"), ev(8_000, "ephemeral"), ev(9_000, "state", "b"), ev(11_000, "log")];
  const cursor = new MessageCursor();
  assert.deepEqual(names(cursor.advance(0, lines, 10_000)), ["seek -5,1000", 8_000, 9_000]);
  assert.deepEqual([...cursor.state], [["b", { revision: 9_000, from: "anna", at: 9_000, topic: "x", body: 1 }]]);
  cursor.seek();
  assert.deepEqual(names(cursor.advance(0, lines, 0)), ["seek -5"]);
  assert.deepEqual([...cursor.state.keys()], ["a"]);
});

test("each message is delivered once while a page grows and the next one starts", () => {
  const lines = [state(0, []), ev(10, "log"), ev(20, "log"), ev(30, "log"), ev(59_999, "log")];
  const cursor = new MessageCursor();
  assert.deepEqual(names(cursor.advance(0, lines.slice(0, 3), 10)), ["seek ", 10]);
  assert.deepEqual(names(cursor.advance(0, lines, 30)), [20, 30]);
  assert.deepEqual(names(cursor.advance(0, lines, 30)), []);
  assert.deepEqual(names(cursor.advance(1, [state(60_000, ["c"]), ev(60_001, "log"), ev(60_100, "log")], 60_010)), [59_999, "state ", 60_001]);
  assert.deepEqual([...cursor.state.keys()], ["c"]);
});
