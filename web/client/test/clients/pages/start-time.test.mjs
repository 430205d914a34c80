// The classroom page before a room's start time.

import { test } from "node:test";
import { Backbone } from "../../backbone.mjs";
import { browser, is } from "../../classroom-page.mjs";
import { tokenOf } from "../../tokens.mjs";

test("a student who is early sees the start time, and enters without a reload", async (t) => {
  const backbone = await Backbone.start(["hk"]);
  const undo = [() => backbone.stop()];
  t.after(async () => { for (const step of undo.reverse()) await step(); });
  const classroom = async (member) => `${backbone.edge("hk").http}/classroom/math?token=${await tokenOf(backbone, member)}`;
  backbone.longspan("room", "create", "math", "--starts", "1h");
  const teacher = await browser(undo)(await classroom("ms-li"));
  const url = await classroom("anna");
  const early = await teacher.window(url);
  await is(early, "she is shown the start time", "/^The class starts at .*\\d:\\d\\d/.test(seen('#refusal'))");
  backbone.longspan("room", "create", "math", "--starts", "6s");
  const anna = await teacher.window(url);
  await is(anna, "she has entered", "seen('#refusal') === null && !$('#raise').disabled && $('#here').textContent === '2 here'");
});
