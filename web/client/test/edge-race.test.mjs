// The choice of edges from one URL, with the responses given by the test.

import assert from "node:assert/strict";
import { test } from "node:test";
import { findEdges } from "../dist/edge-race.js";

const [A, B, C] = ["https://a.test", "https://b.test", "https://c.test"];
const listOf = (...edges) => Response.json(edges.map((http) => ({ http })));
const silent = (signal) => new Promise((_, reject) => signal.addEventListener("abort", () => reject(signal.reason)));
const down = () => Promise.reject(new Error("refused"));
const up = () => new Promise((resolve) => setImmediate(() => resolve(Response.json({}))));

function find(list, pings = {}, options = {}) {
  const fetch = async (url, { signal }) => (
    url === "https://any.test/go/edges/math?token=t" ? list : pings[url.replace("/go/ping", "")](signal));
  return findEdges({ url: "wss://any.test/", room: "math", token: async () => "t", fetch, ...options });
}

test("the first edge to respond wins, and one that fails comes last", async () => {
  assert.deepEqual(await find(listOf(A, B, C), { [A]: down, [B]: silent, [C]: up }), [C, B, A]);
});

test("without any response the order of the list stays", async () => {
  assert.deepEqual(await find(listOf(A, B), { [A]: silent, [B]: down }, { timeoutMs: 1 }), [A, B]);
});

test("an edge that names no others is used itself", async () => {
  assert.deepEqual(await find(listOf()), ["https://any.test"]);
});

test("a refusal is reported with its code", async () => {
  await assert.rejects(find(Response.json({ error: "banned", message: "no" }, { status: 403 })), { code: "banned" });
  await assert.rejects(find(null, {}, { fetch: down }), { code: "no_answer" });
});

test("a local edge wins against a faster one, and comes last if it does not respond", async () => {
  const list = () => Response.json([{ http: A, local: true }, { http: B }, { http: C }]);
  const slow = () => up().then(up).then(up);
  assert.deepEqual(await find(list(), { [A]: slow, [B]: up, [C]: up }), [A, B, C]);
  assert.deepEqual(await find(list(), { [A]: silent, [B]: up, [C]: silent }), [B, C, A]);
  const alone = Response.json([{ http: A, local: true }]);
  assert.deepEqual(await find(alone, { [A]: down, "https://any.test": up }), ["https://any.test", A]);
});
