// A teacher with `roomAdmin` moderates through the classroom page, and the edge enforces it.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Backbone, within } from "../../backbone.mjs";
import { browser, click, is, run } from "../../classroom-page.mjs";
import { openMediaPage } from "../../media-page.mjs";
import { tokenOf } from "../../tokens.mjs";

test("a teacher calls a student on stage, mutes and removes her, and ends the class", async (t) => {
  const backbone = await Backbone.start(["hk"]);
  const undo = [() => backbone.stop()];
  t.after(async () => { for (const it of undo.reverse()) await it(); });
  const { http } = backbone.edge("hk");
  const window = browser(undo);
  const [teacherToken, annaToken] = [await tokenOf(backbone, "ms-li"), await tokenOf(backbone, "anna")];
  const [teacher, anna] = [await window(`${http}/classroom/math?token=${teacherToken}`), await window(`${http}/classroom/math?token=${annaToken}`)];
  /** Whether the edge lets Anna's token publish a stream, as a client of her own would ask. The offer is invalid. */
  const may = async (stream) => {
    const headers = { authorization: `Bearer ${annaToken}`, "content-type": "application/sdp" };
    return (await fetch(`${http}/whip/math/${stream}`, { method: "POST", headers, body: "v=0" })).status !== 403;
  };
  const permissions = (expected) => within(`her permissions are ${expected}`, async () => {
    const response = await fetch(`${http}/api/v1/rooms/math/restrictions?token=${teacherToken}`);
    const { audio, video, messages } = (await response.json()).find(({ identity }) => identity === "anna")?.permissions ?? {};
    return `${audio} ${video} ${messages}` === expected;
  });
  const act = (action) => click(teacher, `[data-member=anna] [data-action=${action}]`);

  assert.equal(await may("anna"), false);
  await click(teacher, "#tab-hands");
  await act("invite");
  await is(anna, "she is invited", "$('#studio').open");
  await permissions("true true null");
  assert.deepEqual([await may("anna"), await may("ms-li")], [true, false]);
  await act("mute");
  await permissions("false true null");
  await act("remove");
  await permissions("false false null");
  assert.equal(await may("anna"), false);

  await act("manage");
  await click(teacher, "#mute-chat");
  await permissions("false false false");
  await is(anna, "she is told that her chat is muted", "$('#text').disabled && $('#text').placeholder.includes('muted')");

  await act("manage");
  await click(teacher, "#expel");
  await is(anna, "she is told that she was removed", "seen('#refusal')?.includes('removed') && seen('#main') === null");
  await run(anna, "window.isOld = true; localStorage.setItem('longspan-language', 'zh'); location.reload()");
  await is(anna, "her link no longer works", "!window.isOld && seen('#refusal')?.includes('移出')");

  await click(teacher, "#end");
  await click(teacher, "#end-class");
  await is(teacher, "the class has ended", "seen('#refusal') === 'The class has ended.'");

  const player = await openMediaPage(t, [http]);
  for (const transport of ["webrtc", "mp4"]) {
    await player.eval(`window.viewer?.close(); log.length = 0; watch({ room: "math", token: "${teacherToken}", transports: ["${transport}"] })`);
    await within(`a viewer over ${transport} gives up`, () => player.eval("log.at(-1)?.problem?.reason === 'room_ended' && !document.querySelector('video')"));
  }
});
