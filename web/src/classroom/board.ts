// The whiteboard: pages of strokes. Finished strokes are part of the room's state. A stroke that is
// being drawn is sent as ephemeral messages, to present members only.

import * as schema from "../../client/src/classroom";
import type { Ev } from "../../client/src/index";
import { byId, element } from "../shared/dom";
import { badge, type LessonContext } from "./context";
import { erases, type Point } from "./eraser";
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
/** After this long without drawing, the next stroke brings the board forward again for a student who has left it. */
const PAUSE_MS = 20_000;
/** Most edits that can be undone; the oldest are forgotten. */
const MAX_EDITS = 200;

type Pen = schema.Stroke & { page: number; at: number };
/** What one gesture did to a page: the strokes that it added, and those that it removed, by ID. */
interface Edit { page: number; added: string[]; removed: Map<string, schema.Stroke> }

export class Board {
  private readonly canvas = document.getElementById("board") as HTMLCanvasElement;
  private readonly label = document.getElementById("page")!;
  /** Null: the eraser. */
  private color: string | null = COLORS[0]!;
  private readonly edits: Edit[] = [];
  /** The gesture in progress, and where its pointer is. */
  private gesture: { edit: Edit; pointer: number; at: Point } | null = null;
  /** When somebody else last drew while the board was brought forward. */
  private lastSeen = -Infinity;
  private current: schema.Stroke | null = null;
  private lastSent = 0;
  /** Strokes being drawn by others, by member. */
  private readonly pens = new Map<string, Pen>();
  /** My finished strokes that are not in the state yet, by id. */
  private readonly unconfirmed = new Map<string, schema.Stroke & { page: number }>();

  constructor(private readonly lesson: LessonContext) {
    document.getElementById("page-back")!.addEventListener("click", () => this.turn(-1));
    document.getElementById("page-on")!.addEventListener("click", () => this.turn(1));
    byId("wipe").addEventListener("click", () => this.erase(this.newEdit(), () => true));
    byId("undo").addEventListener("click", () => this.undo());
    document.addEventListener("keydown", (event) => {
      const isTyping = (event.target as Element).matches?.("input, textarea");
      if ((event.ctrlKey || event.metaKey) && event.key === "z" && !event.shiftKey && lesson.isTeacher && !isTyping && !byId("panel-board").hidden) this.undo();
    });
    const pens = byId("pens");
    const choose = (tool: Element, color: string | null) => {
      this.color = color;
      for (const other of pens.children) other.ariaChecked = String(other === tool);
    };
    const eraser = byId("eraser");
    eraser.addEventListener("click", () => choose(eraser, null));
    for (const [i, color] of COLORS.entries()) {
      const pen: HTMLElement = element("button", "", "pen", () => choose(pen, color));
      pen.style.background = color;
      pen.role = "radio";
      const name = `color.${i}`;
      if (hasText(name)) pen.dataset.label = name;
      pen.ariaChecked = String(color === this.color);
      eraser.before(pen);
    }
    this.canvas.addEventListener("pointerdown", (event) => this.begin(event));
    this.canvas.addEventListener("pointermove", (event) => this.go(event));
    for (const end of ["pointerup", "pointercancel"] as const) {
      this.canvas.addEventListener(end, ({ pointerId }) => {
        if (pointerId !== this.gesture?.pointer) return;
        this.finishStroke();
        this.gesture = null;
      });
    }
    new ResizeObserver(() => this.draw()).observe(this.canvas);
  }

  private get page(): number { return schema.pageOf(this.lesson.state)?.page ?? 1; }

  private turn(by: number): void {
    const before = schema.pageOf(this.lesson.state);
    const page = Math.min(MAX_PAGES, Math.max(1, this.page + by));
    void this.lesson.publish(schema.turnTo({ ...before, page, pages: Math.max(page, before?.pages ?? 1) }));
  }

  /** A message about the board. */
  receive({ from, at, key = "", body }: Ev): void {
    if (!this.lesson.replay && this.lesson.names.includes(from)) return;
    const now = this.lesson.replay ? at : Date.now();
    const isNews = key === "board/page" || now - this.lastSeen > PAUSE_MS;
    if (body !== null && (!isNews || this.lesson.bringForward("board"))) this.lastSeen = now;
    // A finished stroke may be undone before its preview has expired.
    if (key.startsWith("board/stroke/")) this.pens.delete(from);
    if (!key.startsWith("board/pen/") || !schema.isStroke(body)) return;
    this.pens.set(from, { ...body, page: Number((body as { page?: unknown }).page), at: now });
    setTimeout(() => this.draw(), PEN_MS / (this.lesson.replay?.rate ?? 1) + 50);
    this.draw();
  }

  /** Another moment is shown. */
  reset(): void {
    this.pens.clear();
    this.lastSeen = -Infinity;
  }

  private pointOf({ clientX, clientY }: PointerEvent): Point {
    const { left, top, width } = this.canvas.getBoundingClientRect();
    return [Math.round((clientX - left) / width * UNITS), Math.round((clientY - top) / width * UNITS)];
  }

  private newEdit(): Edit {
    const edit: Edit = { page: this.page, added: [], removed: new Map() };
    if (this.edits.push(edit) > MAX_EDITS) this.edits.shift();
    return edit;
  }

  private erase(edit: Edit, isHit: (stroke: schema.Stroke) => boolean): void {
    for (const { id, stroke } of schema.strokesOf(this.lesson.state, edit.page)) {
      if (edit.removed.has(id) || !isHit(stroke)) continue;
      edit.removed.set(id, stroke);
      void this.lesson.publish(schema.stroke(edit.page, id, null));
    }
  }

  /** Reverts the newest edit of this page. Without one, as after a reload, it removes the newest stroke. */
  private undo(): void {
    const { page, lesson } = this;
    const edit = this.edits.filter((it) => it.page === page && it.added.length + it.removed.size > 0).at(-1);
    if (edit) this.edits.splice(this.edits.indexOf(edit), 1);
    for (const id of edit?.added ?? schema.strokesOf(lesson.state, page).slice(-1).map((it) => it.id)) void lesson.publish(schema.stroke(page, id, null));
    for (const [id, stroke] of edit?.removed ?? []) void lesson.publish(schema.stroke(page, id, stroke));
  }

  private begin(event: PointerEvent): void {
    if (!this.lesson.isTeacher || event.button !== 0 || !event.isPrimary) return;
    this.canvas.setPointerCapture(event.pointerId);
    this.gesture = { edit: this.newEdit(), pointer: event.pointerId, at: this.pointOf(event) };
    this.current = this.color === null ? null : { points: [], color: this.color, width: WIDTH };
    this.go(event);
  }

  private go(event: PointerEvent): void {
    const { gesture, current } = this;
    if (gesture?.pointer !== event.pointerId) return;
    const [from, to] = [gesture.at, this.pointOf(event)];
    gesture.at = to;
    if (!current) return this.erase(gesture.edit, (stroke) => erases(stroke, from, to));
    const coalesced = event.getCoalescedEvents?.() ?? [];
    current.points.push(...(coalesced.length > 0 ? coalesced.flatMap((it) => this.pointOf(it)) : to));
    if (current.points.length >= 2 * schema.MAX_POINTS) {
      // A long line continues as the next stroke.
      this.finishStroke();
      this.current = { ...current, points: [...to] };
    } else if (Date.now() - this.lastSent >= SEND_INTERVAL_MS) {
      this.lastSent = Date.now();
      void this.lesson.publish(schema.drawing(this.lesson.me, { ...current, page: this.page }));
    }
    this.draw();
  }

  private finishStroke(): void {
    if (!this.current || !this.gesture) return;
    const id = [...crypto.getRandomValues(new Uint32Array(2))].map((it) => it.toString(16)).join("");
    const [stroke, { page, added }] = [{ ...this.current, points: this.current.points.slice(0, 2 * schema.MAX_POINTS) }, this.gesture.edit];
    this.current = null;
    added.push(id);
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
    const { now } = this.lesson;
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
