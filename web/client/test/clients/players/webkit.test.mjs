// The classroom page in WebKit.

import { spawn } from "node:child_process";
import { test } from "node:test";
import { Backbone, within } from "../../backbone.mjs";
import { is, run } from "../../classroom-page.mjs";
import { WebKitPage } from "../../webkit.mjs";

const TONE = "-re -f lavfi -i testsrc=size=160x90:rate=15 -f lavfi -i sine -c:v libx264 -preset ultrafast -tune zerolatency -pix_fmt yuv420p -g 30 -c:a aac";

test("a student in WebKit sees and hears the teacher by the plain link, and over HLS", async (t) => {
  const backbone = await Backbone.start(["hk"]);
  const undo = [() => backbone.stop()];
  t.after(async () => { for (const step of undo.reverse()) await step(); });
  const { http, rtmp } = backbone.edge("hk");
  const encoder = spawn("ffmpeg", [...TONE.split(" "), "-f", "flv", `${rtmp}/live/math/teacher`], { stdio: "ignore" });
  undo.push(() => encoder.kill("SIGKILL"));
  const page = await WebKitPage.start();
  undo.push(() => page.close());
  const isAudible = await page.desktop.monitorAudio();

  for (const [query, transport] of [["", "MP4"], ["?via=hls", "HLS"]]) {
    await page.open(`${http}/classroom/math${query}`);
    await is(page, `she sees ${transport}`, `$("#transport").textContent === "${transport}" && $("video.front")?.getVideoPlaybackQuality().totalVideoFrames > 10`);
    await run(page, "if ($('video.front').muted) $('#unmute').click()");
    await within(`she hears ${transport}`, isAudible);
    await page.open("about:blank");
    await within("the audio has stopped", () => !isAudible());
  }
});
