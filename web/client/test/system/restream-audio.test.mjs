// A restream with the video of one stream and the audio of another.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { test } from "node:test";
import { Backbone, within } from "../backbone.mjs";
import { publish } from "../lesson-kit.mjs";
import { tokenOf } from "../tokens.mjs";

test("a restream has another stream's audio while that is published, and else its own", async (t) => {
  const backbone = await Backbone.start(["hk"]);
  const undo = [() => backbone.stop()];
  t.after(async () => { for (const step of undo.reverse()) await step(); });
  const { rtmp, http } = backbone.edge("hk");
  const token = await tokenOf(backbone, "ms-li");
  const url = (stream) => `${rtmp}/live/math/${stream}?token=${token}`;
  undo.push(publish(url("screen"), "color=blue:s=160x90:r=5", "sine=400"));
  const startVoice = () => undo[undo.push(publish(url("voice"), "color=red:s=160x90:r=5", "sine=1000")) - 1];
  const stopVoice = startVoice();
  backbone.longspan("restream", "add", "math", "screen", url("both"), "--audio", "voice");
  const flv = `${http}/live/math/both.flv?token=${token}`;
  await within("it arrives", async () => (await (await fetch(`${http}/rooms/math?token=${token}`)).json()).streams.some(({ stream }) => stream === "both"));

  const player = spawn("ffmpeg", ["-v", "error", "-analyzeduration", "1", "-i", flv, "-ac", "1", "-ar", "8000", "-f", "s16le", "-flush_packets", "1", "pipe:1",
    "-s", "2x2", "-pix_fmt", "rgb24", "-f", "rawvideo", "-flush_packets", "1", "pipe:3"], { stdio: ["ignore", "pipe", "inherit", "pipe"] });
  undo.push(() => player.kill("SIGKILL"));
  let [pcm, video] = [Buffer.alloc(0), Buffer.alloc(0)];
  player.stdout.on("data", (data) => { pcm = Buffer.concat([pcm, data]); });
  player.stdio[3].on("data", (data) => { video = Buffer.concat([video, data]); });
  /** Whether the last second has this pitch throughout, by its zero crossings. */
  const hears = (hertz) => () => {
    const end = pcm.length >> 1;
    const isCrossing = (_, n) => pcm.readInt16LE(2 * (end - n - 1)) > 0 && pcm.readInt16LE(2 * (end - n - 2)) <= 0;
    return end > 8_001 && Math.abs(Array.from({ length: 8_000 }).filter(isCrossing).length - hertz) < 10;
  };
  await within("it has the voice", hears(1_000));
  stopVoice();
  await within("it has its own audio", hears(400));
  startVoice();
  await within("it has the voice again", hears(1_000));
  assert.ok(video.length > 0 && video.every((value, at) => (at % 3 === 2 ? value > 200 : value < 50)), "all video is the screen's");
});
