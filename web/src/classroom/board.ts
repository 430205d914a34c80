// The whiteboard: pages of strokes. Finished strokes are part of the room's state. A stroke that is
// being drawn is sent as ephemeral messages, to present members only.

import * as schema from "../../client/src/classroom";
import type { Ev } from "../../client/src/index";
import { element } from "../shared/dom";
import { badge, type LessonContext } from "./context";
import { hasText, t } from "./text";

/** The board's width in its own units; its height is 9/16 of it. */
const UNITS = 10_000;
const COLORS = ["#1d2b3a", "#c0492f", "#2f7f86", "#b8860b"];
const WIDTH = 40;
/** The least time between two messages about a stroke that is being drawn. */
const SEND_INTERVAL_MS = 80;
/** A stroke without an update for this long is no longer being drawn. */
const PEN_MS = 3_000;
/** Most pages. */
const MAX_PAGES = 99;

type Pen = schema.Stroke & { page: number; at: number };

export class Board {
  private readonly canvas = document.getElementById("board") as HTMLCanvasElement;
  private readonly label = document.getElementById("page")!;
  private color = COLORS[0]!;
  private current: schema.Stroke | null = null;
  private lastSent = 0;
  /** Strokes being drawn by others, by member. */
  private readonly pens = new Map<string, Pen>();
  /** My finished strokes that are not in the state yet, by id. */
  private readonly unconfirmed = new Map<string, schema.Stroke & { page: number }>();

  constructor(private readonly lesson: LessonContext) {
    document.getElementById("page-back")!.addEventListener("click", () => this.turn(-1));
    document.getElementById("page-on")!.addEventListener("click", () => this.turn(1));
    document.getElementById("wipe")!.addEventListener("click", () => {
      for (const { id } of schema.strokesOf(lesson.state, this.page)) void lesson.publish(schema.stroke(this.page, id, null));
    });
    const pens = document.getElementById("pens")!;
    for (const [i, color] of COLORS.entries()) {
      const pen = element("button", "", "", () => {
        this.color = color;
        for (const other of pens.children) other.ariaChecked = String(other === pen);
      });
      pen.style.background = color;
      pen.role = "radio";
      const name = `color.${i}`;
      if (hasText(name)) pen.dataset.label = name;
      pen.ariaChecked = String(color === this.color);
      pens.append(pen);
    }
    this.canvas.addEventListener("pointerdown", (event) => this.begin(event));
    this.canvas.addEventListener("pointermove", (event) => this.go(event));
    for (const end of ["pointerup", "pointercancel"]) this.canvas.addEventListener(end, () => this.end());
    new ResizeObserver(() => this.draw()).observe(this.canvas);
  }

  private get page(): number { return schema.pageOf(this.lesson.state)?.page ?? 1; }

  private turn(by: number): void {
    const before = schema.pageOf(this.lesson.state);
    const page = Math.min(MAX_PAGES, Math.max(1, this.page + by));
    void this.lesson.publish(schema.turnTo({ ...before, page, pages: Math.max(page, before?.pages ?? 1) }));
  }

  /** Another member is drawing. */
  receive({ topic, key, body }: Ev): void {
    const who = key?.startsWith("board/pen/") ? key.slice("board/pen/".length) : null;
    if (topic !== "board" || who === null || who === this.lesson.me || !schema.isStroke(body)) return;
    this.pens.set(who, { ...body, page: Number((body as { page?: unknown }).page), at: Date.now() });
    setTimeout(() => this.draw(), PEN_MS + 10);
    this.draw();
  }

  private begin(event: PointerEvent): void {
    if (!this.lesson.isTeacher || event.button !== 0) return;
    this.canvas.setPointerCapture(event.pointerId);
    this.current = { points: [], color: this.color, width: WIDTH };
    this.go(event);
  }

  private go(event: PointerEvent): void {
    if (!this.current) return;
    const { left, top, width } = this.canvas.getBoundingClientRect();
    for (const { clientX, clientY } of event.getCoalescedEvents?.() ?? [event]) {
      this.current.points.push(Math.round((clientX - left) / width * UNITS), Math.round((clientY - top) / width * UNITS));
    }
    if (this.current.points.length === 0) this.current.points.push(Math.round((event.clientX - left) / width * UNITS), Math.round((event.clientY - top) / width * UNITS));
    if (this.current.points.length >= 2 * schema.MAX_POINTS) {
      // A long line continues as the next stroke.
      const [x, y] = this.current.points.slice(-2);
      this.end();
      this.current = { points: [x!, y!], color: this.color, width: WIDTH };
    } else if (Date.now() - this.lastSent >= SEND_INTERVAL_MS) {
      this.lastSent = Date.now();
      void this.lesson.publish(schema.drawing(this.lesson.me, { ...this.current, page: this.page }));
    }
    this.draw();
  }

  private end(): void {
    if (!this.current) return;
    const id = [...crypto.getRandomValues(new Uint32Array(2))].map((it) => it.toString(16)).join("");
    const [stroke, page] = [{ ...this.current, points: this.current.points.slice(0, 2 * schema.MAX_POINTS) }, this.page];
    this.current = null;
    this.unconfirmed.set(id, { ...stroke, page });
    void this.lesson.publish(schema.stroke(page, id, stroke)).finally(() => {
      this.unconfirmed.delete(id);
      this.draw();
    });
    this.draw();
  }

  draw(): void {
    const { state, isTeacher } = this.lesson;
    const shown = schema.pageOf(state);
    const { page } = this;
    badge("board-page", shown ? page : "");
    this.label.textContent = shown?.pages ? t("pageOf", page, shown.pages) : t("page", page);
    this.label.dataset.page = String(page);
    (document.getElementById("page-back") as HTMLButtonElement).disabled = !isTeacher || page <= 1;
    const strokes = schema.strokesOf(state, page);
    this.canvas.dataset.strokes = String(strokes.length);
    const width = this.canvas.clientWidth;
    if (width === 0) return;
    const pixelRatio = window.devicePixelRatio || 1;
    const [w, h] = [Math.round(width * pixelRatio), Math.round(width * pixelRatio * 9 / 16)];
    if (this.canvas.width !== w || this.canvas.height !== h) [this.canvas.width, this.canvas.height] = [w, h];
    const on = this.canvas.getContext("2d")!;
    on.clearRect(0, 0, w, h);
    const scale = w / UNITS;
    const now = Date.now();
    for (const [who, pen] of this.pens) if (now - pen.at > PEN_MS) this.pens.delete(who);
    // A finished stroke replaces the one that was being drawn.
    const ends = new Set(strokes.map(({ stroke }) => stroke.points.slice(0, 4).join()));
    for (const { stroke } of strokes) line(on, stroke, scale);
    for (const pen of this.pens.values()) if (pen.page === page && !ends.has(pen.points.slice(0, 4).join())) line(on, pen, scale);
    for (const stroke of this.unconfirmed.values()) if (stroke.page === page) line(on, stroke, scale);
    if (this.current) line(on, this.current, scale);
  }
}

function line(on: CanvasRenderingContext2D, { points, color, width }: schema.Stroke, scale: number): void {
  on.strokeStyle = color;
  on.lineWidth = Math.min(Math.max(width, 1), 400) * scale;
  on.lineCap = on.lineJoin = "round";
  on.beginPath();
  on.moveTo(points[0]! * scale, points[1]! * scale);
  // A single point is drawn as a line to itself.
  for (let i = points.length === 2 ? 0 : 2; i < points.length; i += 2) on.lineTo(points[i]! * scale, points[i + 1]! * scale);
  on.stroke();
}
