import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";

const { cpuPercent, knownNodes, linkState, pairs, sentMbps, worstOf } = await load("dashboard/health.ts");

const node = (id, state = "up", more = {}) => ({ id, state, region: id.split("-")[0], role: "relay", override: null, down_ms: null, attached: [], ...more });
const link = (from, to, more = {}) => ({
  from, to, net: "internet", up: true, state: "ok", neighbours: true, since_ms: 0, rtt_ms: 50, usual_rtt_ms: 50, loss: 0, jitter_ms: 1,
  rate_mbps: 1, capacity_mbps: 200, full: false, overrides: [], ...more,
});

const problem = (cause, severity, nodes, links = []) => ({ cause, severity, nodes, links: links.map(([from, to]) => ({ from, to, net: "internet" })) });

test("a link has the colour of its problem, and a cordon does not hide that it is down", () => {
  const nodes = knownNodes([node("a"), node("b")], []);
  const of = (more, ...problems) => pairs([link("a", "b", more)], nodes, problems).map(({ level, links }) => [linkState(links[0]), level])[0];
  assert.deepEqual(of({ state: "lossy", loss: 0.3 }), ["lossy", "ok"]);
  assert.deepEqual(of({ state: "lossy" }, problem("link_loss", "info", ["a", "b"], [["a", "b"]])), ["lossy", "asked"]);
  assert.deepEqual(of({ state: "lossy" }, problem("link_loss", "critical", ["a", "b"], [["b", "a"]])), ["lossy", "bad"]);
  assert.deepEqual(of({}, problem("link_loss", "critical", ["a", "b"], [["b", "a"]])), ["up", "ok"]);
  assert.deepEqual(of({ up: false, overrides: [{ kind: "cordon" }] }), ["down", "asked"]);
});

test("a reported state takes precedence over the loss", () => {
  const links = [
    link("a", "b", { state: "ok", loss: 0.03 }), link("a", "b", { net: "line", state: "policed", loss: 0.3 }),
    link("a", "b", { net: "mobile", state: "ok", transport: "tcp" }), link("b", "a", { net: "slow", state: "ok", overloaded: true }),
  ];
  assert.deepEqual(links.map(linkState), ["up", "policed", "tcp", "overloaded"]);
});

test("a node that was stopped after its drain is no fault, and one behind a partition is not dead", () => {
  const known = knownNodes([
    node("bj-1"), node("hk-1", "down", { down_ms: 5 }), node("sg-1", "down", { down_ms: 6, override: { kind: "drain" } }),
    node("us-1", "revoked", { down_ms: 7 }), node("de-1", "down", { down_ms: 8 }), node("de-101", "down", { down_ms: 8 }),
  ], [problem("partition", "critical", ["de-1"]), problem("node_down", "warning", ["hk-1"]), problem("node_down", "info", ["sg-1"])]);
  assert.deepEqual(known.map(({ state, level }) => `${state} ${level}`), ["up ok", "gone warn", "stopped asked", "revoked asked", "cutOff bad", "cutOff bad"]);
});

test("the links of a node that is down are not drawn", () => {
  const nodes = knownNodes([node("bj-1"), node("hk-1", "down"), node("sg-1")], []);
  const links = [
    link("bj-1", "hk-1", { up: false }), link("hk-1", "bj-1", { up: false }), link("hk-1", "sg-1", { up: false }),
    link("bj-1", "sg-1", { state: "lossy", loss: 0.05 }), link("sg-1", "bj-1"), link("sg-1", "old-1"), link("sg-1", "bj-1", { net: "leased", neighbours: false, up: false }),
  ];
  const found = pairs(links, nodes, [problem("link_loss", "warning", [], [["bj-1", "sg-1"]])]);
  assert.deepEqual(found.map(({ a, b, level, links }) => [a, b, level, links.length]), [["bj-1", "sg-1", "warn", 2]]);
  assert.equal(worstOf(found[0]).from, "bj-1");
});

test("CPU and bitrate are those of nodes and links that are up", () => {
  const of = (state, status) => cpuPercent(node("a", state, { status }));
  assert.deepEqual([of("up", { cpu_percent: 0 }), of("up", { cpu_percent: 40 })], [0, 40]);
  assert.deepEqual([of("up", { cpu_percent: null, load: null }), of("down", { cpu_percent: 9 })], [null, null]);
  assert.deepEqual([...sentMbps([link("a", "b"), link("a", "c"), link("a", "d", { up: false })])], [["a", 2]]);
});
