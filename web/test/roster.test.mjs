import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";

const { mediaOf, rosterOf } = await load("classroom/roster.ts");
const { OwnStatus } = await load("classroom/own-status.ts");
const stateOf = (bodies) => new Map(Object.entries(bodies).map(([member, body]) => [`longspan.status/${member}`, { revision: 1, body }]));

test("a guest who has reconnected keeps its first name, and nobody can hide a named member", () => {
  const [first, second, other] = ["1", "2", "3"].map((digit) => `m-${digit.repeat(16)}`);
  const state = stateOf({ [first]: { alias: second, name: "Anna" }, [other]: { alias: "ben" } });
  assert.deepEqual([...rosterOf(state, [second, "ben"])], [[first, { alias: second, name: "Anna" }], ["ben", {}]]);
});

test("a status says nothing about a later publisher of the same stream", () => {
  const status = { camera: "off", speaking: true, generation: "1.1" };
  assert.deepEqual([mediaOf(status, "1.1").camera, mediaOf(status, "1.2"), mediaOf(status, undefined)], ["off", {}, {}]);
});

test("a status is published when it changes, and never with the vote", () => {
  const sent = [];
  const state = stateOf({ anna: { camera: "off" } }).set("vote/anna", { revision: 2, body: { poll: "p", option: 1 } });
  const own = new OwnStatus({ state, publish: async ({ key, body }) => sent.push([key, body]) }, "anna");
  own.loaded();
  own.change({ camera: undefined });
  assert.deepEqual(sent, [], "a second tab leaves the status of the first one alone");
  own.change({ camera: "busy" });
  own.change({ camera: "busy" });
  own.change({ camera: "on" });
  assert.deepEqual(sent, ["busy", "on"].map((camera) => ["longspan.status/anna", { camera }]));
});
