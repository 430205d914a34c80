// Video whose frames show a time, as a row of black and white bars.

const BITS = 24;
export const FPS = 25;

/** The ffmpeg arguments that read `frameOf` frames from stdin, and add a tone. */
export const INPUT = [
  "-loglevel", "error", "-probesize", "32", "-analyzeduration", "0", "-f", "rawvideo", "-pix_fmt", "gray", "-s", `${BITS}x1`, "-r", String(FPS), "-i", "pipe:0",
  "-f", "lavfi", "-i", "sine=sample_rate=48000", "-shortest", "-sws_flags", "neighbor", "-c:v", "libx264", "-preset", "ultrafast", "-tune", "zerolatency",
  "-pix_fmt", "yuv420p", "-g", String(FPS),
];

/** `ms`: below 2^24, which is four hours. */
export const frameOf = (ms) => Buffer.from(Array.from({ length: BITS }, (_, bit) => (ms >> bit & 1) * 255));

/** Runs before a page's own script. `shown(stream)` is the time in a tile's frame; `arrivals` has it for each replayed chat message. */
export const READER = `
  window.shown = (stream) => {
    const video = [...document.querySelectorAll("[data-stream=" + stream + "] video")].find((it) => !it.seeking && it.readyState >= 2);
    if (!video) return null;
    const on = new OffscreenCanvas(${BITS}, 1).getContext("2d");
    on.imageSmoothingEnabled = false;
    on.drawImage(video, 0, 0, ${BITS}, 1);
    return on.getImageData(0, 0, ${BITS}, 1).data.reduce((sum, value, i) => sum + (i % 4 === 0 && value > 128 ? 2 ** (i / 4) : 0), 0);
  };
  window.seekTo = (ms) => Object.assign(document.querySelector("#seek"), { value: ms }).dispatchEvent(new Event("change"));
  window.press = (key) => void document.body.dispatchEvent(new KeyboardEvent("keydown", { key, bubbles: true }));
  window.arrivals = [];
  addEventListener("DOMContentLoaded", () => new MutationObserver((changes) => {
    const items = changes.flatMap(({ addedNodes }) => [...addedNodes]);
    if (items.length !== 1 || document.querySelector("#replay").dataset.phase !== "playing" || shown("teacher") === null) return;
    arrivals.push({ sent: Number(items[0].lastChild.textContent), frame: shown("teacher") });
  }).observe(document.querySelector("#recorded-messages"), { childList: true }));
`;
