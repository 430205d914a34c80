// The first frame on the classroom page: it connects while its script loads, and gets the image of a still screen.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { test } from "node:test";
import { Backbone, within } from "../../backbone.mjs";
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

/** Counts the notices that come in place of a frame. */
const STILLS = `{
  const { createDataChannel } = RTCPeerConnection.prototype;
  window.stills = 0;
  RTCPeerConnection.prototype.createDataChannel = function (label) {
    const channel = createDataChannel.call(this, label);
    channel.addEventListener("message", ({ data }) => { stills += data.includes("still"); });
    return channel;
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

test("a latecomer gets the image of a screen that no longer changes, and keeps it without further frames", async (t) => {
  const backbone = await Backbone.start(["hk"]);
  const undo = [() => backbone.stop()];
  t.after(async () => { for (const step of undo.reverse()) await step(); });
  const { http, rtmp } = backbone.edge("hk");
  const [teacher, anna] = [await tokenOf(backbone, "ms-li"), await tokenOf(backbone, "anna")];
  const options = "-v error -re -f lavfi -i testsrc2=size=320x180:rate=10 -c:v libx264 -tune zerolatency -g 20 -pix_fmt yuv420p -flush_packets 1 -f flv";
  const encoder = spawn("ffmpeg", [...options.split(" "), `${rtmp}/live/math/slides?content=screen&token=${teacher}`], { stdio: "ignore" });
  undo.push(() => encoder.kill("SIGKILL"));
  await within("it is published", async () => (await (await fetch(`${http}/rooms/math?token=${anna}`)).json()).streams.length > 0);
  encoder.kill("SIGSTOP");

  const page = await browser(undo)(`${http}/classroom/math?via=webrtc&token=${anna}`, STILLS);
  await is(page, "she sees it over WebRTC", "[...document.querySelectorAll('.tile video.front')].some((it) => it.srcObject && it.videoWidth > 0)");
  await run(page, "stills = 0");
  await is(page, "the edge leaves out its repetitions", "stills >= 5");
  assert.equal(await run(page, "seen('#notice')"), null);
});
