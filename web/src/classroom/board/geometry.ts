// Which part of the board a page covers, and which part of a page is seen. Pure. In the board's units, except for an area's pixels.

import type { Rect, Stroke } from "../../../client/src/classroom";

export type Point = readonly [x: number, y: number];
export interface Size { width: number; height: number }

export const BOARD: Rect = { x: 0, y: 0, width: 10_000, height: 5_625 };
/** The least width of a view, which limits the zoom. */
const MIN_WIDTH = 800;

export const clamp = (value: number, least: number, most: number): number => Math.max(least, Math.min(most, value));

/** The factor with which one size fits into another. */
export const scaleOf = (size: Size, into: Size): number => Math.min(into.width / size.width, into.height / size.height);

export function slideRect(image: Size): Rect {
  const scale = scaleOf(image, BOARD);
  const [width, height] = [image.width * scale, image.height * scale];
  return { x: (BOARD.width - width) / 2, y: (BOARD.height - height) / 2, width, height };
}

/** A text without `length` is estimated. */
export const lengthOf = ({ text = "", length, width }: Stroke): number => Number(length) || new TextEncoder().encode(text).length * width * 0.45;

/** A page has the shape of its slide, unless something is drawn beside that. */
export function pageRect(image: Size | null | undefined, strokes: readonly Stroke[]): Rect {
  if (!image) return BOARD;
  const slide = slideRect(image);
  const isInside = (value: number, i: number) => (i % 2 === 0 ? Math.abs(2 * value - BOARD.width) - slide.width : Math.abs(2 * value - BOARD.height) - slide.height) <= 20;
  return strokes.every((stroke) => stroke.points.every(isInside) && (!stroke.text || isInside((stroke.points[0] ?? 0) + lengthOf(stroke), 0))) ? slide : BOARD;
}

function viewAt(page: Rect, area: Size, scale: number, corner: (size: Size, scale: number) => Point): Rect {
  const limited = clamp(scale, scaleOf(page, area), area.width / MIN_WIDTH);
  const [width, height] = [Math.min(page.width, area.width / limited), Math.min(page.height, area.height / limited)];
  const [x, y] = corner({ width, height }, limited);
  return { x: clamp(x, page.x, page.x + page.width - width), y: clamp(y, page.y, page.y + page.height - height), width, height };
}

/** What an area shows of a page when `wanted` is fitted into it. */
export function fitted(page: Rect, area: Size, wanted: Rect): Rect {
  return viewAt(page, area, scaleOf(wanted, area), ({ width, height }) => [wanted.x + (wanted.width - width) / 2, wanted.y + (wanted.height - height) / 2]);
}

/** The view after a zoom that brings what was at one pixel to another. Pixels count from the area's centre. */
export function moved(page: Rect, area: Size, view: Rect, factor: number, [fromX, fromY]: Point, [toX, toY]: Point): Rect {
  const before = scaleOf(view, area);
  const [x, y] = [view.x + view.width / 2 + fromX / before, view.y + view.height / 2 + fromY / before];
  return viewAt(page, area, before * factor, ({ width, height }, scale) => [x - toX / scale - width / 2, y - toY / scale - height / 2]);
}

/** From a point to a line segment. */
export function distance([x, y]: Point, [ax, ay]: Point, [bx, by]: Point): number {
  const [dx, dy] = [bx - ax, by - ay];
  const along = clamp(((x - ax) * dx + (y - ay) * dy) / (dx * dx + dy * dy || 1), 0, 1);
  return Math.hypot(x - ax - along * dx, y - ay - along * dy);
}
