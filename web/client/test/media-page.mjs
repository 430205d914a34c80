// A page with `publish` and `watch`, for tests in Chromium.

import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { within } from "./backbone.mjs";
import { Page } from "./chromium.mjs";

/** `urls` are edges; without them there are two inside the page (`fake-webrtc-edges.js`), which the test breaks. */
const html = (urls) => `<!doctype html><div id="view" style="width:640px;height:360px"></div><script type="module">
  ${urls ? `const edges = ${JSON.stringify(urls.map((url) => ({ url })))};` : 'import { edges } from "/test/fake-webrtc-edges.js";'}
  import * as longspan from "/dist/index.js";
  const log = [];
  const onEvent = (event) => { if (event.type !== "delay") log.push(event); };
  const options = { urls: edges.map(({ url }) => url), room: "room", stream: "anna" };
  Object.assign(window, {
    edges, log, longspan,
    publish: (more) => { window.publisher = longspan.publish({ ...options, onEvent, ...more }); },
    watch: (more) => { window.viewer = longspan.watch({ ...options, into: document.getElementById("view"), transports: ["webrtc"], onEvent, ...more }); },
    /** Pictures shown so far by the element in front. */
    pictures: () => document.querySelector("video.front")?.getVideoPlaybackQuality().totalVideoFrames ?? 0,
  });
</script>`;

/** Opens it; it ends with the test. `browser`: the options of `Page.open`. */
export async function openMediaPage(t, urls, browser = {}) {
  const server = createServer(async (request, answer) => {
    const isCode = /^\/(dist|test)\/[\w/-]+\.js$/.test(request.url);
    answer.setHeader("content-type", isCode ? "text/javascript" : "text/html");
    answer.end(isCode ? await readFile(new URL(`..${request.url}`, import.meta.url)) : html(urls));
  });
  await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
  t.after(() => server.close());
  const page = await Page.open(`http://127.0.0.1:${server.address().port}/`, undefined, undefined, browser);
  t.after(() => page.close());
  await within("the page is loaded", () => page.eval("!!window.watch"));
  return page;
}

/** Waits until the element in front shows new pictures. */
export async function plays(page) {
  const before = await page.eval("pictures()");
  // Each element counts its own.
  await within("new pictures are shown", () => page.eval(`pictures() > ${before} + 5 || (pictures() > 5 && pictures() < ${before})`));
}
