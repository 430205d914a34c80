// Typed text as one stroke for each line, so that every client and the export break it at the same places. Pure.

import type { Rect, Stroke } from "../../../client/src/classroom";
import { clamp, type Point } from "./geometry";

/** In font sizes: the distance of lines, as in the style; and the least room for a line. */
export const LINE_HEIGHT = 1.3;
const MIN_LENGTH = 8;

/** A line may end after a space, or at a Chinese or Japanese character with its punctuation. */
const WORD = /[（《“「]*[\u2e80-\u9fff][，。、；：？！）》”」]*\s*|[^\s\u2e80-\u9fff]+\s*|\s+/gu;
const CHARACTER = /\p{RI}{2}|.(?:\p{M}|\p{Emoji_Modifier}|\u200d.)*/gu;

/** By its first letter or direction mark. */
export const isRightToLeft = (text: string): boolean => /[\u0590-\u08ff\ufb1d-\ufdff\ufe70-\ufefc\u200f]/.test(/[\p{L}\u200e\u200f]/u.exec(text)?.[0] ?? "");

/** The left and right limits of a text that begins at `x`. */
export function marginsOf(text: string, x: number, size: number, view: Rect): [left: number, right: number] {
  const [left, right] = [view.x + size / 4, view.x + view.width - size / 4];
  return isRightToLeft(text) ? [left, Math.min(right, Math.max(x, left + MIN_LENGTH * size))] : [clamp(x, left, right - MIN_LENGTH * size), right];
}

/** `measure` gives the length of a text in font sizes. A text that is too long for the view gets a smaller font. */
export function textStrokes(text: string, [x, y]: Point, color: string, size: number, view: Rect, measure: (text: string) => number): Stroke[] {
  const [left, right] = marginsOf(text, x, size, view);
  const lines = text.split("\n").flatMap((paragraph) => wrap(paragraph, (line) => measure(line.trimEnd()) * size <= right - left));
  const step = size * LINE_HEIGHT;
  if (lines.length * step > view.height && size > 10) return textStrokes(text, [x, y], color, Math.floor(size * 0.9), view, measure);
  const top = clamp(y, view.y + step / 2, view.y + view.height - (lines.length - 0.5) * step);
  const isReversed = isRightToLeft(text);
  return lines.flatMap((line, i) => {
    const length = Math.round(measure(line) * size);
    const mark = isRightToLeft(line) === isReversed ? "" : isReversed ? "\u200f" : "\u200e";
    return line === "" ? [] : { points: [isReversed ? right - length : left, top + i * step].map(Math.round), color, width: size, text: mark + line, length };
  });
}

function wrap(paragraph: string, fits: (line: string) => boolean): string[] {
  const lines: string[] = [];
  let line = "";
  for (const piece of (paragraph.match(WORD) ?? []).flatMap((word) => (fits(word) ? word : word.match(CHARACTER) ?? []))) {
    if (line !== "" && !fits(line + piece)) {
      lines.push(line.trimEnd());
      line = "";
    }
    line += piece;
  }
  return [...lines, line.trimEnd()];
}
