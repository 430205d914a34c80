import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";

const { arrows, describe, effect, joined, levelOf, takeBack } = await load("dashboard/words.ts");
const { fill, t } = await load("dashboard/text.ts");
const { preferred } = await load("shared/texts.ts");

test("both languages have the same keys and placeholders on both pages", async () => {
  const places = (text) => (text.match(/\{\w+\}/g) ?? []).sort();
  for (const page of ["classroom", "dashboard"]) {
    const { english } = await load(`${page}/english.ts`);
    const { chinese } = await load(`${page}/chinese.ts`);
    assert.deepEqual(Object.keys(chinese), Object.keys(english));
    for (const key of Object.keys(english)) assert.deepEqual(places(chinese[key]), places(english[key]), `${page}: ${key}`);
  }
});

test("what is filled in is not searched for places", () => {
  assert.equal(t("between", "{1}", "b"), "{1} – b");
  assert.equal(fill("event.node_left", {}), "– disconnected");
  assert.deepEqual([["fr-FR", "zh-TW"], ["fr"], ["en-US", "zh"]].map(preferred), ["zh", "en", "en"]);
});

test("a path names the nets other than internet", () => {
  assert.equal(arrows(["a", "b", "c"], { a: "line" }), "a → b (line) → c");
});

test("every override has a request that takes it back", () => {
  const path = (target, kind) => takeBack(target, kind)?.path.join("/");
  assert.equal(path("node hk-relay-1", "drain"), "nodes/hk-relay-1/undrain");
  assert.equal(path("node hk-relay-1", "cordon"), "nodes/hk-relay-1/uncordon");
  assert.equal(path("region hk", "drain"), "nodes/region:hk/undrain");
  assert.equal(path("link from region:hk to b", "cordon"), "links/region:hk/b/uncordon");
  assert.equal(path("link from a to b", "cordon"), "links/a/b/uncordon");
  assert.deepEqual(takeBack("cost of link from a to b over leased", "cost_added"), { path: ["links", "a", "b", "cost"], body: { net: "leased" } });
  assert.equal(path("price of link from a to b", "price"), "links/a/b/price");
  assert.deepEqual(takeBack("path from a to b", "pin"), { path: ["routes", "unpin"], body: { from: "a", to: "b" } });
  assert.equal(takeBack("something new", "new"), null);
});

test("events are sentences, and those of a newer controller are shown with their fields", () => {
  const set = { t: "override_set", target: "node a", what: { kind: "cost_added", added_us: 500_000 }, owner: "ann", reason: "rain" };
  assert.equal(describe(set), "Cost + 500 ms: node a, by ann: rain");
  assert.equal(describe({ t: "route_switched", from: "sg", to: "bj", after: ["hk", "bj"], reason: "faster" }), "New path bj → hk → sg: faster");
  assert.equal(describe({ t: "route_switched", from: "sg", to: "bj", after: [], reason: "" }), "No path from bj to sg");
  assert.equal(describe({ t: "sun_set", at_ms: 5, where: { x: 1 } }), 'sun set where: {"x":1}');
  assert.equal(effect({ kind: "new" }), "new");
});

test("paths that change together for one reason are one line", () => {
  const moved = (at_ms, reason) => ({ t: "route_switched", at_ms, reason, from: "a", to: "b", after: ["b"] });
  const lines = joined([moved(9_000, "x"), moved(8_500, "x"), moved(8_400, "y"), { t: "node_left", at_ms: 8_400, node: "a" }, moved(1_000, "x")]);
  assert.deepEqual(lines.map(({ t, count }) => [t, count]), [["routes_switched", 2], ["route_switched", undefined], ["node_left", undefined], ["route_switched", undefined]]);
  assert.equal(describe(lines[0]), "2 paths changed: x");
  const [faster] = joined([moved(9_000, "5.1 ms faster"), moved(8_000, "7 ms faster")]);
  assert.equal(describe(faster), "2 paths changed: … ms faster");
});

test("a lost path is a fault, also among others", () => {
  const moved = (after) => ({ t: "route_switched", at_ms: 0, reason: "x", from: "a", to: "b", after });
  assert.deepEqual(joined([moved([]), moved(["b"]), moved([]), moved([])]).map(levelOf), ["bad", "ok", "bad"]);
});
