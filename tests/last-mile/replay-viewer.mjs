// Requests from an edge what web/client/src/replay does for its first frame and for a seek, and prints the times in ms as JSON.

import assert from "node:assert/strict";
import { once } from "node:events";
import { Agent, get } from "node:http";
import { buffer } from "node:stream/consumers";
import { parsePlaylist } from "../../web/client/src/replay/playlist.ts";

const SEEK_S = 64;

const [edge, token] = process.argv.slice(2);
const agent = new Agent({ keepAlive: true });
const times = {};

async function timed(name, action) {
  const start = performance.now();
  const result = await action();
  times[name] = Math.round(performance.now() - start);
  return result;
}

async function read(path) {
  const [response] = await once(get(`${edge}/${path}`, { agent }), "response");
  const body = await buffer(response);
  assert.equal(response.statusCode, 200, `${path}: ${body.subarray(0, 200)}`);
  return body;
}

// Her page has opened its connections already.
await Promise.all([1, 2, 3].map(() => read("go/ping")));
const { link, segments } = await timed("firstFrame", async () => {
  const link = JSON.parse(await timed("link", () => read(`recordings/math?token=${token}`))).recordings[0].url;
  await timed("manifest", () => read(`${link}manifest.json`));
  const page = timed("page", () => read(`${link}messages/0.jsonl`));
  const { segments } = parsePlaylist(String(await read(`${link}streams/teacher/index.m3u8`)));
  const media = timed("segment", () => Promise.all([segments[0].init, segments[0].uri].map((uri) => read(`${link}streams/teacher/${uri}`))));
  times.segmentBytes = (await Promise.all([media, page]))[0][1].length;
  return { link, segments };
});
const { uri } = segments.findLast(({ start }) => start <= SEEK_S);
await timed("seek", () => Promise.all([read(`${link}messages/1.jsonl`), read(`${link}streams/teacher/${uri}`)]));
console.log(JSON.stringify(times));
