// A lesson with slides, strokes, captions and two speakers, across the backbone; its replay, and its export.
// With LONGSPAN_TEST_SCREENSHOTS=DIR it saves what the pages and the file show.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFile, writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { join } from "node:path";
import { test } from "node:test";
import { text } from "node:stream/consumers";
import { Backbone, within } from "../../backbone.mjs";
import { browser, click, is, run, say } from "../../classroom-page.mjs";
import { bandOf, caption, choose, drag, fromBase64, output, press, printSlides, publish, resize, write } from "../../lesson-kit.mjs";
import { tokenOf } from "../../tokens.mjs";

process.env.LONGSPAN_TRANSCODING_JOBS = "1";
const AXE = await readFile(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");
const SHOTS = process.env.LONGSPAN_TEST_SCREENSHOTS;
const MARKUP = "<img src=x onerror=alert(1)>{\\fs99}";

const pdfOf = (pages, trailer = "") => JSON.stringify(`%PDF-1.4\n1 0 obj<</Type/Catalog/Pages 2 0 R>>endobj\n2 0 obj<</Type/Pages/Count ${pages}/Kids[${
  Array.from({ length: pages }, (_, i) => `${i + 3} 0 R`).join(" ")}]>>endobj\n${
  Array.from({ length: pages }, (_, i) => `${i + 3} 0 obj<</Type/Page/Parent 2 0 R/MediaBox[0 0 99 99]>>endobj\n`).join("")}trailer<</Root 1 0 R${trailer}>>`);
const ENCRYPTED = `/ID[<00><00>]/Encrypt<</Filter/Standard/V 1/R 2/P -4/O<${"ab".repeat(32)}>/U<${"cd".repeat(32)}>>>`;

/** What axe-core has found. */
const findings = [];

/** Saves a screenshot, and runs axe-core. */
async function inspect(page, name) {
  if (SHOTS) await writeFile(join(SHOTS, `${name}.png`), await page.screenshot());
  await page.eval(`window.axe || (() => { ${AXE} })(); 0`);
  // Captions are messages, not a track of the video.
  const { violations } = await page.eval(`axe.run({ rules: { "video-caption": { enabled: false } }, resultTypes: ["violations"] })`);
  findings.push(...violations.flatMap(({ id, nodes }) => nodes.map(({ target }) => `${name}: ${id} at ${target}`)));
  if (SHOTS && violations.length) console.log(findings);
}

const isNear = (color, expected) => expected.every((value, at) => Math.abs(value - color[at]) < 40);
/** An expression: the color of the board at hundredths of its width. */
const colorAt = (x, y, layer = "#board") => `[...$("${layer}").getContext("2d").getImageData(${x} * $("#board").width / 100, ${y} * $("#board").width / 100, 1, 1).data]`;
const shows = (page, number, strokes) => within(`page ${number} with ${strokes} strokes`, async () => (
  await run(page, `seen("#board") !== null && $("#board").dataset.slide?.endsWith("/${number}") && $("#board").dataset.strokes === "${strokes}"`) && isNear(await run(page, colorAt(90, 3)), bandOf(number))));

test("a whole lesson is held, replayed and exported", async (t) => {
  const backbone = await Backbone.start(["hk", "sg"]);
  const undo = [() => backbone.stop()];
  t.after(async () => { for (const step of undo.reverse()) await step(); });
  const [hk, sg] = ["hk", "sg"].map((region) => backbone.edge(region));
  const events = [];
  const receiver = createServer(async (request, response) => response.end(void events.push(JSON.parse(await text(request))))).listen(0, "127.0.0.1");
  await once(receiver, "listening");
  undo.push(() => receiver.close().closeAllConnections());
  backbone.longspan("webhook", "create", `http://127.0.0.1:${receiver.address().port}/`);
  const window = browser(undo);
  const [teacherToken, annaToken] = [await tokenOf(backbone, "ms-li", "u-1", {}, { name: "Ms. Li" }), await tokenOf(backbone, "anna", "u-2", {}, { name: `Anna ${MARKUP}` })];
  const teacher = await window(`${hk.http}/classroom/math?token=${teacherToken}`);

  await click(teacher, "#tab-board");
  await click(teacher, "#slides");
  for (const [name, content, problem] of [
    ["torn.pdf", `"%PDF-1.7 and nothing else"`, "is damaged"],
    ["secret.pdf", pdfOf(1, ENCRYPTED), "is protected by a password"],
    ["long.pdf", pdfOf(501), "has too many pages. The limit is 500"],
    ["huge.pdf", "new Uint8Array(101e6)", "is too large. The limit is 100 MB"],
    ["script.svg", `'<svg xmlns="http://www.w3.org/2000/svg" width="9" height="9"><script>alert(1)</script></svg>'`, "is not a PDF file or a PNG"],
  ]) {
    await choose(teacher, name, content);
    await is(teacher, `${name} is refused`, `seen("#deck-problem").startsWith("${name} ${problem}")`);
  }
  await choose(teacher, "Fractions.pdf", fromBase64(await printSlides(teacher, 5)));
  await is(teacher, "the deck is listed", `/Fractions\\s+Pages: 5/.test(seen("#deck-list"))`);
  await inspect(teacher, "decks");

  const speakers = [["ms-li", "0xe09030", 440], ["guest", "0x30c0e0", 1_000]].map(([stream, color, pitch]) => (
    publish(`${hk.rtmp}/live/math/${stream}?token=${teacherToken}`, `color=${color}:s=160x90:r=5`, `sine=${pitch}`)));
  undo.push(...speakers);
  await within("both speak", () => JSON.parse(backbone.longspan("stream", "ls", "math", "-o", "json")).length === 2);
  const { id } = JSON.parse(backbone.longspan("recording", "start", "math", "-o", "json"));
  await click(teacher, "#deck-list li:last-child [data-action=show]");
  await shows(teacher, 1, 0);
  await click(teacher, "#page-on");
  await shows(teacher, 2, 0);
  await click(teacher, "#pens .pen:nth-child(2)");
  await drag(teacher, "pen", [10, 48], [30, 48], [60, 48]);
  await drag(teacher, "ellipse", [5, 21], [62, 27]);
  await drag(teacher, "arrow", [66, 46], [78, 38]);
  await write(teacher, [10, 52], `2/5 是多少？ ${MARKUP}`);
  await shows(teacher, 2, 4);

  // She comes late, with a phone.
  const anna = await window(`${sg.http}/classroom/math?token=${annaToken}`);
  await resize(anna, 390, 780);
  await shows(anna, 2, 4);
  assert.ok(isNear(await run(anna, colorAt(40, 48)), [192, 73, 47]), "the stroke is on her slide");
  await drag(teacher, "pointer", [80, 50]);
  await within("she sees the pointer", async () => isNear(await run(anna, colorAt(80, 50, "#moving")), [240, 48, 42]));
  await is(anna, "she requests no slide before it is shown", `!performance.getEntriesByType("resource").some(({ name }) => /deck-\\w+\\/4\\?/.test(name))`);

  await caption(teacher, "zh", "五分之二");
  await caption(teacher, "en", `Two fifths ${MARKUP}`);
  await is(anna, "she reads English, as text", `seen("#captions") === ${JSON.stringify(`Two fifths ${MARKUP}`)} && $("#type-captions").hidden`);
  await inspect(anna, "portrait");
  await inspect(teacher, "teacher");
  await run(anna, `$("#caption-language").value = "zh"; $("#caption-language").dispatchEvent(new Event("change"))`);
  await caption(teacher, "zh", "五分之三");
  await is(anna, "she reads Chinese", `seen("#captions")?.includes("五分之三")`);
  await resize(anna, 780, 360);
  await is(anna, "the controls and the slide are on the screen", `["#raise", "#unmute", "#board"].map((it) => $(it).getBoundingClientRect()).every((it) => it.top > 0 && it.bottom <= innerHeight && it.right <= innerWidth)`);
  await inspect(anna, "landscape");
  await resize(anna, 390, 780);

  const hls = (file) => fetch(new URL(file, `${sg.http}/hls/math/ms-li/`)).then((response) => response.text());
  const master = await hls(`master.m3u8?token=${annaToken}`);
  assert.match(master, /#EXT-X-STREAM-INF:.*,SUBTITLES="captions"/);
  const [, playlist] = /TYPE=SUBTITLES,.*LANGUAGE="en".*URI="(.*)"/.exec(master);
  await caption(teacher, "en", "Over <HLS>");
  await within("HLS has the caption, with the same times in each segment that it spans", async () => {
    const segments = await Promise.all((await hls(playlist)).split("\n").filter((line) => line.includes(".vtt")).map(hls));
    const times = segments.flatMap((segment) => /(.*)\nOver &lt;HLS&gt;\n/.exec(segment)?.[1] ?? []);
    return times.length > 1 && new Set(times).size === 1;
  });

  // Names come from tokens, whatever a client claims.
  await click(teacher, "#tab-poll");
  await run(anna, `const socket = new WebSocket("${sg.http.replace("http", "ws")}/rooms/math/messages?token=${annaToken}");
    socket.onopen = () => socket.send(JSON.stringify({ t: "hello", session: "1".repeat(32) }));
    socket.onmessage = ({ data }) => JSON.parse(data).t === "welcome" && [
      { class: "state", topic: "longspan.name", key: "longspan.name/u-1", body: { name: "Fool" } },
      { class: "state", topic: "longspan.name", key: "longspan.name/u-2", body: { name: "Ms. Li" } },
      { class: "log", topic: "chat", body: { text: "No homework", name: "Ms. Li" } },
    ].forEach((message, i) => socket.send(JSON.stringify({ t: "pub", n: i + 1, ...message }))); 0`);
  await is(teacher, "it is announced in her own name", `$("#announcement").textContent.includes(${JSON.stringify(`Anna ${MARKUP}: No homework`)})`);
  await click(teacher, "#tab-chat");
  await is(teacher, "the chat has her name and the time", `seen("#messages b") === ${JSON.stringify(`Anna ${MARKUP}`)} && /\\d:\\d\\d/.test(seen("#messages time")) && !$("#messages img")`);

  // With a keyboard, nothing that others do moves the focus.
  const focus = async (page, where) => {
    await press(page, "Tab", 9);
    // The page announces a change at once, and draws it with its next frame.
    await is(page, `${where} has the focus`, `(window.held = $("${where}"))?.focus() ?? document.activeElement === held`);
  };
  const ask = (question) => run(teacher, `$("#question").value = "${question}"; $("#options").value = "2/5\\n3/5"; $("#ask").requestSubmit()`);
  const holds = (page, what, expression) => is(page, what, `document.activeElement === held && ${expression}`);
  await click(anna, "#tab-chat");
  await focus(anna, "#text");
  await ask("Which is more?");
  await holds(anna, "the poll is announced", `seen("#text") !== null && $("#announcement").textContent.includes("Which is more?")`);
  await click(anna, "#tab-poll");
  await focus(anna, "#poll .option");
  await click(teacher, "#poll .option");
  await ask("Which is less?");
  await holds(anna, "her button does not answer another poll", `seen("#poll h2") === "Which is less?" && held.ariaDisabled === "true"`);
  await click(anna, "#raise");
  await click(teacher, "#tab-hands");
  await is(teacher, "he sees her hand", `seen("#hands .name")?.startsWith("Anna") && seen("#people-count") === "2" && seen("#hands-count") === "1"`);
  await inspect(teacher, "people");
  await focus(teacher, "#hands [data-action=invite]");
  await click(anna, "#raise");
  await holds(teacher, "the button of a lowered hand stays, and does nothing", `held.ariaDisabled === "true"`);
  await focus(anna, "#tab-poll");
  await click(teacher, "#members [data-action=invite]");
  await holds(anna, "the invitation is announced", `$("#studio").open && !$("#go").disabled && $("#announcement").textContent.includes("invited you")`);
  await inspect(anna, "invitation");
  await press(anna, "Escape", 27);
  await holds(anna, "she declines", `!$("#studio").open`);

  await click(teacher, "#page-on");
  await shows(teacher, 3, 0);
  await say(teacher, "That is all");
  const turned = Date.now();
  await within("the last page lasts", () => Date.now() > turned + 2_000);
  // The recording has to keep them.
  backbone.longspan("deck", "rm", JSON.parse(backbone.longspan("deck", "ls", "-o", "json"))[0].id);
  backbone.longspan("room", "end", "math", "--reason", "test");
  const show = () => JSON.parse(backbone.longspan("recording", "show", id, "-o", "json"));
  await within("the recording is ready", () => show().state === "ready");
  for (const stop of speakers) stop();
  const link = backbone.longspan("recording", "link", id).trim();
  const [manifest, outline] = await Promise.all(["manifest.json", "outline.json"].map(async (file) => (await fetch(link + file)).json()));
  assert.deepEqual([outline.slides.map(({ slide }) => slide.at(-1)), outline.polls.length, outline.languages, outline.lost], [["1", "2", "3"], 2, ["en", "zh"], []]);
  assert.match(await (await fetch(`${link}chat.txt`)).text(), /u-1 \(Ms\. Li\): That is all/);
  assert.equal((await fetch(`${hk.http}/recordings/math/${id}/export?token=${annaToken}`, { method: "POST" })).status, 403);

  await teacher.call("Page.navigate", { url: `${hk.http}/classroom/math?token=${teacherToken}&replay=${id}` });
  await is(teacher, "the seek bar has marks", `$("#marks").querySelectorAll(".slide").length === 3 && $("#marks").querySelectorAll(".poll").length === 2`);
  await run(teacher, `$("#marks .poll").click()`);
  await is(teacher, "the replay has her name", `$("#messages").hidden && $("#recorded-messages").textContent.includes("Anna")`);
  await run(teacher, `$("#play").click()`);
  await shows(teacher, 2, 4);
  await inspect(teacher, "replay");
  await click(teacher, "#download");
  await click(teacher, "#export button");
  await is(teacher, "the file is offered", `seen("#export a") && seen("#files-list").includes("Captions, zh")`);
  await inspect(teacher, "download");
  await within("the webhook has it", () => events.some(({ type, data }) => type === "recording.exported" && data.recording === id));

  const file = join(SHOTS ?? backbone.data, "lesson.mp4");
  const content = Buffer.from(await (await fetch(await run(teacher, `$("#export a").href`))).arrayBuffer());
  assert.equal(content.length, show().export.bytes);
  await writeFile(file, content);
  const { streams } = JSON.parse(await output("ffprobe", "-show_streams", "-of", "json", file));
  assert.deepEqual(streams.map(({ codec_name, tags }) => `${codec_name} ${tags.language}`), ["h264 und", "aac und", "mov_text eng", "mov_text zho"]);
  assert.ok(Math.abs(streams[0].duration - streams[1].duration) < 0.1, JSON.stringify(streams));
  assert.match(String(await output("ffmpeg", "-i", file, "-map", "0:s:1", "-f", "srt", "-")), /五分之二[^]*五分之三/);
  assert.match(String(await output("ffmpeg", "-i", file, "-map", "0:s:0", "-f", "srt", "-")), /Two fifths <img src=x onerror=alert\(1\)>｛＼fs99｝/);
  const zero = Math.min(...manifest.streams.map(({ spans }) => spans[0].start_ms));
  const frameAt = async (ms) => {
    const frame = await output("ffmpeg", "-ss", `${ms - zero}ms`, "-i", file, "-frames:v", "1", "-pix_fmt", "rgb24", "-f", "rawvideo", "-");
    return (x, y) => [...frame.subarray(3 * (Math.round(y) * 1280 + Math.round(x))).subarray(0, 3)];
  };
  const onBoard = (x, y) => [x * 10.24, 72 + y * 10.24];
  const [second, third] = [await frameAt(outline.polls[0].at_ms), await frameAt(outline.slides[2].start_ms + 500)];
  assert.ok(isNear(second(...onBoard(90, 3)), bandOf(2)) && isNear(third(...onBoard(90, 3)), bandOf(3)), "the slides");
  assert.ok(second(...onBoard(40, 48))[1] < 130 && third(...onBoard(40, 48))[1] > 220, "the stroke is on its page only");
  const tiles = [second(1_200, 250), second(1_200, 400)];
  assert.ok([[224, 144, 48], [48, 192, 224]].every((color) => tiles.some((tile) => isNear(tile, color))), `the speakers: ${tiles}`);
  const pcm = await output("ffmpeg", "-ss", `${outline.polls[0].at_ms - zero}ms`, "-t", "1", "-i", file, "-ac", "1", "-ar", "8000", "-f", "s16le", "-");
  const levelAt = (hertz) => Math.hypot(...[Math.sin, Math.cos].map((wave) => (
    Array.from({ length: 800 }, (_, n) => pcm.readInt16LE(2 * n) * wave(2 * Math.PI * hertz * n / 8_000)).reduce((a, b) => a + b) / 800)));
  assert.ok(Math.min(levelAt(440), levelAt(1_000)) > 5 * levelAt(700) + 300, "both voices");
  assert.deepEqual(findings, []);
});
