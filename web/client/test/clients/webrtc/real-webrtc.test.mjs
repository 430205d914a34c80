// `publish` and `watch` over WebRTC at the edges of a real backbone.

import { test } from "node:test";
import { Backbone, within } from "../../backbone.mjs";
import { openMediaPage, plays } from "../../media-page.mjs";

test("a camera goes on over another network, and at another edge when its own is killed", async (t) => {
  const backbone = await Backbone.start(["cn-shanghai", "hk"]);
  t.after(() => backbone.stop());
  const [shanghai, hk] = [backbone.edge("cn-shanghai"), backbone.edge("hk")];
  const page = await openMediaPage(t, [shanghai.http, hk.http]);
  // All requests, to see which sessions are opened.
  await page.eval(`(() => { const real = fetch; window.requests = []; window.fetch = async (url, init) => { const answer = await real(url, init); requests.push([init?.method ?? "GET", answer.status]); return answer; }; })(), publish(), watch(), 1`);
  await plays(page);

  await page.eval("dispatchEvent(new Event('online')), 1");
  await within("both sessions have new ICE credentials", () => page.eval("requests.filter((it) => it.join() === 'PATCH,200').length >= 2"));
  await plays(page);

  backbone.longspan("lab", "node", "kill", shanghai.id);
  await within("both are at the other edge", () => page.eval(`publisher.url === ${JSON.stringify(hk.http)} && viewer.url === publisher.url`));
  await plays(page);

  // Chromium encodes fewer simulcast layers of a small source, and leaves out the last ones.
  const arrives = (width) => within(`a source of ${width} pixels arrives at that size`, () => page.eval(`document.querySelector("video.front")?.videoWidth === ${width}`));
  await page.eval("publisher.replace({ audio: true, video: { width: 640, height: 360 } })");
  await arrives(640);
  await page.eval("publisher.media.getVideoTracks()[0].applyConstraints({ width: 400, height: 224 })");
  await arrives(400);

  await page.eval("viewer.close(), watch(), 1");
  await plays(page);
  await page.eval("viewer.close(), 1");
  const views = () => JSON.parse(backbone.longspan("node", "ls", "-o", "json")).flatMap(({ status }) => status?.views ?? []);
  await within("the controller knows of a view", () => views().some((it) => it.views > 0));
});
