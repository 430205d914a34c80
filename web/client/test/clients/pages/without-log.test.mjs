// A class in a room that has no message log, because no controller could place it.

import { test } from "node:test";
import { Backbone, within } from "../../backbone.mjs";
import { Page } from "../../chromium.mjs";
import { click, is, say } from "../../classroom-page.mjs";
import { tokenOf } from "../../tokens.mjs";

test("the teacher goes on air while chat is unavailable, and chat returns by itself", async (t) => {
  const backbone = await Backbone.start(["hk"]);
  const undo = [() => backbone.stop()];
  t.after(async () => { for (const it of undo.reverse()) await it(); });
  const link = async (name) => `${backbone.edge("hk").http}/classroom/math?token=${await tokenOf(backbone, name)}`;
  const links = [await link("ms-li"), await link("anna")];
  const hasSnapshot = (node) => JSON.parse(backbone.longspan("node", "status", node, "-o", "json"))[0].remaining_s > 0;
  await within("the nodes have their snapshots", () => ["hk-relay-1", "hk-edge-1"].every(hasSnapshot));
  backbone.longspan("lab", "node", "kill", "controller-1");

  const teacher = await Page.open(links[0]);
  undo.push(() => teacher.close());
  const anna = await teacher.window(links[1]);
  for (const page of [teacher, anna]) await is(page, "chat is unavailable", "seen('#unavailable')?.startsWith('Chat')");
  await click(teacher, "#teach");
  await click(teacher, "#go");
  await is(anna, "she sees the teacher", "$('.tile[data-stream=ms-li] video.front')?.getVideoPlaybackQuality().totalVideoFrames > 5");
  await say(anna, "good morning");

  backbone.longspan("lab", "node", "restart", "controller-1");
  await is(teacher, "chat is back", "seen('#unavailable') === null && $('#messages').textContent.includes('good morning')");
  await is(teacher, "she is still on air", "seen('#sending') === 'You are on stage.'");
});
