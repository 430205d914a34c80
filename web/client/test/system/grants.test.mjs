// The tokens of docs/developer/classroom.md, as they stand there: a student may do what a student does, the
// teacher the rest.

import assert from "node:assert/strict";
import { test } from "node:test";
import * as classroom from "../../dist/classroom.js";
import { connect } from "../../dist/index.js";
import { Backbone, within } from "../backbone.mjs";
import { tokenOf } from "../tokens.mjs";

test("students and teachers may publish what the schema says", async () => {
  const backbone = await Backbone.start(["cn-shanghai", "hk", "sg"]);
  try {
    const join = async (sub) => connect({ urls: [backbone.edge("hk").http], room: "math", token: await tokenOf(backbone, sub) });
    const [anna, li] = [await join("anna"), await join("ms-li")];
    await within("both are in the room", () => anna.phase === "open" && li.phase === "open");
    assert.deepEqual([anna.member, li.member], ["anna", "ms-li"]);

    const { raiseHand, lowerHand, stage, say, chatRule, mute, turnTo, stroke, drawing, ask, vote, divide, seat, report, setStatus } = classroom;
    const line = { points: [0, 0, 9, 9], color: "#000", width: 40 };
    const poll = { id: "p", question: "?", options: ["yes", "no"], open: true };
    const everybody = (me) => [say("hello"), raiseHand(me), vote(me, { poll: "p", option: 0 }), report(me, { camera: "off" }, null), setStatus(me, {}), lowerHand(me)];
    const teacher = [
      chatRule(true), mute({ all: true }), mute(null), lowerHand("anna"), stage("anna", { audio: true, video: true }), stage("anna", null),
      turnTo({ page: 2 }), stroke(2, "a", line), drawing("ms-li", { ...line, page: 2 }), stroke(2, "a", null),
      ask(poll), ask(null), divide({ rooms: [{ room: "math-1" }] }), seat("anna", { room: "math-1" }), divide(null),
    ];
    await li.publish(ask(poll));
    await within("the poll is open", () => classroom.pollOf(anna.state));
    for (const message of everybody("anna")) await anna.publish(message);
    for (const message of [...everybody("ms-li"), ...teacher]) await li.publish(message);
    for (const message of [...teacher.filter(({ key }) => key !== "hand/anna"), raiseHand("ms-li"), vote("ms-li", { poll: "p", option: 0 }), setStatus("ms-li", {})]) {
      await assert.rejects(anna.publish(message), ({ code }) => /^forbidden/.test(code), `${message.topic} ${message.key}`);
    }
    // She was refused a lot, and is as good as before.
    const { seq } = await anna.publish(say("still here"));
    await within("the teacher hears her", () => li.seq >= seq);
    let history;
    const late = connect({ urls: [backbone.edge("sg").http], room: "math", token: await tokenOf(backbone, "anna", "ben"), history: true });
    late.on("history", ({ messages }) => { history = messages.map(({ from, body }) => `${from}: ${body.text}`); });
    await within("a latecomer is in the room", () => late.phase === "open");
    assert.deepEqual(history, ["anna: hello", "ms-li: hello", "anna: still here"]);
    for (const client of [anna, li, late]) client.close();
  } finally {
    await backbone.stop();
  }
});
