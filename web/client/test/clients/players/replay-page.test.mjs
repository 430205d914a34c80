// The classroom page replays a recording with changes of codec, pauses and damage.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Page } from "../../chromium.mjs";
import { click, is, run } from "../../classroom-page.mjs";
import { HOURS, RecordedEdge } from "../../recorded-edge.mjs";
import { READER } from "../../time-code.mjs";

const TILES = "[...document.querySelectorAll('.tile')].map((it) => it.dataset.stream).sort().join()";
const LAST_CHAT = "$('#recorded-messages').lastChild?.lastChild.textContent";
const INK = "[$('#board'), $('#moving')].some((layer) => !layer.hidden && layer.getContext('2d').getImageData(0, 0, layer.width, layer.height).data.some(Boolean))";
/** Keeps every notice in `notes`. */
const NOTES = `window.notes = new Set(); addEventListener("DOMContentLoaded", () => {
  const note = document.querySelector("#replay-note");
  new MutationObserver(() => notes.add(note.textContent)).observe(note, { childList: true, characterData: true, subtree: true });
});`;

test("a recording is replayed", async (t) => {
  const edge = await RecordedEdge.start();
  t.after(() => edge.stop());
  const url = `${edge.http}/classroom/math?replay=latest`;
  const page = await Page.open(url, undefined, READER + NOTES);
  t.after(() => page.close());
  const shows = (ms, stream = "teacher", on = page) => is(on, `${stream} shows ${ms}`, `Math.abs((shown("${stream}") ?? Infinity) - ${ms}) <= 100`);
  const passes = (ms) => is(page, `it plays past ${ms}`, `$("#seek").valueAsNumber > ${ms}`);
  await is(page, "it plays", "$('#replay').dataset.phase === 'playing' && seen('#compose') === null");

  await t.test("each moment has its frames, tiles, chat, board and poll", async () => {
    await run(page, "press(' '); seekTo(7_520)");
    await shows(7_520);
    await is(page, "the poll has a vote", `${LAST_CHAT} === "7500" && $("#poll").textContent.includes("1 vote") && $("#poll .option").disabled`);
    await run(page, "seekTo(3_480)");
    await shows(3_480);
    await shows(3_480, "anna");
    await is(page, "the stroke is finished", `${LAST_CHAT} === "2500" && $("#board").dataset.strokes === "1" && !$("#poll .option")`);
    await run(page, "seekTo(1_520)");
    await is(page, "the stroke is being drawn", `${TILES} === "teacher" && $("#board").dataset.strokes === "0" && seen("#board") !== null && ${INK}`);
    await run(page, "press('Home')");
    await is(page, "it is at the start", `!${INK} && !${LAST_CHAT}`);
  });

  await t.test("it plays through a change of codec, and on a timer without streams", async () => {
    await run(page, "for (const key of '>>>k') press(key)");
    await is(page, "it plays at twice the speed", "$('#speed').value === '2' && $('video')?.playbackRate === 2");
    await passes(8_500);
    assert.deepEqual(await run(page, "[...notes].filter((it) => it.includes('missing'))"), []);
    await run(page, "press('k'); seekTo(13_000)");
    await is(page, "nobody is on stage", `${TILES} === ""`);
    await click(page, "#play");
    await is(page, "the teacher is back", "shown('teacher') !== null && $('#seek').valueAsNumber > 15_500");
    t.diagnostic(`frame minus message, in ms: ${await run(page, "arrivals.filter(({ sent }) => sent < 8_000).map(({ sent, frame }) => frame - sent)")}`);
  });

  await t.test("it continues after damaged segments and with a new link", async () => {
    for (const [kind, second] of [["damaged", 1_000], ["truncated", 2_000]]) {
      edge[kind].add(`teacher/${second}`);
      edge.link += 1;
      await run(page, `notes.clear(); seekTo(${second - 1} * 1_000)`);
      await is(page, "the teacher is back", `$("#seek").valueAsNumber > ${second + 1.2} * 1_000 && shown("teacher") !== null && !$("video").paused`);
      assert.ok(await run(page, "[...notes].some((it) => it.includes('missing')) || $('#replay-note').textContent.includes('missing')"), kind);
    }
  });

  await t.test("it holds only the media around a moment of the last hour", async () => {
    const moment = (HOURS - 0.5) * 3_600_000 + 520;
    await run(page, `press('k'); seekTo(${moment})`);
    // The playlist lacks the pause of 7 s and the damaged segment.
    const isBuffered = `({ buffered }) => buffered.length === 1 && Math.round(buffered.start(0)) === ${(moment - 520 - 8_000) / 1_000} && buffered.end(0) - buffered.start(0) < 20`;
    await is(page, "only the media from there on is buffered", `[$(".tile video")].some(${isBuffered})`);
    await shows(520);
    await is(page, "the chat is there", `${LAST_CHAT} === "${moment - 20}" && $("#time").textContent === "7:30:00 / 8:00:00"`);
    await click(page, "#download");
    await is(page, "the downloads are listed", `[...document.querySelectorAll("#files a")].map((it) => it.href.split("/").at(-1)).join() === "download.mp4,download.mp4,chat.txt"`);
  });

  await t.test("a reload keeps its position and speed, and a link names a position", async () => {
    await is(page, "the address has the position", `new URLSearchParams(location.search).get("t") === "${(HOURS - 0.5) * 3_600}"`);
    await run(page, "$('#files').close(); window.isOld = true");
    await page.call("Page.reload");
    await is(page, "it continues", `!window.isOld && $("#speed")?.value === "2" && $("#seek").valueAsNumber > ${(HOURS - 0.5) * 3_600_000}`);
    await page.call("Page.navigate", { url: `${url}&t=1:00:00` });
    await is(page, "it begins there", `$("#speed")?.value === "1" && $("#time").textContent.startsWith("1:0")`);
  });

  await t.test("an unknown recording is reported", async () => {
    await page.call("Page.navigate", { url: url.replace("latest", "gone") });
    await is(page, "it says so", "seen('#refusal')?.includes('does not exist')");
  });
});
