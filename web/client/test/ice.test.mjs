// When a connection nominates a path, and when it uses the ICE servers that its edge offers.

import assert from "node:assert/strict";
import { test } from "node:test";
import { iceServersOf, relayIfBlocked, withEarlyNomination } from "../dist/media/ice.js";

test("ICE servers are read from Link headers", () => {
  const links = [
    '<stun:a.test>; rel="ice-server"', '<https://a.test/x,y>; rel="next"',
    String.raw`<turns:a.test:443?transport=tcp>; rel=ice-server; username="1:anna"; credential="a\"b, <c>; d\\"`,
  ];
  assert.deepEqual(iceServersOf(links.join(", ")), [{ urls: "stun:a.test" }, { urls: "turns:a.test:443?transport=tcp", username: "1:anna", credential: 'a"b, <c>; d\\' }]);
  assert.deepEqual(iceServersOf(null), []);
});

test("servers are used after a direct attempt, and at once while the network needs them", async (t) => {
  t.mock.timers.enable({ apis: ["setTimeout"] });
  /** Whether a session restarts with the servers if it connects after `ms`, by a candidate of this type. */
  const restarts = async (ms, candidateType) => {
    let [configured, restarted] = [null, false];
    const connection = Object.assign(new EventTarget(), {
      iceConnectionState: "checking",
      setConfiguration: ({ iceServers }) => { configured = iceServers; },
      getStats: async () => new Map([["pair", { type: "candidate-pair", state: "succeeded", localCandidateId: "own" }], ["own", { candidateType }]]),
    });
    relayIfBlocked(connection, [{ urls: "turn:a.test" }], 100, () => { restarted = configured.length === 1; });
    t.mock.timers.tick(ms);
    connection.iceConnectionState = connection.connectionState = "connected";
    connection.dispatchEvent(new Event("connectionstatechange"));
    await new Promise(setImmediate);
    t.mock.timers.tick(10_000);
    return restarted;
  };
  assert.equal(await restarts(899, "host"), false);
  assert.equal(await restarts(900, "relay"), true);
  assert.equal(await restarts(10, "host"), true);
  assert.equal(await restarts(10, "host"), false);
});

test("an early nomination is repeated only after it has succeeded", () => {
  const [lite, full] = ["v=0\r\na=ice-lite\r\nm=audio\r\n", "v=0\r\nm=audio\r\n"];
  const answerFor = (connectionState) => {
    const connection = Object.assign(new EventTarget(), { connectionState });
    const answer = withEarlyNomination(connection, lite);
    connection.dispatchEvent(new Event("connectionstatechange"));
    return answer;
  };
  assert.deepEqual(["connected", "failed", "connected", "connected"].map(answerFor), [full, full, lite, lite]);
});
