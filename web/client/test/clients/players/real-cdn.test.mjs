// The classroom page behind nginx, configured as in docs/operator/cdn.md. It also prints the delay and how long the video stood
// still, which mean something on an idle machine only.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { copyFile, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { Backbone, within } from "../../backbone.mjs";
import { Page } from "../../chromium.mjs";
import { freePort } from "../../ports.mjs";
import { tokenOf } from "../../tokens.mjs";

const path = (name) => fileURLToPath(new URL(`../../../../../${name}`, import.meta.url));
const NGINX = process.env.LONGSPAN_TEST_NGINX ?? "/usr/sbin/nginx";
/** Four seconds of the lesson: more than the player holds. */
const FRAMES = 100;

/** Keeps the times of all frames in `shown`, their elements in `players`, and the URLs of delivered HLS files in `files`. */
const RECORD = `Object.assign(window, { shown: [], players: new Set(), files: [] });
  new PerformanceObserver((list) => {
    for (const { name, responseStatus } of list.getEntries()) if (responseStatus === 200 && /m3u8|m4s/.test(name)) files.push(name);
  }).observe({ type: "resource" });
  setInterval(() => document.querySelectorAll("video:not(.recorded)").forEach((video) => {
    video.classList.add("recorded");
    video.requestVideoFrameCallback(function next(now) {
      shown.push(now);
      players.add(video.src);
      video.requestVideoFrameCallback(next);
    });
  }), 50)`;

async function startNginx(directory, edge) {
  const address = `127.0.0.1:${await freePort()}`;
  const [, site] = /```nginx\n([^`]*)```/.exec(await readFile(path("docs/operator/cdn.md"), "utf8"));
  await writeFile(join(directory, "site.conf"), site
    .replace(/edge-\d\.example\.org:8080/g, new URL(edge).host).replace("listen 80", `listen ${address}`).replace("/var/cache/longspan", "cache"));
  await copyFile(path("tests/nginx.conf"), join(directory, "nginx.conf"));
  return { url: `http://${address}`, process: spawn(NGINX, ["-p", directory, "-c", "nginx.conf"], { stdio: "inherit" }) };
}

test("the page renews its path at the CDN, and plays on from an edge when the CDN freezes or is gone", async (t) => {
  const backbone = await Backbone.start(["hk"]);
  const undo = [() => backbone.stop()];
  t.after(async () => { for (const it of undo.reverse()) await it(); });
  const edge = backbone.edge("hk");
  const nginx = await startNginx(backbone.data, edge.http);
  undo.push(() => nginx.process.kill("SIGKILL"));
  const encoder = spawn("ffmpeg", ["-re", "-stream_loop", "-1", "-i", path("lab/sample/sample-lesson.flv"), "-c", "copy", "-f", "flv", `${edge.rtmp}/live/math/teacher`], { stdio: "ignore" });
  undo.push(() => encoder.kill("SIGKILL"));
  backbone.longspan("cdn", "set", "math", "--url", nginx.url, "--ttl", "9s");
  const token = await tokenOf(backbone, "anna");
  await within("the CDN has the stream", async () => {
    const { cdn } = await (await fetch(`${edge.http}/hls/math/teacher/cdn.json?token=${token}`)).json();
    return cdn && fetch(`${cdn.url}index.m3u8`).then(({ ok }) => ok, () => false);
  });
  const page = await Page.open(`${edge.http}/classroom/math?token=${token}`, undefined, RECORD);
  undo.push(() => page.close());

  const files = () => page.eval("window.files ?? []");
  const paths = async () => new Set((await files()).filter((it) => it.startsWith(nginx.url)).map((it) => it.split("/")[7]));
  const plays = async (frames = FRAMES) => {
    const before = await page.eval("window.shown?.length ?? 0");
    await within("it shows frames", () => page.eval(`window.shown?.length > ${before + frames}`));
  };
  /** Checks that the player that is there now continues through `what`. */
  const continues = async (name, what) => {
    await page.eval("shown = shown.slice(-1), players.clear(), files = []");
    await what();
    assert.equal(await page.eval("players.size"), 1, `${name}: the player was not restarted`);
    const still = await page.eval("Math.round(Math.max(...shown.slice(1).map((time, i) => time - shown[i])))");
    const delay = await page.eval(`document.getElementById("delay").textContent`);
    t.diagnostic(`${name}: delay ${delay}; longest time without a new frame ${still} ms`);
  };

  await within("a small class watches through the CDN", async () => (await paths()).size > 0);
  await plays(FRAMES / 2);
  await continues("renewal", async () => {
    // One exchange gives two.
    await within("it uses further paths", async () => (await paths()).size > 3);
    const all = await files();
    t.diagnostic(`${all.filter((it) => it.startsWith(nginx.url)).length} of ${all.length} files came from the CDN`);
    assert.ok(all.every((it) => !it.startsWith(nginx.url) || !it.includes(token)), "the CDN gets no token");
  });
  await continues("frozen CDN", async () => {
    nginx.process.kill("SIGSTOP");
    await within("parts come from the edge", async () => (await files()).some((it) => it.startsWith(edge.http) && it.includes(".m4s")));
    await plays();
  });

  nginx.process.kill("SIGKILL");
  await page.eval("window.isOld = true, location.reload()");
  await within("the page is loaded again", () => page.eval("!window.isOld").catch(() => false));
  await plays(10);
  assert.equal(await page.eval(`document.getElementById("transport").textContent`), "HLS");
});
