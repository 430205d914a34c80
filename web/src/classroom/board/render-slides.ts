// Makes slides of the files that a teacher has chosen. Edges get only images that this browser has encoded.

import type { PDFDocumentLoadingTask, PDFPageProxy } from "pdfjs-dist";
import { loadPdfScript } from "../hls-script";
import { t } from "../text";
import { MAX_SLIDES } from "./decks";

/** The edges' limit of a deck. */
const MAX_MB = 100;
/** A slide fits into this, the board of a large screen. A portrait page stays sharp when it is fitted to the width. */
const [WIDTH, HEIGHT] = [1600, 1800];
/** The quality is lowered until a page has at most this size. */
const TARGET_BYTES = 150_000;
const QUALITIES = [0.85, 0.65, 0.4];

/** A problem with a file, as a sentence for the user. */
export class FileProblem extends Error {}

/** The pages of all files, in order. `progress` gets the number of those that are done. */
export async function renderSlides(files: readonly File[], edges: readonly string[], progress: (pages: number) => void): Promise<Blob[]> {
  const pages: Blob[] = [];
  const add = async (canvas: HTMLCanvasElement) => {
    pages.push(await encode(canvas));
    if (pages.reduce((sum, { size }) => sum + size, 0) > MAX_MB * 1e6) throw new FileProblem(t("slides.tooLarge", files[0]?.name ?? "", MAX_MB));
    progress(pages.length);
  };
  for (const file of files) {
    const admit = (count: number) => { if (pages.length + count > MAX_SLIDES) throw new FileProblem(t("slides.tooMany", file.name, MAX_SLIDES)); };
    if (file.size > MAX_MB * 1e6) throw new FileProblem(t("slides.tooLarge", file.name, MAX_MB));
    // The header may follow some other bytes, and the name may be anything.
    if (!(await file.slice(0, 1024).text()).includes("%PDF-")) {
      admit(1);
      await add(await drawImage(file));
      continue;
    }
    // pdf.js needs a newer browser than the page: it uses `AbortSignal.any`, and defines nothing if it fails to start.
    const pdfJs = "any" in AbortSignal && await loadPdfScript(edges) as { open(data: ArrayBuffer): PDFDocumentLoadingTask } | undefined;
    if (!pdfJs) throw new FileProblem(t("slides.oldBrowser", file.name));
    const task = pdfJs.open(await file.arrayBuffer());
    try {
      const pdf = await task.promise;
      admit(pdf.numPages);
      for (let number = 1; number <= pdf.numPages; number++) await add(await drawPage(await pdf.getPage(number)));
    } catch (error) {
      throw error instanceof FileProblem ? error : new FileProblem(t((error as Error).name === "PasswordException" ? "slides.encrypted" : "slides.damaged", file.name));
    } finally {
      await task.destroy();
    }
  }
  return pages;
}

/** White, and as large as fits; at most `limit` times the original. */
function canvasFor({ width, height }: { width: number; height: number }, limit: number): HTMLCanvasElement {
  const scale = Math.min(WIDTH / width, HEIGHT / height, limit);
  const canvas = Object.assign(document.createElement("canvas"), { width: Math.max(1, Math.round(width * scale)), height: Math.max(1, Math.round(height * scale)) });
  const context = canvas.getContext("2d", { willReadFrequently: true });
  if (context) Object.assign(context, { fillStyle: "#fff", imageSmoothingQuality: "high" }).fillRect(0, 0, canvas.width, canvas.height);
  return canvas;
}

/** It decodes no SVG. */
async function drawImage(file: File): Promise<HTMLCanvasElement> {
  const image = await createImageBitmap(file).catch(() => { throw new FileProblem(t(/\.pdf$/i.test(file.name) ? "slides.damaged" : "slides.unsupported", file.name)); });
  const canvas = canvasFor(image, 1);
  canvas.getContext("2d")?.drawImage(image, 0, 0, canvas.width, canvas.height);
  image.close();
  return canvas;
}

async function drawPage(page: PDFPageProxy): Promise<HTMLCanvasElement> {
  const size = page.getViewport({ scale: 1 });
  const canvas = canvasFor(size, Infinity);
  // Unlike the display, printing continues in a hidden tab.
  await page.render({ canvas, viewport: page.getViewport({ scale: canvas.width / size.width }), intent: "print" }).promise;
  page.cleanup();
  return canvas;
}

async function encode(canvas: HTMLCanvasElement): Promise<Blob> {
  // `toBlob` waits for idle time, which a page with video may not have.
  const as = (type: string, quality: number) => (canvas.toDataURL(type, quality).split(`data:${type};base64,`)[1]);
  let bytes = "";
  for (const quality of QUALITIES) {
    // Safari encodes no WebP.
    bytes = atob(as("image/webp", quality) ?? as("image/jpeg", quality) ?? "");
    if (bytes.length <= TARGET_BYTES) break;
  }
  // Safari limits the memory of all canvases.
  canvas.width = 0;
  return new Blob([Uint8Array.from(bytes, (byte) => byte.charCodeAt(0))]);
}
