// The content of a 90-minute lesson, through the teacher's page at an RTT of 300 ms (docs/contributor/benchmarks.md).
//
//   [STROKES=10000 PAGES=60] dev/browser-tests tests/lesson/long.mjs

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { say } from "../../web/client/dist/classroom.js";
import { connect } from "../../web/client/dist/index.js";
import { Backbone, BINARY } from "../../web/client/test/backbone.mjs";
import { Page } from "../../web/client/test/chromium.mjs";
import { click, DEVICES, is, run } from "../../web/client/test/classroom-page.mjs";
import { choose, fromBase64, printSlides, resize } from "../../web/client/test/lesson-kit.mjs";
import { tokenOf } from "../../web/client/test/tokens.mjs";

const [STROKES, PAGES] = [Number(process.env.STROKES ?? 10_000), Number(process.env.PAGES ?? 60)];
const [PER_PAGE, CHAT_PER_PAGE] = [STROKES, 2_000].map((count) => Math.ceil(count / PAGES));

/** `scribble` draws curved strokes of 20 points, eight to a character. `shownAt` is when a full page was first seen. */
const SCRIPT = `${DEVICES}
  window.tasks = [];
  new PerformanceObserver((list) => tasks.push(...list.getEntries().map(({ duration }) => duration))).observe({ type: "longtask" });
  new MutationObserver(([{ target: { dataset } }]) => { if (dataset.slide && dataset.strokes === "${PER_PAGE}") window.shownAt ??= performance.now(); })
    .observe(document, { subtree: true, attributeFilter: ["data-strokes"] });
  window.scribble = (from, to) => {
    const board = document.querySelector("#board"), { left, top } = board.getBoundingClientRect();
    for (let n = from; n < to; n++) for (let i = 0; i <= 20; i++) {
      const [clientX, clientY] = [left + 60 + (n >> 3) % 10 * 70 + 25 * Math.sin(n + i / 11), top + 130 + Math.floor(n / 80) * 70 + 25 * Math.cos(n * n + i / 14)];
      board.dispatchEvent(new PointerEvent(i === 0 ? "pointerdown" : i < 20 ? "pointermove" : "pointerup", { clientX, clientY, pointerId: 1, isPrimary: true, bubbles: true }));
    }
  };`;

const setLink = (...options) => execFileSync(BINARY, ["lab", "link", "degrade", "server", "browser", ...options], { env: { ...process.env, LONGSPAN_LAB_SOCKET: process.env.LONGSPAN_TEST_BROWSER_LAB } });
const slow = (page, rate) => page.call("Emulation.setCPUThrottlingRate", { rate });

test("a long lesson", async (t) => {
  const backbone = await Backbone.start(["hk"]);
  const undo = [() => backbone.stop()];
  t.after(async () => { for (const step of undo.reverse()) await step(); });
  const { http } = backbone.edge("hk");
  const link = async (...token) => `${http}/classroom/math?token=${await tokenOf(backbone, ...token)}`;
  setLink("--delay", "150ms");
  const teacher = await Page.open(await link("ms-li"), "1366,768", SCRIPT);
  undo.push(() => teacher.close());
  const student = await teacher.window(await link("anna"), SCRIPT, true);
  await resize(student, 390, 664);
  const others = await Promise.all(Array.from({ length: 28 }, async (_, n) => connect({ urls: [http], room: "math", token: await tokenOf(backbone, "anna", `s${n}`) })));
  undo.push(() => others.forEach((client) => client.close()));
  await is(teacher, "she has joined", "$('#compose').dataset.member");
  for (const button of ["#tab-board", "#slides"]) await click(teacher, button);
  await choose(teacher, "Fractions.pdf", fromBase64(await printSlides(teacher, PAGES)));
  while (!await run(teacher, `!!$("#deck-list li:nth-child(2)") || seen("#deck-problem")`)) await sleep(500);
  for (const button of ["#deck-list li:nth-child(2) [data-action=show]", "#teach", "#go", "#record"]) await click(teacher, button);
  await is(student, "she sees the teacher", "$('.tile video.front')?.currentTime > 0");

  const shows = (page, number, strokes) => is(page, `page ${number} with ${strokes} strokes`, `$("#board").dataset.slide?.endsWith("/${number}") && $("#board").dataset.strokes === "${strokes}"`);
  const chat = (n) => others[n % others.length].publish(say(`Question ${n}: why does the denominator stay the same?`));
  const measured = { 2: [teacher, "teacher, start"], 3: [student, "student, start"], [PAGES - 1]: [teacher, "teacher, end"], [PAGES]: [student, "student, end"] };
  for (let number = 1; number <= PAGES; number++) {
    // A measured page is turned to, and gets its first 40 strokes and its chat at a human pace.
    const [page, name] = measured[number] ?? [];
    const paced = page ? 40 : 0;
    if (page) await sleep(2_000).then(() => slow(page, 4)).then(() => page.eval("tasks.length = 0"));
    if (number > 1) await click(teacher, "#page-on");
    await shows(teacher, number, 0);
    for (let n = 0; n < paced; n++) await Promise.all([teacher.eval(`scribble(${n}, ${n + 1})`), n < CHAT_PER_PAGE && chat(n), sleep(300)]);
    if (page) {
      const tasks = await page.eval("tasks");
      await slow(page, 1);
      await page.call("HeapProfiler.collectGarbage");
      const [{ usedSize }, { nodes }] = [await page.call("Runtime.getHeapUsage"), await page.call("Memory.getDOMCounters")];
      console.log(`${name}: heap ${(usedSize / 1e6).toFixed(1)} MB, ${nodes} DOM nodes, ${tasks.length} tasks over 50 ms, the longest ${Math.max(0, ...tasks)} ms`);
    } else await Promise.all(Array.from({ length: CHAT_PER_PAGE }, (_, n) => chat(n)));
    await teacher.eval(`scribble(${paced}, ${PER_PAGE})`);
    if (number % (PAGES / 10) === 1) {
      await run(teacher, `$("#question").value = "Poll ${number}"; $("#options").value = "yes\\nno"; $("#ask").requestSubmit()`);
      await is(student, "she is asked", `seen("#poll h2") === "Poll ${number}"`);
      for (const button of ["#poll .option", "#tab-chat"]) await click(student, button);
    }
    if (number % (PAGES / 20) === 1) await click(teacher, "#members [data-member=s0] [data-action=invite], #stage [data-member=s0] [data-action=remove]");
    await shows(student, number, PER_PAGE);
    assert.equal(await run(teacher, "seen('#alert')"), null);
  }
  console.log(`state: ${others[0].state.size} keys, ${(JSON.stringify([...others[0].state]).length / 1e6).toFixed(2)} MB of JSON`);

  await student.call("Page.close");
  setLink("--delay", "25ms", "--rate", "10");
  for (const rate of [1, 4]) {
    const times = [];
    for (let n = 0; n < 5; n++) {
      const late = await teacher.window("about:blank", SCRIPT, true);
      await resize(late, 390, 664);
      await sleep(1_000);
      await slow(late, rate);
      await late.call("Page.navigate", { url: await link("anna", `late${n}`) });
      await sleep(4_000);
      times.push(Math.round(await is(late, "the latecomer sees the page", "window.shownAt")));
      await late.call("Page.close");
    }
    console.log(`latecomer, CPU slowed ${rate} times: ${times.sort((a, b) => a - b).join(", ")} ms`);
  }
  await teacher.call("Page.navigate", { url: `${await link("ms-li")}&replay=latest` });
  await is(teacher, "the replay plays", "$('#replay').dataset.phase === 'playing'");
  await run(teacher, `$("#seek").value = $("#seek").max - 3_000; $("#seek").dispatchEvent(new Event("change"))`);
  await shows(teacher, PAGES, PER_PAGE);
});
