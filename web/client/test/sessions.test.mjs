// Which WebRTC session is used and when another one is opened, in virtual time.

import assert from "node:assert/strict";
import { test } from "node:test";
import { CONNECT_MS, NETWORK_MS, REACH_MS, RECOVER_MS, RESTART_MS, SETTLE_MS, STAGGER_MS, Sessions } from "../dist/media/sessions.js";
import { FULL_PAUSE_MS } from "../dist/refusals.js";
import { Rtt } from "../dist/rtt.js";

const [A, B, C] = ["https://a", "https://b", "https://c"];
const DENIED = { status: 403, code: "forbidden", message: "no" };

/** Edges in various states, and the sessions at them. */
class Fixture {
  now = 0;
  /** up; silent: connects, sends nothing; deaf: answers, never connects; gone: refuses; frozen: never answers. `denies`: what it answers instead. */
  edges = { [A]: "up", [B]: "up", [C]: "up" };
  denies = {};
  /** Whether ICE restarts succeed. */
  restarts = true;
  /** The round trip to each edge, beyond that of a near one. */
  distance = { [A]: 0, [B]: 0, [C]: 0 };
  rtt = new Rtt();
  sessions = new Map();
  used = null;
  phases = [];
  log = [];
  #events = [];

  constructor(options = {}) {
    this.core = new Sessions({ worksWhen: "flowing", canRenewToken: false, ...options }, () => 0, this.rtt);
  }

  tell(input) {
    this.core.handle(this.now, input);
    for (let output = this.core.poll(); output !== null; output = this.core.poll()) this.#perform(output);
    return this;
  }

  #later(ms, input) { this.#events.push({ at: this.now + ms, input }); }

  #perform(output) {
    const { session } = output;
    if (output.do === "open") {
      this.log.push(output.edge);
      this.sessions.set(session, output.edge);
      const state = this.edges[output.edge];
      const denies = this.denies[output.edge];
      if (denies) this.#later(20, { on: "ended", session, failure: denies });
      else if (state === "gone") this.#later(20, { on: "ended", session, failure: { status: 0, code: "no_answer", message: "" } });
      else if (state !== "frozen") {
        const distance = this.distance[output.edge];
        this.#later(20 + 2 * distance, { on: "answered", session });
        if (state === "deaf") return;
        this.#later(50 + 3 * distance, { on: "reached", session });
        this.#later(100 + 5 * distance, { on: "connected", session });
        if (state === "up") this.#later(150 + 5 * distance, { on: "flowing", session });
      }
    }
    if (output.do === "restart") {
      this.log.push("restart");
      if (this.restarts !== null) this.#later(50, { on: "restarted", session, done: this.restarts });
      if (this.restarts && this.edges[this.sessions.get(session)] === "up") this.#later(100, { on: "flowing", session });
    }
    if (output.do === "use") this.used = session;
    if (output.do === "close") this.sessions.delete(session);
    if (output.do === "tell") this.phases.push(output.error ? `${output.phase} ${output.error.code}` : output.phase);
  }

  run(ms) {
    const end = this.now + ms;
    for (;;) {
      const next = this.#events.filter(({ input }) => this.sessions.has(input.session)).sort((a, b) => a.at - b.at)[0];
      const due = this.core.due();
      const at = Math.min(next?.at ?? Infinity, due);
      assert.ok(at > this.now || next?.at === at, `a timer at ${due} does nothing at ${this.now}`);
      if (at > end) break;
      this.now = at;
      if (next?.at === at) this.#events.splice(this.#events.indexOf(next), 1);
      this.tell(next?.at === at ? next.input : { on: "timer" });
    }
    this.now = end;
    return this;
  }

  get edge() { return this.sessions.get(this.used); }
}
const start = (options, change = () => {}) => {
  const it = new Fixture(options);
  change(it);
  return it.tell({ on: "edges", urls: [A, B, C] }).run(1_000);
};

test("the first edge is used, and one session is enough", () => {
  const it = start();
  assert.deepEqual([it.edge, it.log, it.phases, it.sessions.size], [A, [A], ["open"], 1]);
});

test("a killed edge: its restart is refused at once, and the next edge takes over", () => {
  const it = start();
  it.edges[A] = "gone";
  it.restarts = false;
  it.tell({ on: "silent", session: it.used }).run(300);
  assert.deepEqual([it.edge, it.log, it.sessions.size], [B, [A, "restart", B], 1]);
  assert.deepEqual(it.phases, ["open", "reconnecting", "open"]);
});

test("a frozen edge is replaced when its restart is not answered", () => {
  const it = start();
  it.edges[A] = "silent";
  it.restarts = null;
  it.tell({ on: "silent", session: it.used }).run(RESTART_MS.flowing - 1);
  assert.deepEqual(it.log, [A, "restart"]);
  it.run(200);
  assert.equal(it.edge, B);
});

test("another network: the session goes on with new ICE credentials", () => {
  const it = start();
  const { used } = it;
  it.tell({ on: "network" }).run(RECOVER_MS);
  assert.deepEqual([it.used, it.log, it.phases.at(-1)], [used, [A, "restart"], "open"]);
  // A slow one.
  it.restarts = null;
  it.log = [];
  it.tell({ on: "network" }).run(NETWORK_MS - 100);
  it.tell({ on: "restarted", session: used, done: true }).run(RECOVER_MS - 100);
  it.tell({ on: "flowing", session: used });
  assert.deepEqual([it.used, it.log, it.phases.at(-1)], [used, ["restart"], "open"]);
});

test("a publisher who pauses moves nobody", () => {
  const it = start();
  const { used } = it;
  for (const edge of [A, B, C]) it.edges[edge] = "silent";
  it.tell({ on: "silent", session: used }).run(RECOVER_MS + SETTLE_MS + 1_000);
  const opened = it.log.length;
  it.run(600_000);
  assert.deepEqual([it.used, it.log.length, it.sessions.size, it.phases.at(-1)], [used, opened, 1, "open"]);
});

test("an edge that is drained is left only when another one works", () => {
  const it = start();
  const before = it.used;
  it.tell({ on: "leaving", session: before });
  assert.equal(it.used, before);
  it.run(120);
  assert.deepEqual([it.used, it.sessions.size], [before, 2], "connected, but without a picture yet");
  it.run(100);
  assert.deepEqual([it.edge, it.sessions.size, it.phases], [B, 1, ["open", "open"]]);
});

test("a new first edge is moved to; if it fails the session stays", () => {
  const it = start();
  it.tell({ on: "edges", urls: [C, A, B] }).run(1_000);
  assert.equal(it.edge, C);
  const { used } = it;
  it.edges[A] = it.edges[B] = "gone";
  it.tell({ on: "edges", urls: [B, C, A] }).run(60_000);
  assert.deepEqual([it.used, it.sessions.size, it.phases], [used, 1, ["open", "open"]]);
});

test("an edge that does not connect is joined by the next one after a while, and given up", () => {
  const it = start({}, (it) => { it.edges[A] = "deaf"; });
  assert.deepEqual(it.log, [A]);
  it.run(STAGGER_MS);
  assert.deepEqual([it.edge, it.log, it.sessions.size], [B, [A, B], 1]);
});

test("where no media gets through it says so, and goes on trying with growing pauses", () => {
  const it = start({}, (it) => { for (const edge of [A, B, C]) it.edges[edge] = "deaf"; });
  it.run(CONNECT_MS * 3);
  assert.ok(it.phases.includes("connecting blocked"), it.phases.join());
  const before = it.log.length;
  it.run(600_000);
  assert.ok(it.log.length - before < 150, `${it.log.length - before} attempts in ten minutes`);
  for (const edge of [A, B, C]) it.edges[edge] = "up";
  it.run(20_000);
  assert.equal(it.phases.at(-1), "open");
});

test("what no edge can take ends it with the reason; a refused token too, unless another one may come", () => {
  for (const [status, code] of [[403, "forbidden"], [406, "b_frames"], [409, "taken"]]) {
    const it = start({}, (it) => { it.denies[A] = { status, code, message: "" }; });
    assert.deepEqual([it.phases, it.sessions.size], [[`closed ${code}`], 0]);
  }
  const it = start({ canRenewToken: true }, (it) => { it.denies[A] = DENIED; });
  assert.equal(it.edge, B);
});

test("a full edge gives way to the next one, and is asked again when it wants to be", () => {
  const full = { status: 503, code: "full", message: "", retryMs: 2_000 };
  const it = start({}, (it) => { for (const edge of [A, B, C]) it.denies[edge] = full; });
  assert.deepEqual(it.log, [A, B, C]);
  it.denies = {};
  it.run(2_000);
  assert.deepEqual([it.edge, it.log], [A, [A, B, C, A]]);
});

test("sessions that end at once are not opened without a pause", () => {
  const it = start();
  for (let i = 0; i < 400; i++) {
    if (it.sessions.has(it.used)) it.tell({ on: "ended", session: it.used, failure: { status: 0, code: "ended", message: "" } });
    it.run(250);
  }
  assert.ok(it.log.length < 50, `${it.log.length} sessions in 100 s`);
  it.run(20_000);
  assert.equal(it.phases.at(-1), "open");
});

test("a publisher works as soon as it is connected", () => {
  const it = start({ worksWhen: "connected" });
  it.edges[A] = "gone";
  it.edges[B] = "silent";
  it.restarts = false;
  it.tell({ on: "silent", session: it.used }).run(200);
  assert.equal(it.edge, B);
});

test("after close nothing happens", () => {
  const it = start();
  it.tell({ on: "close" }).run(60_000);
  assert.deepEqual([it.sessions.size, it.phases.at(-1), it.core.due()], [0, "closed", Infinity]);
});

test("a renewed session replaces the old one at the same edge, without a gap", () => {
  const it = start({ worksWhen: "connected" });
  const before = it.used;
  assert.equal(it.tell({ on: "renew" }).sessions.size, 2);
  it.run(10_000);
  assert.deepEqual([it.log, it.sessions.size, it.sessions.has(before), it.phases], [[A, A], 1, false, ["open", "open"]]);
});

test("a moderator's decision is final, even with a new token", () => {
  for (const code of ["room_ended", "removed", "banned", "muted", "stream_stopped"]) {
    const it = start({ canRenewToken: true }, ({ denies }) => { denies[A] = { status: 403, code, message: "no" }; }).run(60_000);
    assert.deepEqual([it.log, it.phases], [[A], [`closed ${code}`]]);
  }
});

test("a full room is reported at once, and tried again slowly", () => {
  const it = start({}, ({ denies }) => { denies[A] = { status: 429, code: "room_full", message: "full" }; }).run(FULL_PAUSE_MS - 1_000);
  assert.deepEqual([it.log, it.phases], [[A], ["connecting room_full"]]);
  assert.equal(it.run(1_000).phases.at(-1), "open");
});

test("a session that is early opens at the start, also with a token that cannot be renewed", () => {
  const denial = { status: 403, code: "not_started", message: "the room starts at 2027-03-01T00:00:00Z, in 5 s" };
  const it = start({}, ({ denies }) => { denies[A] = denial; }).run(4_000);
  assert.deepEqual([it.log, it.phases], [[A], ["connecting not_started"]]);
  assert.equal(it.run(4_000).phases.at(-1), "open");
});

test("a distant publisher whose round trip is known opens one session", () => {
  for (const ms of [200, 600, 1_500]) {
    const fixture = start({ worksWhen: "connected" }, ({ distance, rtt }) => {
      for (const edge of [A, B, C]) distance[edge] = ms;
      rtt.sample(ms);
    }).run(60_000);
    assert.deepEqual([fixture.log, fixture.phases], [[A], ["open"]]);
  }
});

test("a publisher ends up in the session that was answered last, which may have taken the stream", () => {
  const race = (worksWhen, distances) => start({ worksWhen }, ({ distance }) => Object.assign(distance, distances)).run(60_000);
  const far = { [A]: 600, [B]: 600, [C]: 600 };
  const publisher = race("connected", far);
  assert.deepEqual([publisher.log, publisher.edge, publisher.sessions.size], [[A, B], B, 1]);
  assert.equal(race("flowing", far).edge, A, "a viewer keeps the first one that works");
  const overtaken = race("connected", { [A]: 1_000 });
  assert.deepEqual([overtaken.log, overtaken.edge, overtaken.sessions.size], [[A, B], A, 1]);
});

test("a publisher stays where it is if a later attempt fails", () => {
  const fixture = start({ worksWhen: "connected" }, ({ distance, edges }) => { [distance[A], edges[B]] = [600, "deaf"]; }).run(60_000);
  assert.deepEqual([fixture.log, fixture.edge, fixture.sessions.size, fixture.phases], [[A, B], A, 1, ["open"]]);
});

test("the network is not called blocked without evidence", () => {
  const all = (state) => ({ edges }) => { for (const edge of [A, B, C]) edges[edge] = state; };
  const errors = ({ phases }) => [...new Set(phases.map((phase) => phase.split(" ")[1]).filter(Boolean))];
  assert.deepEqual(errors(start({}, all("frozen")).run(60_000)), ["no_answer"]);

  const lost = start();
  all("deaf")(lost);
  lost.tell({ on: "ended", session: lost.used, failure: { status: 0, code: "connection_lost", message: "" } }).run(60_000);
  assert.deepEqual(errors(lost), ["connection_lost"], "WebRTC has worked on this network");
  assert.ok(errors(lost.tell({ on: "network" }).run(60_000)).includes("blocked"), "but not on the next one");

  const suspended = start({}, all("deaf")).run(3 * STAGGER_MS);
  suspended.now += 3_600_000;
  assert.deepEqual(errors(suspended.tell({ on: "timer" })), ["connection_lost"]);
});

test("WebRTC seems blocked from soon after an answer until ICE reaches an edge", () => {
  for (const answerMs of [60, 300]) {
    const { core } = new Fixture().tell({ on: "edges", urls: [A] });
    const seemsBlocked = (now, on) => {
      core.handle(now, { on, session: 1 });
      return core.seemsBlocked;
    };
    const limit = 3 * answerMs + REACH_MS;
    assert.deepEqual([seemsBlocked(answerMs, "answered"), core.due()], [false, limit]);
    assert.deepEqual([seemsBlocked(limit - 1, "timer"), seemsBlocked(limit, "timer"), seemsBlocked(limit + 1, "reached")], [false, true, false]);
  }
});

test("WebRTC seems blocked in mid-play while edges answer and ICE reaches none", () => {
  for (const urls of [[A], [A, B, C]]) {
    const fixture = new Fixture().tell({ on: "edges", urls }).run(10_000);
    for (const edge of urls) fixture.edges[edge] = "deaf";
    fixture.tell({ on: "silent", session: fixture.used });
    assert.equal(fixture.run(2 * RECOVER_MS + REACH_MS).core.seemsBlocked, false);
    assert.equal(fixture.run(200).core.seemsBlocked, true);
    assert.equal(fixture.tell({ on: "flowing", session: fixture.used }).core.seemsBlocked, false);
  }
});

test("neither a link that fades nor a publisher who pauses seems blocked", () => {
  for (const [state, restarts] of [["frozen", null], ["gone", false], ["silent", true]]) {
    const fixture = Object.assign(start(), { restarts, edges: { [A]: state, [B]: state, [C]: state } });
    const neverBlocked = () => { for (let i = 0; i < 70; i++) assert.equal(fixture.run(100).core.seemsBlocked, false, state); };
    fixture.tell({ on: "silent", session: fixture.used });
    neverBlocked();
    // HTTP may return before the media does.
    for (const session of [...fixture.sessions.keys()]) if (session !== fixture.used) fixture.tell({ on: "answered", session });
    assert.equal(fixture.run(RECOVER_MS).core.seemsBlocked, false);
    fixture.tell({ on: "flowing", session: fixture.used });
    neverBlocked();
  }
});
