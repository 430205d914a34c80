// The page around a lesson: views, the student's pen, a shared screen, a log that does not answer, a reload and an expired link.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Backbone } from "../../backbone.mjs";
import { browser, click, DEVICES, is, run, say } from "../../classroom-page.mjs";
import { drag, resize, write } from "../../lesson-kit.mjs";
import { tokenOf } from "../../tokens.mjs";

/** Keeps the messages that the page sends in `sent`. With `isCut` they do not arrive. */
const SOCKET = `window.sent = []; { const { send } = WebSocket.prototype;
  WebSocket.prototype.send = function (text) { sent.push(JSON.parse(text)); if (!window.isCut || sent.at(-1).t !== "pub") send.call(this, text); }; }`;

test("a teacher teaches a student on a phone", async (t) => {
  const backbone = await Backbone.start(["hk"]);
  const undo = [() => backbone.stop()];
  t.after(async () => { for (const step of undo.reverse()) await step(); });
  const window = browser(undo);
  const link = async (...token) => `${backbone.edge("hk").http}/classroom/math?token=${await tokenOf(backbone, ...token)}`;
  const [teacher, anna] = [await window(await link("ms-li"), DEVICES + SOCKET), await window(`${await link("anna")}&as=teacher`)];
  const both = async (what, expression) => { for (const page of [teacher, anna]) await is(page, what, expression); };
  const strokes = (count) => both(`there are ${count} strokes`, `$("#board").clientWidth > 300 && $("#board").dataset.strokes === "${count}"`);
  await resize(anna, 390, 664);
  await click(teacher, "#tab-board");
  await strokes(0);
  assert.deepEqual(await run(anna, `["#messages", "#toolbox", "#page-on", "#end"].map((part) => seen(part) !== null)`), [true, false, false, false]);

  await t.test("she follows the teacher's view until she moves her own", async () => {
    const view = (isZoomed, isOwn) => is(anna, `zoomed: ${isZoomed}, her own: ${isOwn}`, `$("#fit").ariaPressed === "${isZoomed}" && $("#follow").hidden !== ${isOwn}`);
    for (const [page, button, ...expected] of [[teacher, "#zoom-in", true, false], [anna, "#fit", false, true], [anna, "#follow", true, false], [teacher, "#fit", false, false]]) {
      await click(page, button);
      await view(...expected);
    }
  });

  await t.test("with the pen she draws, and erases only her own strokes", async () => {
    await drag(teacher, "pen", [10, 10], [90, 10]);
    await click(teacher, "[data-member=anna] [data-action=pen]");
    await is(anna, "she has the pen", "seen('#toolbox') !== null");
    assert.ok(await run(anna, `[...document.querySelectorAll("#toolbox button")].map((it) => it.getBoundingClientRect())
      .every(({ width, height, right }) => width === 0 || (width >= 44 && height >= 44 && right <= innerWidth))`), "the tools fit a finger");
    await drag(anna, "pen", [10, 30], [90, 30]);
    await strokes(2);
    await drag(anna, "eraser", [50, 5], [50, 40]);
    await strokes(1);
    await click(teacher, "[data-member=anna] [data-action=pen]");
    await is(anna, "the pen is taken back", "seen('#toolbox') === null");
    await write(teacher, [70, 20], "异分母分数相加要先通分");
    await strokes(3);
    for (const [button, count] of [["#wipe", 3], ["#wipe-now", 0], ["#undo", 3], ["#undo", 1]]) {
      await click(teacher, button);
      await strokes(count);
    }
  });

  await t.test("a draft that cannot be sent stays, with the reason", async () => {
    await say(anna, "x".repeat(503));
    await run(anna, `$("#text").dispatchEvent(new Event("input"))`);
    await is(anna, "it is too long", `seen("#unsendable")?.endsWith(" 3") && $("#text").value.length === 503`);
    await click(teacher, "#chat-rule");
    await is(anna, "the chat is closed", `seen("#unsendable") === "The teacher has disabled chat"`);
    await run(anna, `$("#text").value = ""`);
    await click(teacher, "#chat-rule");
    await is(anna, "she can write", `!seen("#unsendable") && !$("#text").disabled`);
  });

  await t.test("a caption has no unfinished pinyin", async () => {
    await click(teacher, "#type-captions");
    await run(teacher, `const field = $("#caption-text");
      for (const [value, type] of [["分", "input"], ["分", "compositionstart"], ["分shu", "input"]]) Object.assign(field, { value }).dispatchEvent(new Event(type))`);
    assert.equal(await is(teacher, "it is sent", `sent.find(({ topic }) => topic === "caption")?.body.text`), "分");
  });

  await t.test("a shared screen takes the board's place", async () => {
    for (const button of ["#teach", "#go", "#share"]) await click(teacher, button);
    await is(anna, "the screen is large, and the camera plays beside it", `$("[data-stream=ms-li-screen]")?.clientWidth === 390 && $("#strip video.front")?.currentTime > 0 && seen("#board") === null`);
    await click(teacher, "#share");
    await strokes(1);
  });

  await t.test("what the teacher does shows without the log, and outlasts a reload", async () => {
    await run(teacher, "window.isCut = true");
    await drag(teacher, "pen", [10, 40], [90, 40]);
    await say(teacher, "Still there?");
    await run(teacher, `for (let n = 0; n < 3; n++) $("#page-on").click()`);
    await is(teacher, "it shows", `$("#page").dataset.page === "4" && seen("#messages .unsent").includes("Still there?")`);
    for (const button of ["#mic", "#camera"]) await click(teacher, button);
    await teacher.call("Page.reload");
    await is(teacher, "she is told that she is off air", `!window.isCut && seen("#studio-title")?.includes("Nobody sees") && $("#text").value === "Still there?"`);
    await strokes(2);
    await click(teacher, "#go");
    await is(teacher, "she is back", `seen("#sending") === "You are on stage."`);
    await is(teacher, "her devices are still off", `seen("#mic") === "Unmute" && seen("#camera") === "Start video"`);
  });

  await t.test("music is sent without the filters for speech", async () => {
    for (const button of ["#devices", "#music"]) await click(teacher, button);
    await is(teacher, "the microphone is opened again", `$("#preview").srcObject?.getAudioTracks().some((it) => it.contentHint === "music")`);
    await click(teacher, "#go");
  });

  await t.test("a refusal is shown at its button, and an expired link instead of the class", async () => {
    await run(anna, `localStorage.setItem("longspan-language", "zh")`);
    await anna.call("Page.navigate", { url: await link("anna", "ben", { canPublishData: false }) });
    await is(anna, "he has joined", `$("#compose").dataset.member === "ben"`);
    await click(anna, "#raise");
    await is(anna, "he is told", `seen("#alert")?.includes("权限") && $("#raise").ariaPressed === "false"`);
    assert.ok(await run(anna, `Math.abs($("#raise").getBoundingClientRect().top - $("#alert").getBoundingClientRect().bottom)`) < 20);
    await anna.call("Page.navigate", { url: await link("anna", "ben", {}, { exp: 1_700_000_000 }) });
    await is(anna, "the link has expired", `seen("#refusal")?.includes("过期") && seen("#main") === null && !$(".quality")`);
  });
});
