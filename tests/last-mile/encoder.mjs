// A teacher with an RTMP encoder: H.264 with a key frame every 2 s, and AAC at 160 kbit/s.

import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import { on } from "./network.mjs";

/** The frame number in bars above the image, as `probe.js` reads it. */
const IMAGE = "testsrc2=s=1280x720:r=30[image];color=s=8x2:r=30,format=gray,geq=lum='255*mod(floor(N/pow(2,X)),2)',scale=1280:120:flags=neighbor[bars];[image][bars]overlay";

/** OBS's settings, and those of a camera's stream, which needs no transcoding. */
export const ENCODERS = {
  obs: "-bf 2 -g 60 -b:v 2500k -maxrate 2500k -bufsize 2500k -x264-params nal-hrd=cbr",
  rtmp: "-s 640x360 -r 15 -profile:v baseline -g 30 -b:v 500k",
};

/** Encodes a loop of 8 s in advance, so that the trial's CPU is left to the server and the student. Returns the file. */
export function encodeVideo(directory, source = "obs") {
  const file = join(directory, "video.flv");
  const x264 = `-c:v libx264 -preset veryfast -pix_fmt yuv420p -sc_threshold 0 ${ENCODERS[source]}`;
  execFileSync("ffmpeg", ["-loglevel", "error", "-filter_complex", IMAGE, "-t", "8", ...x264.split(" "), file]);
  return file;
}

/** Publishes from the teacher's host until `undo` runs. Returns when the speech began. */
export async function startEncoder(video, wav, url, undo) {
  const speech = join(dirname(video), "speech.wav");
  await writeFile(speech, wav);
  const inputs = [video, speech].flatMap((file) => ["-re", "-stream_loop", "-1", "-i", file]);
  const [program, ...args] = [...on("teacher"), "ffmpeg", "-loglevel", "error", "-nostdin", "-progress", "-", ...inputs];
  const output = ["-c:v", "copy", "-c:a", "aac", "-aac_coder", "fast", "-b:a", "160k", "-ar", "48000", "-ac", "2", "-f", "flv", url];
  const ffmpeg = spawn(program, [...args, ...output], { stdio: ["ignore", "pipe", "inherit"] });
  undo.push(() => ffmpeg.kill());
  const [progress] = await Promise.race([once(ffmpeg.stdout, "data"), once(ffmpeg, "exit").then(() => Promise.reject(new Error("the encoder has failed")))]);
  return Date.now() - Number(/out_time_us=(\d+)/.exec(progress)?.[1] ?? 0) / 1_000;
}
