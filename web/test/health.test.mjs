import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";

const { cpuPercent, knownNodes, linkLevel, linkState, pairs, sentMbps, worstOf } = await load("dashboard/health.ts");

const node = (id, state = "up", more = {}) => ({ id, state, region: id.split("-")[0], role: "relay", override: null, down_ms: null, attached: [], ...more });
const link = (from, to, more = {}) => ({
  from, to, net: "internet", up: true, state: "ok", neighbours: true, since_ms: 0, rtt_ms: 50, usual_rtt_ms: 50, loss: 0, jitter_ms: 1,
  rate_mbps: 1, capacity_mbps: 200, full: false, overrides: [], ...more,
});

test("a link is judged by its state and loss, and by its round trip beside the usual one", () => {
  const of = (more) => [linkState(link("a", "b", more)), linkLevel(link("a", "b", more))];
  assert.deepEqual(of({}), ["up", "ok"]);
  assert.deepEqual(of({ state: "lossy", loss: 0.02 }), ["lossy", "warn"]);
  assert.deepEqual(of({ state: "lossy", loss: 0.1 }), ["lossy", "bad"]);
  assert.deepEqual(of({ rtt_ms: 65 }), ["up", "ok"]);
  assert.deepEqual(of({ rtt_ms: 66 }), ["slow", "warn"]);
  // Some ms more on a short link are nothing.
  assert.deepEqual(of({ rtt_ms: 11, usual_rtt_ms: 1 }), ["up", "ok"]);
  // So is what the jitter explains; too much of that is a fault of its own.
  assert.deepEqual(of({ rtt_ms: 100, jitter_ms: 50 }), ["up", "ok"]);
  assert.deepEqual(of({ rtt_ms: 100, jitter_ms: 100 }), ["unsteady", "warn"]);
  assert.deepEqual(of({ rtt_ms: null, usual_rtt_ms: null, up: false }), ["down", "bad"]);
  assert.deepEqual(of({ up: false, overrides: [{ kind: "cordon" }] }), ["cordoned", "asked"]);
  assert.deepEqual(of({ overrides: [{ kind: "cost_added" }] }), ["up", "asked"]);
});

test("a reported state takes precedence over the loss", () => {
  const links = [
    link("a", "b", { state: "ok", loss: 0.03 }), link("a", "b", { net: "line", state: "policed", loss: 0.3 }),
    link("a", "b", { net: "mobile", state: "ok", transport: "tcp" }), link("b", "a", { net: "slow", state: "ok", overloaded: true }),
  ];
  assert.deepEqual(links.map(linkState), ["up", "policed", "tcp", "overloaded"]);
});

test("a node that was stopped after its drain is no fault; one that is gone is", () => {
  const known = knownNodes([
    node("bj-1"), node("hk-1", "down", { down_ms: 5 }), node("sg-1", "down", { down_ms: 6, override: { kind: "drain" } }),
    node("us-1", "revoked", { down_ms: 7 }),
  ]);
  assert.deepEqual(known.map(({ id, state, level }) => [id, state, level]), [["bj-1", "up", "ok"], ["hk-1", "gone", "bad"], ["sg-1", "stopped", "asked"], ["us-1", "revoked", "asked"]]);
});

test("only the refusal of the last table counts", () => {
  const of = (more) => knownNodes([node("bj-1", "up", { table_sent: "1.2.9", ...more })], [])[0].level;
  assert.deepEqual([of({ table_refused: null }), of({ table_refused: ["1.2.8", "x"] }), of({ table_refused: ["1.2.9", "x"] })], ["ok", "ok", "warn"]);
});

test("the links of a node that is down are not drawn", () => {
  const nodes = knownNodes([node("bj-1"), node("hk-1", "down"), node("sg-1")]);
  const links = [
    link("bj-1", "hk-1", { up: false }), link("hk-1", "bj-1", { up: false }), link("hk-1", "sg-1", { up: false }),
    link("bj-1", "sg-1", { state: "lossy", loss: 0.05 }), link("sg-1", "bj-1"), link("sg-1", "old-1"), link("sg-1", "bj-1", { net: "leased", neighbours: false, up: false }),
  ];
  const found = pairs(links, nodes);
  assert.deepEqual(found.map(({ a, b, level, links }) => [a, b, level, links.length]), [["bj-1", "sg-1", "warn", 2]]);
  assert.equal(worstOf(found[0]).from, "bj-1");
});

test("CPU and bitrate are those of nodes and links that are up", () => {
  const of = (state, status) => cpuPercent(node("a", state, { status }));
  assert.deepEqual([of("up", { cpu_percent: 0 }), of("up", { cpu_percent: 40 })], [0, 40]);
  assert.deepEqual([of("up", { cpu_percent: null, load: null }), of("down", { cpu_percent: 9 })], [null, null]);
  assert.deepEqual([...sentMbps([link("a", "b"), link("a", "c"), link("a", "d", { up: false })])], [["a", 2]]);
});
