// A lesson with slides, strokes, captions and two speakers, for its test and its measurements.

import { execFile, spawn } from "node:child_process";
import { promisify } from "node:util";
import { click, is, run } from "./classroom-page.mjs";

/** The output of ffmpeg or ffprobe. */
export const output = async (program, ...args) => (await promisify(execFile)(program, ["-v", "error", ...args], { encoding: "buffer", maxBuffer: 1e9 })).stdout;

/** Publishes a picture and a sound of lavfi. Returns a function that stops it. */
export function publish(url, video, audio, options = ["-c:v", "libx264", "-preset", "ultrafast", "-pix_fmt", "yuv420p", "-g", "10"]) {
  const ffmpeg = spawn("ffmpeg", ["-v", "error", "-re", "-f", "lavfi", "-i", video, "-re", "-f", "lavfi", "-i", audio, ...options, "-c:a", "aac", "-ar", "48000", "-b:a", "48k", "-f", "flv", url], { stdio: "ignore" });
  return () => ffmpeg.kill("SIGKILL");
}

/** The color of the band at the top of a slide. */
export const bandOf = (page) => [[30, 60, 200], [20, 130, 60], [150, 40, 140]][(page - 1) % 3];

/** A PDF that Chromium has printed, in base64. */
export async function printSlides(page, count) {
  const slide = (number) => `<section><h1 style="background: rgb(${bandOf(number)})">Fractions 分数 · ${number}</h1><ul>
    <li>A fraction names equal parts of a whole</li><li>The denominator counts the parts: ${number + 3}</li><li>The numerator counts those that we take: ${number}</li>
    <li>To add fractions, first give them one denominator</li></ul><i style="background: conic-gradient(#f2c14e ${360 * number / (number + 3)}deg, #cdd6df 0)"></i></section>`;
  const style = `@page { size: 1280px 720px; margin: 0 } body { margin: 0; font: 34px/1.9 sans-serif } section { height: 720px; break-after: page; position: relative; overflow: hidden }
    h1 { margin: 0 0 70px; padding: 10px 60px; color: #fff } ul { margin-left: 30px } i { position: absolute; right: 50px; top: 250px; width: 280px; height: 280px; border-radius: 50% }`;
  const printer = await page.window("about:blank");
  await printer.eval(`document.documentElement.innerHTML = ${JSON.stringify(`<style>${style}</style>${Array.from({ length: count }, (_, i) => slide(i + 1)).join("")}`)}; 0`);
  const { data } = await printer.call("Page.printToPDF", { preferCSSPageSize: true, printBackground: true });
  await printer.call("Page.close");
  return data;
}

/** Chooses a file in the open dialog of slides. `content` is an expression. */
export const choose = (page, name, content) => run(page, `const files = new DataTransfer(); files.items.add(new File([${content}], ${JSON.stringify(name)}));
  $("#deck-files").files = files.files; $("#deck-files").dispatchEvent(new Event("change"))`);
export const fromBase64 = (text) => `Uint8Array.from(atob("${text}"), (byte) => byte.charCodeAt(0))`;

/** Drags the mouse over the board with a tool. Points are in hundredths of its width. */
export async function drag(page, tool, ...points) {
  await click(page, `#tools [value=${tool}]`);
  const { left, top, width } = await run(page, `$("#board").getBoundingClientRect().toJSON()`);
  const mouse = (type, [x, y]) => page.call("Input.dispatchMouseEvent", { type, x: left + x * width / 100, y: top + y * width / 100, button: "left", buttons: 1, clickCount: 1 });
  await mouse("mousePressed", points[0]);
  for (const point of points.slice(1)) await mouse("mouseMoved", point);
  await mouse("mouseReleased", points.at(-1));
}

export async function press(page, key, code, text) {
  for (const type of ["keyDown", "keyUp"]) await page.call("Input.dispatchKeyEvent", { type, key, windowsVirtualKeyCode: code, ...(type === "keyDown" && text && { text }) });
}

export async function write(page, at, text) {
  await drag(page, "text", at);
  await is(page, "the text field has the focus", "document.activeElement === $('#board-text')");
  await page.call("Input.insertText", { text });
  await press(page, "Enter", 13, "\r");
}

export const caption = (page, language, text) => run(page, `$("#typed-language").value = "${language}"; $("#caption-text").value = ${JSON.stringify(text)};
  $("#caption-text").dispatchEvent(new Event("input")); $("#caption-form").requestSubmit()`);

export const resize = (page, width, height) => page.call("Emulation.setDeviceMetricsOverride", { width, height, deviceScaleFactor: 1, mobile: width < 900 });
