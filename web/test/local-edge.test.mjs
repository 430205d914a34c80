import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";

const { LocalEdge } = await load("classroom/local-edge.ts");

function network(listed, responding) {
  return async (url) => {
    if (url === "list") return Response.json(listed);
    if (responding.some((edge) => url.startsWith(edge))) return Response.json({});
    throw new TypeError("failed to fetch");
  };
}

const school = { id: "school", http: "https://school", local: true };
const edges = [school, { id: "public", http: "https://public" }];

test("a local edge is used only if it responds", async () => {
  for (const [responding, found] of [[["https://school", "https://public"], school], [["https://public"], null]]) {
    const local = new LocalEdge(network(edges, responding));
    await local.update("list", 0);
    assert.deepEqual(local.found, found);
  }
});

test("it is given up when it stops, and found again", async () => {
  const responding = ["https://school"];
  const local = new LocalEdge(network(edges, responding));
  const becomes = async (now, id) => {
    await local.update("list", now);
    while (local.found?.id !== id) await new Promise(setImmediate);
  };
  await becomes(0, "school");
  responding.pop();
  await becomes(60_000, undefined);
  responding.push("https://school");
  await becomes(120_000, "school");
});
