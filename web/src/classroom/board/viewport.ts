// Zooming and panning. The teacher's view is in the room's state, and others follow it until they move their own.

import * as schema from "../../../client/src/classroom";
import { byId } from "../../shared/dom";
import { setControl } from "../../shared/focus";
import type { LessonContext } from "../context";
import { acrossReload } from "../reload";
import { BOARD, clamp, fitted, moved, type Point, scaleOf, type Size } from "./geometry";

const SHARE_INTERVAL_MS = 330;
const ZOOM_STEP = 1.4;
const CENTRE: Point = [0, 0];
/** A factor, and pixels. */
const KEYS: Record<string, [number, Point]> = {
  "+": [ZOOM_STEP, CENTRE], "=": [ZOOM_STEP, CENTRE], "-": [1 / ZOOM_STEP, CENTRE], 0: [0, CENTRE],
  ArrowUp: [1, [0, 60]], ArrowDown: [1, [0, -60]], ArrowLeft: [1, [60, 0]], ArrowRight: [1, [-60, 0]],
};

export class Viewport {
  /** The part of the page that is seen. */
  view = BOARD;
  private readonly element = byId("sheet");
  private area: Size = { width: 1, height: 1 };
  private page = BOARD;
  private sheet = "";
  private own: schema.Rect | null = null;
  /** Whether each new page is fitted to the width; "due": once its shape is known. */
  private wide: boolean | "due" = acrossReload("wide", () => this.wide) ?? false;
  private sharing: ReturnType<typeof setTimeout> | undefined;
  private readonly pointers = new Map<number, Point>();

  /** `isDrawing`: the pointer is a tool's. */
  constructor(private readonly lesson: LessonContext, isDrawing: (event: MouseEvent) => boolean, private readonly changed: () => void) {
    const { element, pointers } = this;
    new ResizeObserver(([entry]) => {
      if (entry?.contentRect.width && entry.contentRect.height) this.area = entry.contentRect;
      if (this.wide && this.own) this.own = { ...this.own, height: this.own.width * this.area.height / this.area.width };
      changed();
    }).observe(element);
    byId("zoom-in").addEventListener("click", () => this.move(ZOOM_STEP));
    byId("zoom-out").addEventListener("click", () => this.move(1 / ZOOM_STEP));
    byId("fit").addEventListener("click", () => (this.isZoomed ? this.move(0) : this.fitWidth()));
    byId("follow").addEventListener("click", () => {
      [this.own, this.wide] = [null, false];
      changed();
    });
    element.addEventListener("wheel", (event) => {
      event.preventDefault();
      const [at, unit] = [this.pixelOf(event), event.deltaMode === 0 ? 1 : 30];
      // A pinch on a touchpad comes with the Control key.
      if (event.ctrlKey || event.metaKey) this.move(Math.exp(-clamp(event.deltaY * unit, -30, 30) / 100), at, at);
      else this.move(1, [event.deltaX * unit, event.deltaY * unit]);
    }, { passive: false });
    element.addEventListener("dblclick", (event) => { if (!isDrawing(event)) this.move(this.isZoomed ? 0 : 2.5, this.pixelOf(event)); });
    element.addEventListener("keydown", (event) => {
      const step = KEYS[event.key];
      // Alone, these turn the page or seek.
      const isTaken = /Left|Right/.test(event.key) && !event.shiftKey;
      if (!step || isTaken || event.target !== element || event.ctrlKey || event.metaKey) return;
      event.preventDefault();
      event.stopPropagation();
      this.move(step[0], CENTRE, step[1]);
    });
    element.addEventListener("pointerdown", (event) => { if (event.button < 2) pointers.set(event.pointerId, this.pixelOf(event)); });
    for (const end of ["pointerup", "pointercancel"] as const) addEventListener(end, ({ pointerId }) => pointers.delete(pointerId));
    addEventListener("pointermove", (event) => {
      if (!pointers.has(event.pointerId)) return;
      const before = this.grip();
      pointers.set(event.pointerId, this.pixelOf(event));
      const after = this.grip();
      if (!isDrawing(event)) this.move(after.span / before.span, before.centre, after.centre);
    });
  }

  /** Pixels for each unit. */
  get scale(): number { return scaleOf(this.view, this.area); }
  get isPinching(): boolean { return this.pointers.size > 1; }
  private get isZoomed(): boolean { return scaleOf(this.page, this.view) < 0.995; }

  /** The nearest point that is seen. */
  pointOf(event: MouseEvent): Point {
    const [[x, y], { view, scale }] = [this.pixelOf(event), this];
    return [Math.round(view.x + clamp(view.width / 2 + x / scale, 0, view.width)), Math.round(view.y + clamp(view.height / 2 + y / scale, 0, view.height))];
  }

  /** `page`: null while its shape is unknown. */
  show(sheet: string, page: schema.Rect | null): void {
    if (sheet !== this.sheet) [this.sheet, this.own, this.wide] = [sheet, null, this.wide && "due"];
    this.page = page ?? this.page;
    this.view = fitted(this.page, this.area, this.own ?? schema.viewOf(this.lesson.state, sheet) ?? this.page);
    if (this.wide === "due" && this.lesson.isPresenter && schema.viewOf(this.lesson.state, sheet)) this.wide = true;
    if (page && this.wide === "due" && this.area.width > 1) this.fitWidth();
    byId("fit").ariaPressed = String(this.isZoomed);
    setControl(byId("follow"), { hidden: this.own === null || this.lesson.isPresenter });
  }

  private fitWidth(): void {
    this.wide = true;
    this.set(fitted(this.page, this.area, { ...this.page, height: 1 }));
  }

  private move(factor: number, from = CENTRE, to = CENTRE): void {
    if (factor !== 1) this.wide = false;
    this.set(moved(this.page, this.area, this.view, factor, from, to));
  }

  private set(view: schema.Rect): void {
    if ((["x", "y", "width", "height"] as const).every((field) => Math.abs(view[field] - this.view[field]) < 0.01)) return;
    this.own = this.view = view;
    if (this.lesson.isPresenter) this.sharing ??= setTimeout(() => this.share(), SHARE_INTERVAL_MS);
    else if (!this.isZoomed && !schema.viewOf(this.lesson.state, this.sheet)) this.own = null;
    this.changed();
  }

  private share(): void {
    const { own, sheet } = this;
    [this.own, this.sharing] = [null, undefined];
    if (own) void this.lesson.publish(schema.showView(this.isZoomed ? { sheet, ...own } : null));
  }

  /** From the area's centre. */
  private pixelOf({ clientX, clientY }: MouseEvent): Point {
    const { left, top, width, height } = this.element.getBoundingClientRect();
    return [clientX - left - width / 2, clientY - top - height / 2];
  }

  private grip(): { centre: Point; span: number } {
    const [[ax, ay] = CENTRE, [bx, by] = [ax, ay]] = this.pointers.values();
    return { centre: [(ax + bx) / 2, (ay + by) / 2], span: Math.hypot(bx - ax, by - ay) || 1 };
  }
}
