// `publish` and `watch` over WebRTC in Chromium, with edges that the test breaks.

import assert from "node:assert/strict";
import { test } from "node:test";
import { within } from "../../backbone.mjs";
import { openMediaPage as open, plays } from "../../media-page.mjs";

test("a camera is published and watched, and both go on when their edge is killed", async (t) => {
  const page = await open(t);
  await page.eval("publish(), 1");
  await within("it is published", () => page.eval("publisher.phase === 'open'"));
  assert.equal(await page.eval("publisher.media.getTracks().length"), 2);
  await page.eval("watch(), 1");
  await plays(page);
  assert.equal(await page.eval("viewer.transport"), "webrtc");

  await page.eval("edges[0].kill(), 1");
  await within("the publisher is at the other edge", () => page.eval("publisher.url === edges[1].url && publisher.phase === 'open'"));
  await within("the viewer is at the other edge", () => page.eval("viewer.url === edges[1].url"));
  await plays(page);
});

test("an edge that is drained is left before it stops", async (t) => {
  const page = await open(t);
  await page.eval("publish(), watch(), 1");
  await plays(page);
  await page.eval("edges[0].isListed = false, 1");
  await within("both are at the other edge", () => page.eval("publisher.url === edges[1].url && viewer.url === edges[1].url"));
  await plays(page);
  await within("the old sessions are ended", () => page.eval("edges[0].sessions.size === 0"));
  // Without an error it is a silence, which a busy machine has by itself.
  assert.deepEqual(await page.eval("log.filter(({ phase, error }) => phase === 'reconnecting' && error)"), []);
});

test("a refusal says why, and a token that a function gives is renewed", async (t) => {
  const page = await open(t);
  await page.eval("edges.forEach((it) => { it.denies = { status: 406, error: 'b_frames' }; }), watch(), 1");
  await within("the viewer says why", () => page.eval("log.some(({ type, error }) => type === 'status' && error?.code === 'b_frames')"));
  await page.eval("edges.forEach((it) => { it.denies = { status: 403, error: 'token_invalid' }; }), publish({ token: 'old' }), 1");
  await within("the publisher is closed", () => page.eval("publisher.phase === 'closed'"));
  assert.equal(await page.eval("log.findLast(({ type }) => type === 'status').error.code"), "token_invalid");
  assert.equal(await page.eval("publisher.media.getTracks().every(({ readyState }) => readyState === 'ended')"), true);

  await page.eval("window.asked = 0; publish({ token: async () => `token-${++asked}` }), 1");
  await within("it asks again", () => page.eval("asked > 1"));
  await page.eval("edges.forEach((it) => { it.denies = null; }), 1");
  await within("it is published", () => page.eval("publisher.phase === 'open'"));
  assert.match(await page.eval("edges.flatMap(({ requests }) => requests).findLast(({ method }) => method === 'POST').headers.authorization"), /^Bearer token-\d+$/);
});

test("a camera is switched off and on in the same session", async (t) => {
  const page = await open(t);
  await page.eval("publish(), watch(), 1");
  await plays(page);
  await page.eval("publisher.replace({ audio: true })");
  assert.deepEqual(await page.eval("publisher.media.getTracks().map(({ kind }) => kind)"), ["audio"]);
  await page.eval("publisher.replace({ audio: true, video: true })");
  await plays(page);
  const requests = await page.eval("edges[0].requests.filter(({ path }) => path.startsWith('/whip')).map(({ method }) => method)");
  // On a busy machine a session falls silent; it is replaced only after an attempt to restart it.
  assert.match(requests.join(), /^POST($|,PATCH)/);
  const offer = (protocol) => `edges.flatMap((it) => it.requests).findLast(({ method, path }) => method === 'POST' && path.startsWith('/${protocol}'))`;
  assert.match(await page.eval(`${offer("whep")}.body`), /[ ;]stereo=1/);

  assert.equal(await page.eval(`${offer("whip")}.search`), "");
  await page.eval("navigator.mediaDevices.getUserMedia({ video: true }).then((it) => { it.getTracks()[0].contentHint = 'detail'; return publisher.replace(it); })");
  await within("a screen in the camera's place is announced as one", () => page.eval(`${offer("whip")}.search === '?content=screen'`));
});

test("a microphone without a camera is heard, and a camera that comes later is seen", async (t) => {
  const page = await open(t);
  await page.eval("publish({ media: { audio: true } }), watch(), 1");
  await within("the sound is played", () => page.eval("viewer.transport === 'webrtc' && document.querySelector('video.front').currentTime > 0.5"));
  await page.eval("publisher.replace({ audio: true, video: true })");
  await plays(page);

  await page.eval("window.unplugged = publisher.media.getAudioTracks()[0]; unplugged.enabled = false; unplugged.stop(); unplugged.dispatchEvent(new Event('ended'))");
  await within("the default microphone takes over", () => page.eval("publisher.media.getAudioTracks()[0] !== unplugged"));
  assert.deepEqual(await page.eval("publisher.media.getTracks().map(({ kind, readyState, enabled }) => [kind, readyState, enabled]).sort()"), [["audio", "live", false], ["video", "live", true]]);

  /** Publishes camera and microphone after `fault`, and returns what is left out and why. */
  const degraded = async (fault) => {
    await page.eval(`publisher.close(); log.length = 0; { ${fault} } publish(); 1`);
    await within("the rest is published", () => page.eval("publisher.phase === 'open'"));
    return page.eval("log.filter(({ type }) => type === 'degraded').map(({ kind, error }) => kind + ' ' + error.code).join()");
  };
  await page.eval("window.real = navigator.mediaDevices.getUserMedia.bind(navigator.mediaDevices), 1");
  const fails = (kind, name) => `navigator.mediaDevices.getUserMedia = (it) => it.${kind} ? Promise.reject(new DOMException("", "${name}")) : real(it);`;
  assert.equal(await degraded(fails("video", "NotReadableError")), "video media_busy");
  assert.equal(await degraded(fails("audio", "NotFoundError")), "audio media_missing");
  assert.equal(await degraded("navigator.mediaDevices.getUserMedia = real; RTCRtpSender.getCapabilities = () => ({ codecs: [] });"), "video unsupported_codec");
  assert.doesNotMatch(await page.eval("edges[0].requests.findLast(({ path, body }) => body && path.startsWith('/whip')).body"), /m=video/);
});
