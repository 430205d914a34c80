// What the pages say about the stage is what the edge delivers.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Backbone, within } from "../../backbone.mjs";
import { browser, click, DEVICES, is } from "../../classroom-page.mjs";
import { tokenOf } from "../../tokens.mjs";

test("a teacher with two devices, an assistant and a student share the stage", async (t) => {
  const backbone = await Backbone.start(["hk"]);
  const undo = [() => backbone.stop()];
  t.after(async () => { for (const it of undo.reverse()) await it(); });
  const { http } = backbone.edge("hk");
  const window = browser(undo);
  const token = await tokenOf(backbone, "ms-li");
  const open = (own) => window(`${http}/classroom/math?token=${own}`, DEVICES);
  const [laptop, anna] = [await open(token), await open(await tokenOf(backbone, "anna"))];
  const get = async (path) => (await fetch(`${http}${path}?token=${token}`)).json();
  const published = (...names) => within(`the streams are ${names}`, async () => String((await get("/rooms/math")).streams.map(({ stream }) => stream).sort()) === String(names));
  const permissions = async (member) => (await get("/api/v1/rooms/math/restrictions")).find(({ identity }) => identity === member)?.permissions;
  const press = async (page, ...buttons) => { for (const button of buttons) await click(page, button); };
  const act = (page, member, action) => click(page, `[data-member=${member}] [data-action=${action}]`);
  const captures = (page, kinds) => is(page, `it captures "${kinds}"`, `capturing() === "${kinds}"`);

  await t.test("a student who declines or leaves has no tile, and no permission", async () => {
    for (const answer of [["#not-now"], ["#go", "#leave"]]) {
      await act(laptop, "anna", "invite");
      await is(laptop, "she is awaited", "!!$('.tile[data-stream=anna]')");
      await is(anna, "she is asked", "$('#studio').open");
      await press(anna, ...answer);
      await is(laptop, "she is gone", "!$('.tile') && !$('#stage [data-member]')");
      await is(anna, "she cannot return", "$('#teach').hidden && seen('#alert') === null");
      await within("her permission is withdrawn", async () => (await permissions("anna"))?.video === false);
    }
  });

  await t.test("a speaker whose chat is muted still reports her devices, and cannot draw", async () => {
    await act(laptop, "anna", "invite");
    await is(anna, "she is asked", "$('#studio').open");
    await press(anna, "#go");
    for (const action of ["pen", "manage"]) await act(laptop, "anna", action);
    await is(anna, "she has the pen", "seen('#toolbox') !== null");
    await press(laptop, "#mute-chat");
    await within("her messages are muted", async () => (await permissions("anna")).messages === false);
    await is(anna, "her pen is gone", "seen('#toolbox') === null");
    await press(anna, "#mic");
    await is(laptop, "she is shown as silent", "!!$('#stage [data-member=anna] .audio.is-off')");
    await press(anna, "#leave");
    await published();
  });

  await t.test("the teacher adds her phone's camera, and then moves there", async () => {
    await press(laptop, "#teach", "#go");
    await published("ms-li");
    const phone = await open(token);
    await is(phone, "it knows of the laptop", "!!$('#stage [data-member=ms-li] .audio')");
    await press(phone, "#teach", "#second-camera", "#go");
    await published("ms-li", "ms-li-screen");
    await captures(phone, "video");
    await press(phone, "#share", "#teach", "#move-here", "#go");
    await is(laptop, "the laptop says so", "seen('#sending')?.includes('another device') && $('#mic').hidden && capturing() === ''");
    await is(phone, "the phone is on stage", "seen('#sending') === 'You are on stage.'");
    await published("ms-li");
    await press(phone, "#leave");
  });

  await t.test("an assistant unmutes herself, and gets no seat", async () => {
    const wu = await open(await tokenOf(backbone, "ms-li", "wu", { role: "assistant" }));
    await press(wu, "#teach", "#go");
    await act(laptop, "wu", "mute");
    await captures(wu, "muted,video");
    await act(wu, "wu", "unmute");
    await captures(wu, "audio,video");
    await press(laptop, "#divide");
    await is(anna, "the student is moved", "seen('#where')?.startsWith('You are in Room 1')");
    await is(laptop, "only she has a seat", "$('#groups').textContent.includes('anna') && !$('#groups').textContent.includes('wu')");
    assert.equal(await permissions("wu").then((it) => it?.audio === false), false);

    await press(wu, "#groups a", "#not-now");
    await published();
    await press(laptop, "#divide");
    await is(wu, "she is told that she is off air", "seen('#studio-title')?.includes('Nobody sees')");
    await press(wu, "#go");
    await published("wu");
  });
});
