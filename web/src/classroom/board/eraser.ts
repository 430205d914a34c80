// Which strokes the eraser touches. Pure.

import type { Stroke } from "../../../client/src/classroom";
import { distance, lengthOf, type Point } from "./geometry";

/** Whether the eraser touches a stroke while it moves in a straight line. */
export function erases(stroke: Stroke, from: Point, to: Point, radius: number): boolean {
  const { points: own, width, text } = stroke;
  const [x = 0, y = 0] = own;
  // A text counts as a line of its length.
  const points = typeof text === "string" ? [x, y, x + lengthOf(stroke), y] : own;
  const pointAt = (i: number): Point => [points[i] ?? 0, points[i + 1] ?? 0];
  for (let i = 0; i < points.length; i += 2) {
    const [a, b] = [pointAt(Math.max(0, i - 2)), pointAt(i)];
    const crosses = side(a, b, from) * side(a, b, to) < 0 && side(from, to, a) * side(from, to, b) < 0;
    const nearest = Math.min(distance(from, a, b), distance(to, a, b), distance(a, from, to), distance(b, from, to));
    if (crosses || nearest <= radius + width / 2) return true;
  }
  return false;
}

/** Its sign says on which side of the line through two points a third one is. */
const side = ([ax, ay]: Point, [bx, by]: Point, [x, y]: Point) => (bx - ax) * (y - ay) - (by - ay) * (x - ax);
