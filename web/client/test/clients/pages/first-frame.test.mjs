// The classroom page connects while its script loads.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Backbone } from "../../backbone.mjs";
import { browser, click, DEVICES, is, run } from "../../classroom-page.mjs";
import { tokenOf } from "../../tokens.mjs";

/** Notes the number of streams in each request that opens a session. */
const OFFERS = `{
  const real = fetch;
  window.offers = [];
  window.fetch = (url, init) => {
    if (init?.method === "POST" && String(url).includes("/webrtc/")) offers.push(JSON.parse(init.body).streams.length);
    return real(url, init);
  };
}`;

test("a latecomer watches in the session that the page's head has opened, and one who is early gets another", async (t) => {
  const backbone = await Backbone.start(["hk"]);
  const undo = [() => backbone.stop()];
  t.after(async () => { for (const step of undo.reverse()) await step(); });
  const window = browser(undo);
  const open = async (member, script) => window(`${backbone.edge("hk").http}/classroom/math?via=webrtc&token=${await tokenOf(backbone, member)}`, script);
  const sees = (page) => is(page, "she sees the teacher", "$('.tile video.front')?.videoWidth > 0");
  const [teacher, early] = [await open("ms-li", DEVICES), await open("anna", OFFERS)];
  await click(teacher, "#teach");
  await click(teacher, "#go");
  await sees(early);
  assert.deepEqual(await run(early, "offers.slice(0, 2)"), [0, 1]);
  await early.call("Page.close");

  const late = await open("anna", OFFERS);
  await sees(late);
  assert.deepEqual(await run(late, "offers"), [0]);
});
