// What the page's player does with media that changes, breaks or is unknown, in Chromium.

import assert from "node:assert/strict";
import { test } from "node:test";
import { within } from "../../backbone.mjs";
import { Page } from "../../chromium.mjs";
import { Edge } from "../../edge.mjs";

const FRONT = "document.querySelector('video.front')";

/** A page on an edge of the test's own; both end with the test. */
async function open(t, media, change, script = "") {
  const edge = await Edge.start();
  t.after(() => edge.stop());
  edge.script = script;
  edge.play(media, change);
  const page = await Page.open(`${edge.http}/classroom/room`);
  t.after(() => page.close());
  const seen = () => page.eval(`(() => { const it = ${FRONT}; return it && {
    time: it.currentTime, pictures: it.getVideoPlaybackQuality().totalVideoFrames, sound: it.webkitAudioDecodedByteCount, muted: it.muted, isNew: !it.old }; })()`);
  /** Waits until another video element is in front than at the last call, and plays these kinds of media. */
  const plays = async (kinds) => {
    await within(`${kinds} are played by a new element`, async () => {
      const before = await seen();
      if (!before?.isNew) return false;
      await new Promise((resolve) => setTimeout(resolve, 300));
      const now = await seen();
      return now.time > before.time && (!kinds.includes("pictures") || now.pictures > before.pictures) && (!kinds.includes("sound") || now.sound > before.sound);
    });
    await page.eval(`for (const it of document.querySelectorAll('video')) it.old = it === ${FRONT}; 1`);
  };
  const click = () => page.call("Runtime.evaluate", { expression: "document.getElementById('unmute').click()", userGesture: true });
  return { edge, page, plays, seen, click };
}

test("a new init segment in a running stream changes the codecs", async (t) => {
  const { edge, plays } = await open(t, "pictures");
  await plays("pictures");
  for (const kinds of ["pictures and sound", "pictures", "sound", "sound in Opus", "pictures and sound"]) {
    edge.play(kinds);
    await plays(kinds);
  }
  assert.ok(edge.requests.includes("/school/live/room/teacher.mp4?audio=opus"));
  assert.equal(edge.opened, 1, "over one connection");
});

test("mute applies to the element in front, without video too", async (t) => {
  const { edge, plays, seen, click } = await open(t, "sound");
  await plays("sound");
  assert.equal((await seen()).muted, true);
  await click();
  assert.equal((await seen()).muted, false);
  edge.play("pictures and sound");
  await plays("pictures and sound");
  assert.equal((await seen()).muted, false);
  await click();
  edge.play("sound");
  await plays("sound");
  assert.equal((await seen()).muted, true);
});

test("sound continues in a hidden tab when the media changes", async (t) => {
  const { edge, page, plays, click } = await open(t, "pictures and sound");
  await plays("pictures and sound");
  await click();
  await page.turn("minimized");
  edge.play("pictures and sound");
  await plays("sound");
});

test("playback restarts after a browser error", async (t) => {
  const { edge, page, plays } = await open(t, "pictures and sound");
  await plays("pictures and sound");
  // A full buffer.
  await page.eval(`(() => {
    const real = SourceBuffer.prototype.appendBuffer;
    SourceBuffer.prototype.appendBuffer = function () { SourceBuffer.prototype.appendBuffer = real; throw new DOMException("full", "QuotaExceededError"); };
  })()`);
  await plays("pictures and sound");
  // An invalid picture, whose length is too large, once a second.
  let boxes = 0;
  edge.play("pictures", (box, type) => {
    if (type === "mdat" && ++boxes === 40) box.fill(0xff, 8, 12);
    return box;
  });
  await plays("pictures");
  await within("the broken one is sent", () => boxes > 40);
  await plays("pictures");
  assert.equal(edge.opened, 1, "over one connection");
});

test("unsupported codecs are named, and later supported media is played", async (t) => {
  const { edge, page, plays } = await open(t, "pictures", (box, type) => (
    type === "moov" ? Buffer.from(box.toString("latin1").replace("avc1", "vvc1"), "latin1") : box));
  const notice = () => page.eval("[...document.querySelectorAll('#notice:not([hidden])')].map((it) => it.textContent).join()");
  await within("it is named", async () => (await notice()).includes("cannot play vvc1"));
  edge.play("pictures and sound");
  await plays("pictures and sound");
  assert.equal(await notice(), "");

  // Beyond the transcoding limit the other transports are tried, and the tile gives the reason.
  const note = () => page.eval("document.querySelector('.tile .note').textContent");
  edge.refusal = "too_many_transcodes";
  edge.server.closeAllConnections();
  await within("the reason is shown", async () => (await note()).includes("limit for audio conversion"));
  await within("WebRTC is tried", () => edge.requests.includes("/school/whep/room/teacher"));
  edge.refusal = null;
  await plays("pictures and sound");
  assert.equal(await note(), "");
});

test("playback returns to the live edge after gaps, jumps and a suspended page", async (t) => {
  let jump = 0n;
  const jumps = (box, type) => {
    if (type !== "moof") return box;
    for (let at = box.indexOf("tfdt"); at > 0; at = box.indexOf("tfdt", at + 4)) {
      assert.equal(box[at + 4], 1, "64 bits (ISO/IEC 14496-12 §8.8.12)");
      box.writeBigUInt64BE(box.readBigUInt64BE(at + 8) + jump, at + 8);
    }
    return box;
  };
  const { edge, page, plays, seen } = await open(t, "pictures", jumps);
  await plays("pictures");
  const goesOn = async (what) => {
    const before = await seen();
    await within(`it goes on after ${what}`, async () => {
      const now = await seen();
      const lag = await page.eval(`(() => { const { buffered, currentTime } = ${FRONT}; return buffered.length ? buffered.end(buffered.length - 1) - currentTime : Infinity; })()`);
      // Each element counts its own pictures.
      return (now.isNew ? now.pictures : now.pictures - before.pictures) > 25 && lag < 1.5;
    });
  };
  const second = 12_800n; // of this muxer at 25 pictures a second
  for (const [what, by] of [["a hole of 3 s", 3n], ["a jump by an hour", 3_600n], ["a jump back", -3_000n]]) {
    jump += by * second;
    await goesOn(what);
  }
  assert.equal(edge.opened, 1, "over one connection");
  // As a phone does it: the page is hidden, then suspended.
  await page.turn("minimized");
  await page.call("Page.setWebLifecycleState", { state: "frozen" });
  await new Promise((resolve) => setTimeout(resolve, 8_000));
  await page.call("Page.setWebLifecycleState", { state: "active" });
  await page.turn("normal");
  await goesOn("8 s of sleep");
});

test("a browser that forbids autoplay is told to be touched once", async (t) => {
  // As the browsers inside some apps do it, which forbid it without sound, too.
  const { page, plays } = await open(t, "pictures and sound", undefined, `
    const { play } = HTMLMediaElement.prototype;
    let isTouched = false;
    addEventListener("click", () => { isTouched = true; }, true);
    Object.defineProperty(HTMLMediaElement.prototype, "autoplay", { set() {} });
    HTMLMediaElement.prototype.play = function () { return isTouched ? play.call(this) : Promise.reject(new DOMException("no", "NotAllowedError")); };`);
  const notice = () => page.eval("document.querySelector('#notice:not([hidden])')?.textContent ?? ''");
  await within("it says so", async () => await notice() === "Tap to play.");
  await page.eval("document.querySelector('.tile').click(); 1");
  await plays("pictures and sound");
  assert.equal(await notice(), "");
});
