// A teacher records a class with the classroom page. A student rewinds, and replays the class after its end.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { test } from "node:test";
import { Backbone } from "../../backbone.mjs";
import { browser, click, is, run, say } from "../../classroom-page.mjs";
import { FPS, frameOf, INPUT, READER } from "../../time-code.mjs";
import { tokenOf } from "../../tokens.mjs";

/** Publishes frames that show the ms since `epoch`. Returns a function that stops it. */
function encode(url, epoch) {
  const ffmpeg = spawn("ffmpeg", [...INPUT, "-s", "192x108", "-c:a", "aac", "-f", "flv", url], { stdio: ["pipe", "ignore", "ignore"] });
  ffmpeg.stdin.on("error", () => { /* the class has ended */ });
  let next = Date.now();
  const timer = setInterval(() => { for (; next <= Date.now(); next += 1_000 / FPS) ffmpeg.stdin.write(frameOf(next - epoch)); }, 5);
  return () => {
    clearInterval(timer);
    ffmpeg.kill("SIGKILL");
  };
}

test("a class is recorded, rewound and replayed", async (t) => {
  const backbone = await Backbone.start(["hk"]);
  const undo = [() => backbone.stop()];
  t.after(async () => { for (const it of undo.reverse()) await it(); });
  const { http, rtmp } = backbone.edge("hk");
  const window = browser(undo);
  const [teacherToken, annaToken] = [await tokenOf(backbone, "ms-li"), await tokenOf(backbone, "anna")];
  const [teacher, anna] = [await window(`${http}/classroom/math?token=${teacherToken}`), await window(`${http}/classroom/math?token=${annaToken}`, READER)];
  const epoch = Date.now();
  undo.push(encode(`${rtmp}/live/math/teacher?token=${teacherToken}`, epoch));
  await is(anna, "she sees the teacher, unrecorded", "shown('teacher') > 0 && seen('#recorded') === null && $('#rewind').hidden");

  await click(teacher, "#record");
  await is(teacher, "it is recorded", "seen('#record') === 'Stop'");
  await click(teacher, "#record");
  await click(teacher, "#stop-recording");
  for (const page of [teacher, anna]) await is(page, "it is no longer recorded", "seen('#recorded') === null");
  await click(teacher, "#record");
  await is(anna, "she sees that it is recorded", "seen('#recorded') === 'Recording' && seen('#record') === null");
  const sent = [];
  while (sent.length < 6) {
    const due = Date.now() - epoch + 700;
    await is(anna, "the class goes on", `shown("teacher") > ${due}`);
    sent.push(await run(teacher, `const now = Date.now() - ${epoch}; $("#text").value = now; $("#compose").requestSubmit(); now`));
  }

  await click(anna, "#rewind");
  await is(anna, "she sees the past", `$("#replay").dataset.phase === "playing" && shown("teacher") > 0 && shown("teacher") < ${sent.at(-1)} && !press("k") && seen("#compose") === null`);
  await say(teacher, "meanwhile");
  await is(teacher, "she is still in the room", "$('#messages').textContent.includes('meanwhile') && $('#here').textContent === '2 here'");
  await click(anna, "#go-live");
  await is(anna, "she is live, and has missed nothing", `shown("teacher") > ${Date.now() - epoch} && seen("#seek") === null && seen("#messages").includes("meanwhile")`);

  await click(anna, "#rewind");
  await is(anna, "she has paused the past", "$('#replay').dataset.phase === 'playing' && shown('teacher') > 0 && !press('k')");
  await click(teacher, "#tab-hands");
  await click(teacher, "[data-member=anna] [data-action=invite]");
  await is(anna, "an invitation brings her back", "$('#studio').open && seen('#seek') === null && $('#rewind').hidden");

  await click(teacher, "#end");
  await click(teacher, "#end-class");
  const endedAt = Date.now();
  await click(anna, "#after a");
  await is(anna, "the replay plays", "location.search.includes('replay=') && shown('teacher') > 0");
  t.diagnostic(`the replay started ${Date.now() - endedAt} ms after the end of the class`);
  for (const [what, keys] of [["from the start", []], ["after a seek, at twice the speed", ["Home", ">", ">", ">"]]]) {
    await run(anna, `arrivals.length = 0; ${JSON.stringify(keys)}.forEach(press)`);
    await is(anna, "all messages are replayed", `$("#replay").dataset.phase !== "buffering" && arrivals.length > 0 && $("#recorded-messages").textContent.includes("${sent.at(-1)}")`);
    t.diagnostic(`frame minus message ${what}, in ms: ${await run(anna, "arrivals.filter(({ sent }) => sent).map(({ sent, frame }) => frame - sent)")}`);
    const texts = await run(anna, "[...$('#recorded-messages').children].map((it) => it.lastChild.textContent)");
    assert.deepEqual(texts.slice(0, sent.length), sent.map(String));
  }
  assert.equal(await run(anna, "$('#speed').value"), "2");

  // While it is paused, no timer of the page is involved. A busy machine delays some frames on their way to the edge.
  const [{ started_ms }] = (await (await fetch(`${http}/recordings/math?token=${annaToken}`)).json()).recordings;
  await run(anna, "press('Home'); press('k')");
  await is(anna, "it is paused", "$('#replay').dataset.phase === 'paused' && !$('video')?.seeking");
  const offsets = [];
  for (const time of [...sent].reverse()) {
    await run(anna, `window.isThere = false; document.addEventListener("seeked", () => { isThere = true; }, true); seekTo(${epoch + time - started_ms})`);
    offsets.push(await is(anna, "the frame is shown", "isThere && shown('teacher')") - time);
  }
  t.diagnostic(`frame minus message while paused, in ms: ${offsets}`);
  assert.ok(offsets.some((it) => Math.abs(it) <= 100), String(offsets));
});
