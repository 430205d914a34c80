// Saves the classroom page as a teacher, a student and a replay show it, and its errors: on a laptop and a phone, in both languages.
// `teacher-laptop-en.png` is docs/images/classroom.png.
//
//   node tests/lesson/screenshots.mjs DIR

import assert from "node:assert/strict";
import { mkdir, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Backbone, within } from "../../web/client/test/backbone.mjs";
import { browser, click, is, run, say } from "../../web/client/test/classroom-page.mjs";
import { caption, choose, drag, fromBase64, printSlides, resize, write } from "../../web/client/test/lesson-kit.mjs";
import { tokenOf } from "../../web/client/test/tokens.mjs";

const folder = process.argv[2];
const SIZES = { portrait: [390, 664], landscape: [780, 340], laptop: [1366, 768] };

/** A camera that shows a drawn person. */
const camera = (wall, shirt) => `if (navigator.mediaDevices) { const real = navigator.mediaDevices.getUserMedia.bind(navigator.mediaDevices);
  navigator.mediaDevices.getUserMedia = async () => {
    const canvas = Object.assign(document.createElement("canvas"), { width: 320, height: 180 }), on = canvas.getContext("2d");
    setInterval(() => [["${wall}", 90, 200], ["${shirt}", 195, 75], ["#33261f", 72, 42], ["#e8c2a0", 84, 35]].forEach(([color, y, radius]) => {
      on.fillStyle = color; on.beginPath(); on.arc(160, y, radius, 0, 7); on.fill(); }), 400);
    return new MediaStream([...(await real({ audio: true })).getTracks(), ...canvas.captureStream().getTracks()]); }; }`;
const WORKSHEET = `Uint8Array.from(atob((() => { const canvas = Object.assign(document.createElement("canvas"), { width: 1190, height: 1684 }), on = canvas.getContext("2d");
  on.font = "26px sans-serif"; for (let n = 1; n < 20; n++) on.fillText(n + ".  Add the fractions 计算:  1/" + (n + 1) + " + 2/" + (n + 3) + " = ________", 110, 60 + 80 * n);
  return canvas.toDataURL().split(",")[1]; })()), (byte) => byte.charCodeAt(0))`;

/** `prepare` runs before each picture. */
async function save(page, name, prepare = () => {}) {
  for (const [device, size] of Object.entries(SIZES)) {
    await resize(page, ...size);
    for (const language of ["zh", "en"]) {
      await run(page, `$("#language").value = "${language}"; $("#language").dispatchEvent(new Event("change"))`);
      await prepare(language);
      await sleep(500);
      await writeFile(join(folder, `${name}-${device}-${language}.png`), await page.screenshot());
    }
  }
}

await mkdir(folder, { recursive: true });
const backbone = await Backbone.start(["hk"]);
const undo = [() => backbone.stop()];
try {
  const window = browser(undo);
  const link = async (...token) => `${backbone.edge("hk").http}/classroom/math?token=${await tokenOf(backbone, ...token)}`;
  const teacher = await window(await link("ms-li", "li", {}, { name: "Ms. Li" }), camera("#7d93a8", "#2f7f86"));
  const student = await window(await link("anna", "anna", {}, { name: "Anna" }), camera("#b3a58c", "#c0492f"));
  const show = async (name, content, place) => {
    await click(teacher, "#slides");
    await choose(teacher, name, content);
    while (await run(teacher, "seen('#deck-progress')")) await sleep(500);
    assert.equal(await run(teacher, "seen('#deck-problem')"), "");
    await click(teacher, `#deck-list li:nth-child(${place}) [data-action=show]`);
    for (const page of [teacher, student]) await is(page, name, `$("#board").dataset.slide && $("#board").ariaLabel.startsWith("${name.slice(0, -4)}")`);
  };
  await save(teacher, "empty");
  for (const button of ["#teach", "#go", "#tab-board"]) await click(teacher, button);
  await show("Worksheet.png", WORKSHEET, 2);
  await save(student, "worksheet");
  for (const button of ["#full-screen", "#fit"]) await click(student, button);
  await save(student, "full-screen");
  for (const button of ["#full-screen", "#follow"]) await click(student, button);
  await show("Fractions.pdf", fromBase64(await printSlides(teacher, 7)), 3);
  await click(teacher, "#pens .pen:nth-child(2)");
  await drag(teacher, "ellipse", [5, 21.5], [60, 28]);
  await drag(teacher, "arrow", [66, 46], [78, 38]);
  await write(teacher, [24, 46], "1/4 + 2/4 = ?  四分之几");
  for (const [page, text] of [[teacher, "Good morning! We begin on page 12."], [student, "老师好！"], [student, "Why does the denominator stay the same?"]]) await say(page, text);
  await click(teacher, "#record");
  const speak = async (language) => {
    await caption(teacher, language, { en: "The parts have the same size, so we only count them.", zh: "每一份大小相同，所以只需要数份数。" }[language]);
  };
  await save(student, "student", speak);
  await click(student, "#raise");
  for (const button of ["#tab-hands", "#hands [data-action=pen]"]) await click(teacher, button);
  await save(teacher, "people");
  await click(teacher, "#hands [data-action=invite]");
  await click(student, "#go");
  await run(teacher, `$("#question").value = "1/4 + 2/4 = ?"; $("#options").value = "3/8\\n3/4"; $("#ask").requestSubmit(); $("#tab-chat").click()`);
  await save(student, "pen-and-poll");
  await is(teacher, "the connection is good", "$('#quality .good')");
  await save(teacher, "teacher");
  for (const button of ["#diagnostics", "#more"]) await click(teacher, button);
  await save(teacher, "menu");
  await teacher.call("Page.reload");
  await is(teacher, "she is asked to go on", "$('#studio').open && !$('#go').disabled");
  await save(teacher, "reloaded");
  await click(teacher, "#not-now");

  const visit = async (name, url, condition = "seen('#refusal')", prepare) => {
    await student.call("Page.navigate", { url });
    await is(student, name, condition);
    await save(student, name, prepare);
  };
  await visit("error-refused", await link("anna", "ben", { canPublishData: false }), "$('#compose').dataset.member", () => click(student, "#raise"));
  await visit("error-expired", await link("anna", "ben", {}, { exp: 1_700_000_000 }));
  await visit("error-invalid", (await link("anna")).slice(0, -9));
  await visit("error-other-room", await link("anna", "ben", { room: "art" }));
  const removed = await link("anna", "ben");
  backbone.longspan("participant", "remove", "math", "ben", "--reason", "example");
  await visit("error-removed", removed);
  await visit("error-no-recording", `${await link("anna")}&replay=rec-00000000000000000000`);
  backbone.longspan("room", "end", "math", "--reason", "example");
  await within("the recording is ready", () => JSON.parse(backbone.longspan("recording", "ls", "-o", "json")).recordings[0].state === "ready");
  await visit("error-ended", await link("anna"), "seen('#after')");
  await visit("replay", `${await link("anna")}&replay=latest`, "$('#board').dataset.slide && $('.tile video')?.currentTime > 0");
  await student.call("Page.navigate", { url: `${backbone.edge("hk").http}/classroom/art` });
  await is(student, "she is in another room", "$('#compose').dataset.member");
  backbone.longspan("lab", "node", "kill", backbone.edge("hk").id);
  await say(student, "Can you hear me?");
  await is(student, "the connection is lost", "seen('.quality.lost')");
  await save(student, "error-offline");
} finally {
  for (const step of undo.reverse()) await step();
}
