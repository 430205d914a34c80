import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";

const { Failover, ATTEMPT_MS, RETURN_MS, PENALTY_MS, PROBE_MS, RETRY_MS, SILENCE_MS, STAGGER_MS, STALE_MS } =
  await load("../client/src/media/failover.ts");

/** Edges in various states and a player's failover among them, in virtual time. */
class Fixture {
  constructor(...edges) {
    this.now = 1_000;
    this.core = new Failover();
    this.edges = Object.fromEntries(edges.map((edge) => [edge, "up"]));
    this.connected = new Set();
    this.log = [];
    this.probes = true;
    this.core.setEdges(this.now, edges[0], edges.slice(1));
  }

  /** `state`: up (delivers), dead (refuses), mute (accepts connections but sends nothing), stale (sends nothing newer). */
  set(edge, state) {
    this.edges[edge] = state;
    if (state === "dead" && this.connected.delete(edge)) this.core.lost(this.now, edge, "connection lost");
    this.drain();
  }

  run(ms) {
    for (const end = this.now + ms; this.now < end; this.now += 10) {
      for (const edge of this.connected) {
        if (this.edges[edge] === "up" || this.edges[edge] === "stale") this.core.received(this.now, edge, this.edges[edge] === "up");
      }
      this.drain();
      assert.ok(this.core.due() > this.now, "the next poll is in the future");
    }
    return this;
  }

  drain() {
    for (let action; (action = this.core.poll(this.now)) !== null;) {
      const { edge } = action;
      if (action.do === "probe") {
        this.core.probed(this.now, edge, this.edges[edge] === "up" && this.probes);
        continue;
      }
      this.log.push(`${this.now - 1_000} ${action.do} ${edge}${action.why ? `: ${action.why}` : ""}`);
      if (action.do === "use") this.connected = new Set([edge]);
      else if (action.do === "drop") this.connected.delete(edge);
      else if (this.edges[edge] === "dead") this.core.lost(this.now, edge, "refused");
      else this.connected.add(edge);
    }
  }

  takeLog() {
    return this.log.splice(0);
  }
}

test("only the preferred edge is connected while it delivers", () => {
  const test = new Fixture("sg", "hk", "us");
  assert.deepEqual(test.run(5_000).takeLog(), ["0 connect sg", "10 use sg"]);
});

test("another edge is tried after SILENCE_MS without media, and not before", () => {
  const test = new Fixture("sg", "hk").run(1_000);
  test.takeLog();
  test.edges.sg = "mute";
  test.run(SILENCE_MS - 10);
  test.edges.sg = "up";
  test.run(500);
  assert.deepEqual(test.takeLog(), []);
  test.edges.sg = "mute";
  test.run(SILENCE_MS + 20);
  const log = test.takeLog().map((line) => line.replace(/^\d+ /, ""));
  assert.deepEqual(log, ["connect hk", `use hk: no data for ${SILENCE_MS} ms`]);
});

test("a lost connection is replaced at once", () => {
  const test = new Fixture("sg", "hk").run(1_000);
  test.takeLog();
  test.set("sg", "dead");
  assert.deepEqual(test.run(20).takeLog(), ["1000 connect hk", "1000 use hk: connection lost"]);
});

test("the next edge is tried in parallel with one that does not deliver", () => {
  const test = new Fixture("sg", "hk", "us").run(1_000);
  test.takeLog();
  test.edges.sg = test.edges.hk = "mute";
  test.run(2_000);
  const connect = 1_000 + SILENCE_MS - 10;
  assert.deepEqual(test.takeLog(), [
    `${connect} connect hk`,
    `${connect + STAGGER_MS} connect us`,
    `${connect + STAGGER_MS + 10} use us: no data for ${SILENCE_MS + STAGGER_MS} ms`,
  ]);
});

test("an edge that recovers before another one delivers stays in use", () => {
  const test = new Fixture("sg", "hk").run(1_000);
  test.edges.hk = "mute";
  test.edges.sg = "mute";
  test.run(SILENCE_MS + 50);
  test.takeLog();
  test.edges.sg = "up";
  test.run(100);
  assert.deepEqual(test.takeLog().map((line) => line.replace(/^\d+ /, "")), ["drop hk"]);
  assert.equal(test.core.edge, "sg");
});

test("while no edge has newer media, the player stays and no edge is penalised", () => {
  const test = new Fixture("sg", "hk", "us").run(1_000);
  test.takeLog();
  // The publisher is lost: edges replay what they have.
  test.edges.sg = "mute";
  test.edges.hk = test.edges.us = "stale";
  test.run(20_000);
  assert.ok(!test.takeLog().some((line) => line.includes("use")));
  for (const edge of ["sg", "hk", "us"]) test.edges[edge] = "up";
  test.run(STALE_MS);
  assert.notEqual(test.core.edge, null);
  const uses = test.takeLog().filter((line) => line.includes("use"));
  assert.equal(uses.length, 1, "one connection is used, once");
});

test("dead edges are tried again, no more often than RETRY_MS", () => {
  const test = new Fixture("sg", "hk").run(1_000);
  test.set("hk", "dead");
  test.set("sg", "dead");
  test.takeLog();
  test.run(10_000);
  const tries = test.takeLog().length;
  assert.ok(tries > 10 && tries <= 2 * 10_000 / RETRY_MS, `${tries} attempts`);
  test.set("sg", "up");
  test.run(RETRY_MS + 50);
  assert.equal(test.core.edge, "sg");
  assert.deepEqual([...test.connected], ["sg"]);
});

test("the only edge is connected again when it is silent", () => {
  const test = new Fixture("sg").run(1_000);
  test.edges.sg = "mute";
  test.takeLog();
  test.run(STALE_MS + 100);
  assert.deepEqual(test.takeLog().map((line) => line.replace(/^\d+ /, "")), ["drop sg", "connect sg"]);
  test.edges.sg = "up";
  test.run(100);
  assert.match(test.takeLog()[0], /use sg/);
});

test("the player returns to a healthy preferred edge, later after each failure", () => {
  const test = new Fixture("sg", "hk").run(1_000);
  const away = () => {
    test.takeLog();
    test.set("sg", "dead");
    test.run(50);
    assert.equal(test.core.edge, "hk");
    test.set("sg", "up");
    const left = test.now;
    while (test.core.edge !== "sg" && test.now - left < 600_000) test.run(10);
    return test.now - left;
  };
  const waits = [away(), away(), away(), away()];
  assert.ok(waits[0] >= RETURN_MS && waits[0] <= RETURN_MS + 2 * PROBE_MS, `${waits}`);
  assert.ok(waits[3] >= 8 * PENALTY_MS, `${waits}`);
  assert.match(test.takeLog().at(-1), /use sg: recovered/);
  // After a long time without failures the penalty is forgotten.
  test.run(61_000);
  assert.ok(away() <= RETURN_MS + 2 * PROBE_MS);
});

test("the player does not return to an edge that is only healthy at times", () => {
  const test = new Fixture("sg", "hk").run(1_000);
  test.set("sg", "dead");
  test.run(50);
  test.set("sg", "up");
  test.takeLog();
  for (let i = 0; i < 20; i++) {
    test.probes = true;
    test.run(RETURN_MS - PROBE_MS);
    test.probes = false;
    test.run(PROBE_MS);
  }
  assert.deepEqual(test.takeLog(), []);
});

test("after a choice the old edge is used until the new one delivers", () => {
  const test = new Fixture("sg", "hk").run(1_000);
  test.edges.hk = "mute";
  test.takeLog();
  test.core.setEdges(test.now, "hk", ["sg"]);
  test.run(1_000);
  assert.equal(test.core.edge, "sg");
  test.edges.hk = "up";
  test.run(50);
  assert.equal(test.core.edge, "hk");
  assert.deepEqual(test.takeLog().map((line) => line.replace(/^\d+ /, "")), ["connect hk", "use hk: selected"]);
});

test("a chosen edge that does not deliver is given up, and used once it is healthy", () => {
  const test = new Fixture("sg", "hk").run(1_000);
  test.edges.hk = "mute";
  test.core.setEdges(test.now, "hk", ["sg"]);
  test.run(ATTEMPT_MS + 100);
  assert.deepEqual([...test.connected], ["sg"]);
  test.edges.hk = "up";
  test.run(RETURN_MS + 2 * PROBE_MS);
  assert.equal(test.core.edge, "hk");
});

test("after a reset nothing is connected until edges are set", () => {
  const test = new Fixture("sg", "hk").run(1_000);
  test.core.reset();
  assert.equal(test.core.poll(test.now), null);
  assert.equal(test.core.due(), Infinity);
  test.connected.clear();
  test.core.setEdges(test.now, "hk", ["sg"]);
  test.run(50);
  assert.equal(test.core.edge, "hk");
});

test("slack delays the attempt at another edge", () => {
  const failover = new Failover();
  failover.slackMs = 1_500;
  failover.setEdges(0, "a", ["b"]);
  failover.received(0, "a", true);
  assert.equal(failover.poll(0).do, "use");
  assert.equal(failover.poll(SILENCE_MS + 1_499), null);
  assert.deepEqual(failover.poll(SILENCE_MS + 1_500), { do: "connect", edge: "b" });
});
