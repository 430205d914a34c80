import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";

const { AppUsers } = await load("classroom/app-users.ts");

test("members are looked up until all edges have answered, and again when they return", async (t) => {
  t.mock.timers.enable({ apis: ["setTimeout"] });
  const page = (identity, protocol, next = null, unreached = []) => ({ participants: [{ identity, name: identity.toUpperCase(), protocols: [protocol] }], next, unreached });
  const answers = [null, page("anna", "ws", null, [{ edge: "sg" }]), page("anna", "ws", "anna"), page("ben", "livekit"), page("ben", "ws")];
  const asked = [];
  const admin = { participants: async (after) => answers[asked.push(after) - 1] ?? assert.fail("no controller") };
  let members = ["anna", "ben", "guest"];
  const users = new AppUsers(() => users.update(admin, members));
  const pass = (ms) => { t.mock.timers.tick(ms); users.update(admin, members); return new Promise(setImmediate); };

  for (const ms of [0, 1_000, 1_999]) await pass(ms);
  assert.equal(asked.length, 1);
  for (const ms of [1, 4_000, 60_000]) await pass(ms);
  assert.deepEqual(asked, ["", "", "", "anna"]);
  assert.deepEqual([members.filter((it) => users.has(it)), users.nameOf("ben")], [["ben"], "BEN"]);

  for (members of [[], ["ben"], ["ben"]]) await pass(1_000);
  assert.deepEqual([asked.length, users.has("ben")], [5, false]);
});
