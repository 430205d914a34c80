// Driving the classroom page in Chromium.

import { readFile } from "node:fs/promises";
import { within } from "./backbone.mjs";
import { Page } from "./chromium.mjs";

export const DEVICES = await readFile(new URL("devices.js", import.meta.url), "utf8");

/** In the expressions, `$` finds an element, and `seen` gives its text if it is rendered. */
export const run = (page, expression) => page.eval(`{
  const $ = (it) => document.querySelector(it);
  const seen = (it) => ($(it)?.checkVisibility() ? $(it).innerText : null);
  ${expression} }`);
/** Waits until an expression holds, also across a reload. */
export const is = (page, what, expression) => within(what, () => run(page, `document.readyState === "complete" && !!$("#raise") && (${expression})`)
  .catch((error) => { if (!/navigated|context was destroyed/.test(error.message)) throw error; }));
/** Clicks as soon as there is something to click on. */
export const click = (page, where) => is(page, `${where} can be clicked`, `[$(${JSON.stringify(where)})].some((it) => it && !it.hidden && !it.disabled && !it.click())`);
export const say = (page, text) => run(page, `$("#text").value = ${JSON.stringify(text)}; $("#compose").requestSubmit()`);

/** Returns a function that opens a URL in another window of one browser. */
export function browser(undo) {
  let first;
  return async (url, script) => {
    const page = await (first ? first.window(url, script) : Page.open(url, undefined, script));
    if (!first) undo.push(() => page.close());
    first ??= page;
    await is(page, "the page is in the room", "!$('#raise').disabled");
    return page;
  };
}
