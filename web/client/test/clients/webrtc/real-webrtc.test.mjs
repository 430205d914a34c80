// `publish` and `watch` over WebRTC at the edges of a real backbone.

import { spawn } from "node:child_process";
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

test("the edge drops the video of a camera that is off, although the browser keeps sending", async (t) => {
  const backbone = await Backbone.start(["hk"]);
  t.after(() => backbone.stop());
  const page = await openMediaPage(t, [backbone.edge("hk").http]);
  await page.eval(`(async () => {
    const { replaceTrack, setParameters } = RTCRtpSender.prototype;
    RTCRtpSender.prototype.replaceTrack = async function (track) { if (track) await replaceTrack.call(this, track); };
    RTCRtpSender.prototype.setParameters = async function (it) { if (it.encodings[0].active) await setParameters.call(this, it); };
    window.media = await navigator.mediaDevices.getUserMedia({ audio: true, video: { width: 320, height: 180 } });
    window.brightness = () => {
      const canvas = new OffscreenCanvas(8, 8).getContext("2d");
      canvas.drawImage(document.querySelector("video.front"), 0, 0, 8, 8);
      return Math.max(...canvas.getImageData(0, 0, 8, 8).data.filter((_, at) => at % 4 < 3));
    };
    publish({ media, session: new longspan.SharedSession({ room: "room" }) });
    watch({ transports: ["mp4"] });
  })()`);
  await plays(page);
  await within("the camera is seen", () => page.eval("brightness() > 50"));
  await page.eval("publisher.replace(new MediaStream(media.getAudioTracks()))");
  await within("viewers get black", () => page.eval("brightness() < 10"));
  await page.eval("publisher.replace(media)");
  await within("the camera is seen again", () => page.eval("brightness() > 50"));
});

test("a latecomer to video with intra refresh gets it over another transport, or is told why not", async (t) => {
  const backbone = await Backbone.start(["hk"]);
  t.after(() => backbone.stop());
  const { http, rtmp } = backbone.edge("hk");
  const encoder = spawn("ffmpeg", ["-re", "-f", "lavfi", "-i", "testsrc2=size=320x180:rate=15", "-f", "lavfi", "-i", "sine", "-c:a", "aac", "-c:v", "libx264", "-preset", "veryfast",
    "-tune", "zerolatency", "-x264-params", "intra-refresh=1:keyint=15", "-pix_fmt", "yuv420p", "-f", "flv", `${rtmp}/live/room/anna`], { stdio: "ignore" });
  t.after(() => encoder.kill("SIGKILL"));
  const page = await openMediaPage(t, [http]);
  await within("its only complete key frame is past", async () => /#EXTINF[^]*#EXTINF[^]*#EXTINF/.test(await (await fetch(`${http}/hls/room/anna/index.m3u8`)).text()));
  await page.eval(`watch({ transports: ["webrtc", "mp4"] }), 1`);
  await within("the viewer learns why", () => page.eval(`log.some((it) => it.problem?.reason === "video_undecodable")`));
  await within("it plays, or the reason stays", () => page.eval(`pictures() > 5 || log.findLast(({ type }) => type === "problem").problem !== null`));
});
