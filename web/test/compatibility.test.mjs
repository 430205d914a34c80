// The classroom, the check page, their scripts and the client need nothing that the browsers in browsers.mjs lack.
import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { transformSync } from "esbuild";
import { TARGET } from "../browsers.mjs";
import { newInBundle, newInSources, newInStyle } from "./compatibility.mjs";

const root = fileURLToPath(new URL("..", import.meta.url));
const read = (file) => readFileSync(root + file, "utf8");
const inline = (page, tag) => [...read(page).matchAll(new RegExp(`<${tag}>(.*?)</${tag}>`, "gs"))].map(([, text]) => text);

const PAGES = ["dist/index.html", "dist/check.html"];
const HLS = `dist/${readdirSync(`${root}dist`).find((file) => file.startsWith("hls-"))}`;
const P2P = "dist/p2p.js";

test("the sources use newer APIs only where they work without them", () => {
  const entries = ["client/src/index.ts", "src/classroom/head.ts", "src/classroom/load.ts", "src/classroom/main.ts", "src/check/main.ts", "src/p2p/main.ts", "src/p2p/tracker-client.ts"];
  assert.deepEqual(newInSources(root, entries), [
    "client/src/abort.ts: AbortSignal.reason",
    "client/src/abort.ts: AbortSignal.timeout",
    "client/src/media/feed.ts: abort(reason)", // only the text of an error
    "client/src/media/screen.ts: HTMLMediaElement.disableRemotePlayback", // only assigned
    "client/src/media/screen.ts: HTMLVideoElement.requestVideoFrameCallback",
    "client/src/replay/segments.ts: HTMLMediaElement.disableRemotePlayback",
    "src/classroom/awake.ts: Navigator.wakeLock",
    "src/classroom/awake.ts: WakeLock.request",
    "src/classroom/board/pen.ts: PointerEvent.getCoalescedEvents",
    "src/classroom/layout.ts: Document.exitFullscreen", // the main area still fills the window
    "src/classroom/layout.ts: Document.fullscreenElement",
    "src/classroom/layout.ts: Element.requestFullscreen",
    "src/classroom/replay-position.ts: PerformanceNavigationTiming.type", // the same link then continues, as after a reload
    "src/classroom/studio.ts: MediaDevices.getDisplayMedia", // its button is hidden
  ]);
});

test("the bundled libraries use newer APIs only where they work without them", () => {
  // `dispose` is a method of p2p-media-loader's own class.
  assert.deepEqual(newInBundle(read(P2P)), [".dispose()", "AbortSignal.timeout"]);
  assert.deepEqual(newInBundle(read(HLS)), [".randomUUID()", "SharedArrayBuffer", "self.ManagedMediaSource"]);
});

test("the built scripts have no newer syntax", () => {
  // Chromium has had `?.` since version 80. esbuild lowers it until 91 for a bug with spread arguments.
  const oldest = { target: TARGET, supported: { "optional-chain": true } };
  const client = readdirSync(`${root}client/dist`, { recursive: true }).filter((file) => file.endsWith(".js")).map((file) => `client/dist/${file}`);
  for (const file of [...PAGES, "dist/classroom.js", HLS, P2P, ...client]) {
    const code = PAGES.includes(file) ? inline(file, "script").join("\n") : read(file);
    assert.ok(transformSync(code, oldest).code === transformSync(code).code, `${file} has syntax that esbuild would lower`);
    // esbuild turns such a literal into `new RegExp`, which throws when it runs.
    assert.ok(!/\(\?<[=!]/.test(code), `${file} has a lookbehind`);
  }
});

test("the styles use newer features only as refinements", () => {
  const style = PAGES.flatMap((page) => inline(page, "style")).join("");
  assert.deepEqual(newInStyle(style).filter((it) => !it.startsWith("cursor:")), [
    // A browser drops the whole rule for these, so they must not share one with a selector that it needs.
    "::backdrop", ":focus-visible", ":has", ":modal",
    "accent-color", "aspect-ratio", "aspect-ratio:auto", "container-type", "container-type:inline-size", "cqw", "dvh", "overflow-wrap:anywhere",
    "resize", "resize:none", "scrollbar-color", "scrollbar-width", "scrollbar-width:none", "scrollbar-width:thin", "user-select",
  ]);
});

test("the message for older browsers is ES5", () => {
  for (const page of PAGES) {
    const code = inline(page, "script").at(-1);
    assert.match(code, /too-old/);
    assert.equal(transformSync(code, { target: "es5" }).code, transformSync(code).code);
  }
});
