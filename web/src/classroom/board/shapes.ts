// Shapes as the points of a stroke, so that every client draws and erases them as it does a line. Pure.

import { distance, type Point } from "./geometry";

export type Shape = "arrow" | "rectangle" | "ellipse";

/** The length of an arrow's head in the board's units, and the segments of an ellipse. */
const HEAD = 220;
const SEGMENTS = 48;

/** The shape of a drag between two points; x and y alternate. */
export function pointsOf(shape: Shape, [ax, ay]: Point, [bx, by]: Point): number[] {
  if (shape === "rectangle") return [ax, ay, bx, ay, bx, by, ax, by, ax, ay];
  if (shape === "ellipse") {
    const at = (angle: number) => [(ax + bx + (bx - ax) * Math.cos(angle)) / 2, (ay + by + (by - ay) * Math.sin(angle)) / 2];
    return Array.from({ length: SEGMENTS + 1 }, (_, i) => at(2 * Math.PI * i / SEGMENTS)).flat().map(Math.round);
  }
  const [angle, length] = [Math.atan2(by - ay, bx - ax), Math.min(HEAD, Math.hypot(bx - ax, by - ay) / 2)];
  const barb = (turn: number) => [bx - length * Math.cos(angle + turn), by - length * Math.sin(angle + turn)];
  return [ax, ay, bx, by, ...barb(0.5), bx, by, ...barb(-0.5)].map(Math.round);
}

/** A line without the points that move it by less than `tolerance` (Ramer, Douglas and Peucker). */
export function simplified(points: readonly number[], tolerance: number): number[] {
  const at = (i: number): Point => [points[i] ?? 0, points[i + 1] ?? 0];
  const between = (first: number, last: number): number[] => {
    let [farthest, most] = [0, tolerance];
    for (let i = first + 2; i < last; i += 2) {
      const away = distance(at(i), at(first), at(last));
      if (away > most) [farthest, most] = [i, away];
    }
    return farthest === 0 ? [] : [...between(first, farthest), ...at(farthest), ...between(farthest, last)];
  };
  return points.length <= 4 ? [...points] : [...at(0), ...between(0, points.length - 2), ...at(points.length - 2)];
}
