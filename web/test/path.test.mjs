import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";

const { History, FADE_MS, drawnHops, reasonOf } = await load("classroom/path.ts");

/** "bj bj sh hk": an edge and its relay in the first region, then a relay in each. */
const path = (text) => text.split(" ").map((region, i, all) => ({ region, node: `${region}-${i === 0 && region === all[1] ? "edge" : "relay"}-1` }));

test("the first path, the same path and an empty one are no changes", () => {
  const history = new History();
  assert.equal(history.update(0, path("bj bj sh hk")), null);
  assert.equal(history.update(1, path("bj bj sh hk")), null);
  assert.equal(history.update(2, []), null);
  assert.equal(history.update(3, path("bj bj sh hk")), null);
});

test("a change describes former and new links, and former ones fade", () => {
  const history = new History();
  history.update(0, path("bj bj sh hk sg"));
  const change = history.update(1_000, path("bj bj sh tokyo sg"));
  assert.equal(change.text, "Rerouted from sh → hk → sg to sh → tokyo → sg");
  assert.deepEqual(history.fading(1_000 + FADE_MS - 1), [{ hop: "sh>hk", since: 1_000 }, { hop: "hk>sg", since: 1_000 }]);
  assert.deepEqual(history.fading(1_000 + FADE_MS), []);
  assert.equal(history.update(2_000, path("bj bj sg")).text, "Rerouted from bj → sh → tokyo → sg to bj → sg");
  assert.equal(history.update(3_000, path("bj bj sh sg")).text, "Rerouted from bj → sg to bj → sh → sg");
});

test("links of several changes fade separately, and not if they are used again", () => {
  const history = new History();
  history.update(0, path("bj bj sh hk sg"));
  history.update(1_000, path("bj bj hk sg"));
  history.update(2_000, path("bj bj sg"));
  assert.deepEqual(history.fading(2_000).map(({ hop }) => hop), ["bj>sh", "sh>hk", "bj>hk", "hk>sg"]);
  assert.deepEqual(history.fading(1_000 + FADE_MS), [{ hop: "bj>hk", since: 2_000 }, { hop: "hk>sg", since: 2_000 }]);
  history.update(1_000 + FADE_MS, path("bj bj hk sg"));
  assert.deepEqual(history.fading(1_000 + FADE_MS).map(({ hop }) => hop), ["bj>sg"]);
});

test("another node in the same region is named", () => {
  const history = new History();
  history.update(0, [{ node: "hk-relay-1", region: "hk" }, { node: "sg-relay-1", region: "sg" }]);
  const change = history.update(1, [{ node: "hk-relay-2", region: "hk" }, { node: "sg-relay-1", region: "sg" }]);
  assert.equal(change.text, "Rerouted via hk-relay-2");
});

test("a change gets the reason of a switch at that time with a common link, in either direction", () => {
  const history = new History();
  history.update(0, path("bj bj sh hk sg"));
  const change = history.update(5_000, path("bj bj sh sg"));
  const at = (at_ms, from, to, before, after, reason) => ({ at_ms, from: `${from}-relay-1`, to: `${to}-relay-1`, before: before.map((n) => `${n}-relay-1`), after: after.map((n) => `${n}-relay-1`), reason });
  const other = at(5_000, "us", "de", ["de"], ["uk", "de"], "unrelated");
  const towards = at(6_000, "sh", "sg", ["hk", "sg"], ["sg"], "hk-sg is down");
  const back = at(6_100, "sg", "sh", ["hk", "sh"], ["sh"], "sg-hk is down");
  assert.equal(reasonOf(change, [other]), null);
  assert.equal(reasonOf(change, [other, towards]), "hk-sg is down");
  assert.equal(reasonOf(change, [back]), "sg-hk is down");
  assert.equal(reasonOf(change, [at(60_000, "sh", "sg", ["hk", "sg"], ["sg"], "late")]), null);
});

test("the map connects the regions whose locations are known", () => {
  const located = new Set(["bj", "sh", "sg"]);
  assert.deepEqual(drawnHops(path("bj bj sh hk sg"), located), ["bj>sh", "sh>sg"]);
  assert.deepEqual(drawnHops(path("sh hk sh"), located), []);
});
