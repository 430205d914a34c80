// Paints slides and strokes.

import type { Rect, Stroke } from "../../../client/src/classroom";
import { byId } from "../../shared/dom";
import { clamp, slideRect } from "./geometry";
import { isSame } from "./ink";
import { isRightToLeft } from "./wrap";

/** Text is measured and painted at this size and then scaled, so that its length does not depend on the zoom. */
const FONT_PX = 100;
const FONT = `${FONT_PX}px sans-serif`;

const contextOf = (canvas: HTMLCanvasElement) => canvas.getContext("2d") as CanvasRenderingContext2D;
const ruler = contextOf(byId<HTMLCanvasElement>("board"));

/** The length of a text in font sizes. */
export const measure = (text: string, on = ruler): number => on.measureText(text).width / FONT_PX;

/** A canvas that paints only what is new, if nothing else has changed. */
export class Layer {
  private painted: { frame: string; image: ImageBitmap | null | undefined; strokes: readonly Stroke[] } = { frame: "", image: null, strokes: [] };

  constructor(private readonly canvas: HTMLCanvasElement) {}

  /** `scale`: CSS pixels for each unit. */
  paint(view: Rect, scale: number, image: ImageBitmap | null | undefined, strokes: readonly Stroke[]): void {
    const [canvas, painted] = [this.canvas, this.painted];
    const pixels = scale * Math.min(devicePixelRatio || 1, 3);
    const [on, frame] = [contextOf(canvas), JSON.stringify([view, pixels])];
    const isKept = frame === painted.frame && image === painted.image && painted.strokes.every((stroke, i) => isSame(stroke, strokes[i]));
    if (!isKept) {
      Object.assign(canvas, { width: Math.round(view.width * pixels), height: Math.round(view.height * pixels) });
      Object.assign(canvas.style, { width: `${view.width * scale}px`, height: `${view.height * scale}px` });
      Object.assign(on, { imageSmoothingQuality: "high", lineCap: "round", lineJoin: "round", font: FONT, textAlign: "left", textBaseline: "middle" });
      on.setTransform(pixels, 0, 0, pixels, -view.x * pixels, -view.y * pixels);
      const place = image && slideRect(image);
      if (place) on.drawImage(image, place.x, place.y, place.width, place.height);
    }
    for (const stroke of strokes.slice(isKept ? painted.strokes.length : 0)) paintStroke(on, stroke);
    this.painted = { frame, image, strokes };
  }

  /** Frees its pixels. */
  clear(): void {
    this.canvas.width = 0;
    this.painted = { frame: "", image: null, strokes: [] };
  }
}

function paintStroke(on: CanvasRenderingContext2D, { points, color, width, text, length }: Stroke): void {
  const [x = 0, y = 0] = points;
  on.strokeStyle = on.fillStyle = color;
  if (typeof text === "string") {
    const size = clamp(width, 1, 2_000);
    // Another device or language has other fonts.
    const stretch = clamp(Number(length) / (measure(text, on) * size) || 1, 0.5, 2);
    on.save();
    on.transform(stretch * size / FONT_PX, 0, 0, size / FONT_PX, x, y);
    on.direction = isRightToLeft(text) ? "rtl" : "ltr";
    on.fillText(text, 0, 0);
    on.restore();
    return;
  }
  on.lineWidth = clamp(width, 1, 400);
  on.beginPath();
  on.moveTo(x, y);
  // Browsers leave out a line without length.
  on.lineTo(x + 0.5, y);
  for (let i = 2; i < points.length; i += 2) on.lineTo(points[i] ?? 0, points[i + 1] ?? 0);
  on.stroke();
}
