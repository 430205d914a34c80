// A line of the board as a short string: its color, width and point differences in Base64 VLQ (ECMA-426). Pure.

import type { Stroke } from "./classroom.js";

const DIGITS = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
/** Each digit has five bits of a number, and this one if another digit follows. */
const MORE = 32;
const MAX_BITS = 30;
const MAX_COLOR = 0xff_ff_ff;

/** Null unless it is a line with a color as `#rrggbb` and whole numbers. */
export function packStroke({ points, color, width, text }: Stroke): string | null {
  const numbers = [Number.parseInt(color.slice(1), 16), width, ...points.map((value, i) => value - (points[i - 2] ?? 0))];
  if (text !== undefined || !/^#[\da-f]{6}$/.test(color) || !numbers.every((value) => Number.isInteger(value) && Math.abs(value) <= MAX_COLOR)) return null;
  let packed = "";
  for (const value of numbers) {
    let rest = 2 * Math.abs(value) + Number(value < 0);
    for (; rest >= MORE; rest >>= 5) packed += DIGITS[MORE + rest % MORE];
    packed += DIGITS[rest];
  }
  return packed;
}

/** Null if it is invalid. */
export function unpackStroke(packed: unknown): Stroke | null {
  const numbers: number[] = [];
  let [value, shift] = [0, 0];
  for (const character of typeof packed === "string" ? packed : "") {
    const digit = DIGITS.indexOf(character);
    if (digit < 0 || shift >= MAX_BITS) return null;
    value |= (digit % MORE) << shift;
    shift += 5;
    if (digit >= MORE) continue;
    numbers.push(value & 1 ? 0 - (value >> 1) : value >> 1);
    value = shift = 0;
  }
  const [color = -1, width = 0, ...points] = numbers;
  if (shift > 0 || color < 0 || color > MAX_COLOR || points.length === 0 || points.length % 2 > 0) return null;
  for (const [i, step] of points.entries()) points[i] = step + (points[i - 2] ?? 0);
  return { points, color: `#${color.toString(16).padStart(6, "0")}`, width };
}
