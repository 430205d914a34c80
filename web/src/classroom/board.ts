// The board: pages of strokes, on slides or blank. Finished strokes are part of the room's state. A stroke that is
// being drawn, and the pointer, are sent as ephemeral messages, to present members only.

import * as schema from "../../client/src/classroom";
import type { Ev } from "../../client/src/index";
import { byId, update } from "../shared/dom";
import { setControl } from "../shared/focus";
import { userToken } from "./api";
import { BoardTools } from "./board-tools";
import { badge, type LessonContext } from "./context";
import { DeckDialog } from "./deck-dialog";
import { getSlide, type Pace } from "./decks";
import { erases, type Point } from "./eraser";
import { pointsOf } from "./shapes";
import { SlideLoader } from "./slide-loader";
import { t } from "./text";

/** The board's width in its own units; its height is 9/16 of it. */
const UNITS = 10_000;
const WIDTH = 40;
const FONT_SIZE = 320;
/** The pointer is a stroke of one point that is never finished. */
const POINTER = { color: "#f0302ab0", width: 170 };
/** The slides that are loaded, relative to the one that is shown, in this order. */
const LOADED = [0, 1, 2, -1];
/** Keys that turn the page, as presenters' remote controls send them. */
const TURNS: Record<string, number> = { PageDown: 1, ArrowRight: 1, PageUp: -1, ArrowLeft: -1 };
/** The least time between two messages about a stroke that is being drawn. */
const SEND_INTERVAL_MS = 80;
/** A stroke without an update for this long is no longer being drawn. */
const PEN_MS = 3_000;
/** Most blank pages. */
const MAX_PAGES = 99;
/** After this long without drawing, the next stroke brings the board forward again for a student who has left it. */
const PAUSE_MS = 20_000;
/** Most edits that can be undone; the oldest are forgotten. */
const MAX_EDITS = 200;

type Pen = schema.Stroke & { sheet: string; at: number };
/** What one gesture did to a page: the strokes that it added, and those that it removed, by ID. */
interface Edit { sheet: string; added: string[]; removed: Map<string, schema.Stroke> }

export class Board {
  private readonly canvas = document.getElementById("board") as HTMLCanvasElement;
  private readonly label = document.getElementById("page")!;
  private readonly input = byId<HTMLInputElement>("board-text");
  private readonly tools = new BoardTools();
  private readonly slides: SlideLoader = new SlideLoader((slide, failures, signal) => {
    const { replay, edges, room } = this.lesson;
    const pace = (): Pace => (!this.lesson.isSlow ? "whole" : this.slides.isShown(slide) ? "pieces" : "pauses");
    return replay ? replay.slide(slide, signal) : getSlide(edges[failures % edges.length] ?? "", room, slide, signal, pace);
  }, () => this.draw());
  /** Where the text that is being typed will be. */
  private typing: { sheet: string; at: Point } | null = null;
  private sending: ReturnType<typeof setTimeout> | undefined;
  /** Whether the slide that a late joiner found has been brought forward. */
  private hasArrived = false;
  private readonly edits: Edit[] = [];
  /** The gesture in progress, and where its pointer is. */
  private gesture: { edit: Edit; pointer: number; from: Point; at: Point } | null = null;
  /** When somebody else last drew while the board was brought forward. */
  private lastSeen = -Infinity;
  private current: schema.Stroke | null = null;
  private lastSent = 0;
  /** Strokes being drawn by others, by member. */
  private readonly pens = new Map<string, Pen>();
  /** My finished strokes that are not in the state yet, by id. */
  private readonly unconfirmed = new Map<string, schema.Stroke & { sheet: string }>();

  constructor(private readonly lesson: LessonContext) {
    document.getElementById("page-back")!.addEventListener("click", () => this.turn(-1));
    document.getElementById("page-on")!.addEventListener("click", () => this.turn(1));
    byId("wipe").addEventListener("click", () => this.erase(this.newEdit(), () => true));
    byId("undo").addEventListener("click", () => this.undo());
    new DeckDialog(lesson);
    document.addEventListener("keydown", (event) => {
      const isIn = (selector: string) => (event.target as Element).closest?.(selector);
      if (!lesson.isTeacher || isIn("input, textarea, select, dialog") || byId("panel-board").hidden) return;
      if ((event.ctrlKey || event.metaKey) && event.key === "z" && !event.shiftKey) this.undo();
      const by = event.altKey || event.ctrlKey || event.metaKey || (event.key.startsWith("Arrow") && isIn("[role=tab]")) ? undefined : TURNS[event.key];
      if (by === undefined) return;
      event.preventDefault();
      this.turn(by);
    });
    this.input.addEventListener("blur", () => this.finishText());
    this.input.addEventListener("keydown", ({ key, isComposing }) => {
      if (key === "Escape" && !isComposing) this.input.value = "";
      if ((key === "Escape" || key === "Enter") && !isComposing) this.input.blur();
    });
    this.canvas.addEventListener("click", (event) => { if (lesson.isTeacher && this.tools.tool === "text") this.beginText(event); });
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

  private get page(): schema.Page { return schema.pageOf(this.lesson.state) ?? { page: 1 }; }
  private get sheet(): string { return schema.sheetOf(this.page); }
  private get lastPage(): number { return schema.slideOf(this.page) ? Number(this.page.pages) || this.page.page : MAX_PAGES; }

  private turn(by: number): void {
    const before = this.page;
    const page = Math.min(this.lastPage, Math.max(1, before.page + by));
    if (page !== before.page) void this.lesson.publish(schema.turnTo({ ...before, page, pages: Math.max(page, before.pages ?? 1) }));
  }

  /** The room's state has been loaded. Somebody who comes late is shown the slide. */
  arrive(): void {
    if (!this.hasArrived && schema.slideOf(this.page)) this.hasArrived = this.lesson.bringForward("board");
  }

  /** A message about the board. */
  receive({ from, at, key = "", body }: Ev): void {
    if (!this.lesson.replay && this.lesson.names.includes(from)) return;
    const now = this.lesson.replay ? at : Date.now();
    const isNews = key === "board/page" || now - this.lastSeen > PAUSE_MS;
    if (body !== null && (!isNews || this.lesson.bringForward("board"))) this.lastSeen = now;
    if (key === "board/page" && body !== null) this.lesson.announce(this.pageText());
    // A finished stroke may be undone before its preview has expired.
    if (key.startsWith("board/stroke/")) this.pens.delete(from);
    if (!key.startsWith("board/pen/") || !schema.isStroke(body)) return;
    this.showPen(from, { ...body, sheet: schema.sheetOf(body as schema.Stroke & schema.Page), at: now });
  }

  private showPen(member: string, pen: Pen): void {
    this.pens.set(member, pen);
    setTimeout(() => this.draw(), PEN_MS / (this.lesson.replay?.rate ?? 1) + 50);
    this.draw();
  }

  /** Another moment is shown. */
  reset(): void {
    this.pens.clear();
    this.lastSeen = -Infinity;
    this.hasArrived = false;
  }

  private pointOf({ clientX, clientY }: MouseEvent): Point {
    const { left, top, width } = this.canvas.getBoundingClientRect();
    return [Math.round((clientX - left) / width * UNITS), Math.round((clientY - top) / width * UNITS)];
  }

  private newEdit(): Edit {
    const edit: Edit = { sheet: this.sheet, added: [], removed: new Map() };
    if (this.edits.push(edit) > MAX_EDITS) this.edits.shift();
    return edit;
  }

  private erase(edit: Edit, isHit: (stroke: schema.Stroke) => boolean): void {
    for (const { id, stroke } of schema.strokesOf(this.lesson.state, edit.sheet)) {
      if (edit.removed.has(id) || !isHit(stroke)) continue;
      edit.removed.set(id, stroke);
      void this.lesson.publish(schema.stroke(edit.sheet, id, null));
    }
  }

  /** Reverts the newest edit of this page. Without one, as after a reload, it removes the newest stroke. */
  private undo(): void {
    const { sheet: page, lesson } = this;
    const edit = this.edits.filter((it) => it.sheet === page && it.added.length + it.removed.size > 0).slice(-1)[0];
    if (edit) this.edits.splice(this.edits.indexOf(edit), 1);
    for (const id of edit?.added ?? schema.strokesOf(lesson.state, page).slice(-1).map((it) => it.id)) void lesson.publish(schema.stroke(page, id, null));
    for (const [id, stroke] of edit?.removed ?? []) void lesson.publish(schema.stroke(page, id, stroke));
  }

  private begin(event: PointerEvent): void {
    const { tool, color } = this.tools;
    if (!this.lesson.isTeacher || event.button !== 0 || !event.isPrimary || tool === "text") return;
    this.canvas.setPointerCapture(event.pointerId);
    const at = this.pointOf(event);
    if (tool !== "pointer") this.gesture = { edit: this.newEdit(), pointer: event.pointerId, from: at, at };
    this.current = tool === "eraser" || tool === "pointer" ? null : { points: [], color, width: WIDTH };
    this.go(event);
  }

  private go(event: PointerEvent): void {
    const { gesture, current, tools: { tool } } = this;
    const to = this.pointOf(event);
    if (tool === "pointer" && this.lesson.isTeacher) {
      this.showPen(this.lesson.me, { ...POINTER, points: [...to], sheet: this.sheet, at: Date.now() });
      return this.preview({ ...POINTER, points: [...to] });
    }
    if (gesture?.pointer !== event.pointerId) return;
    const from = gesture.at;
    gesture.at = to;
    if (!current) return this.erase(gesture.edit, (stroke) => erases(stroke, from, to));
    const coalesced = event.getCoalescedEvents?.() ?? [];
    if (tool === "arrow" || tool === "rectangle" || tool === "ellipse") current.points = pointsOf(tool, gesture.from, to);
    else current.points.push(...(coalesced.length > 0 ? coalesced.flatMap((it) => this.pointOf(it)) : to));
    if (current.points.length >= 2 * schema.MAX_POINTS) {
      // A long line continues as the next stroke.
      this.finishStroke();
      this.current = { ...current, points: [...to] };
    } else this.preview(current);
    this.draw();
  }

  /** Sends it now, or when the interval is over unless a newer one follows. */
  private preview(stroke: schema.Stroke): void {
    const send = () => {
      const { page, deck } = this.page;
      this.lastSent = Date.now();
      void this.lesson.publish(schema.drawing(this.lesson.me, { ...stroke, page, ...(deck && { deck }) }));
    };
    const wait = this.lastSent + SEND_INTERVAL_MS - Date.now();
    clearTimeout(this.sending);
    if (wait > 0) this.sending = setTimeout(send, wait);
    else send();
  }

  private finishStroke(): void {
    clearTimeout(this.sending);
    if (!this.current || !this.gesture) return;
    const stroke = { ...this.current, points: this.current.points.slice(0, 2 * schema.MAX_POINTS) };
    this.current = null;
    this.add(this.gesture.edit, stroke);
  }

  private beginText(event: MouseEvent): void {
    const [at, scale] = [this.pointOf(event), this.canvas.clientWidth / UNITS];
    this.typing = { sheet: this.sheet, at };
    const [left, top] = at.map((units) => `${units * scale}px`);
    Object.assign(this.input.style, { left, top, color: this.tools.color, fontSize: `${Math.max(16, FONT_SIZE * scale)}px` });
    this.input.hidden = false;
    this.input.focus();
  }

  private finishText(): void {
    const [{ typing }, text] = [this, this.input.value.trim()];
    this.typing = null;
    Object.assign(this.input, { value: "", hidden: true });
    if (typing && text) this.add(Object.assign(this.newEdit(), { sheet: typing.sheet }), { points: [...typing.at], color: this.tools.color, width: FONT_SIZE, text });
  }

  private add({ sheet, added }: Edit, stroke: schema.Stroke): void {
    const id = [...crypto.getRandomValues(new Uint32Array(2))].map((it) => it.toString(16)).join("");
    added.push(id);
    this.unconfirmed.set(id, { ...stroke, sheet });
    void this.lesson.publish(schema.stroke(sheet, id, stroke)).finally(() => {
      this.unconfirmed.delete(id);
      this.draw();
    });
    this.draw();
  }

  private pageText(): string {
    const { page, pages } = this.page;
    return pages ? t("pageOf", page, pages) : t("page", page);
  }

  draw(): void {
    const { state, isTeacher } = this.lesson;
    const { page: shown, sheet, lastPage } = this;
    const { page } = shown;
    badge("board-page", schema.pageOf(state) ? page : "");
    this.label.textContent = this.pageText();
    this.label.dataset.page = String(page);
    setControl(byId("page-back"), { disabled: !isTeacher || page <= 1 });
    setControl(byId("page-on"), { disabled: !isTeacher || page >= lastPage });
    byId("slides").hidden = userToken !== null && !this.lesson.moderation.admin;
    const around = LOADED.map((by) => page + by).filter((other) => other === page || (other >= 1 && other <= lastPage));
    const slides = around.flatMap((other) => schema.slideOf({ ...shown, page: other }) ?? []);
    this.slides.want(slides);
    const [slide] = slides;
    const image = slide === undefined ? undefined : this.slides.get(slide);
    update(byId("slide-note"), [slide !== undefined && !image && t(image === null ? "slideFailed" : "loading")]);
    this.canvas.dataset.slide = image ? slide : "";
    const strokes = schema.strokesOf(state, sheet);
    const texts = strokes.flatMap(({ stroke: { text } }) => (typeof text === "string" ? [text] : []));
    this.canvas.ariaLabel = [slide && typeof shown.title === "string" ? shown.title : t("board"), this.pageText(), ...texts].join(". ");
    this.canvas.dataset.strokes = String(strokes.length);
    const width = this.canvas.clientWidth;
    if (width === 0) return;
    const pixelRatio = window.devicePixelRatio || 1;
    const [w, h] = [Math.round(width * pixelRatio), Math.round(width * pixelRatio * 9 / 16)];
    if (this.canvas.width !== w || this.canvas.height !== h) [this.canvas.width, this.canvas.height] = [w, h];
    const on = this.canvas.getContext("2d")!;
    on.clearRect(0, 0, w, h);
    if (image) {
      const fit = Math.min(w / image.width, h / image.height);
      on.imageSmoothingQuality = "high";
      on.drawImage(image, (w - image.width * fit) / 2, (h - image.height * fit) / 2, image.width * fit, image.height * fit);
    }
    const scale = w / UNITS;
    const { now } = this.lesson;
    for (const [who, pen] of this.pens) if (now - pen.at > PEN_MS) this.pens.delete(who);
    // A finished stroke replaces the one that was being drawn.
    const ends = new Set(strokes.map(({ stroke }) => stroke.points.slice(0, 4).join()));
    for (const { stroke } of strokes) line(on, stroke, scale);
    for (const pen of this.pens.values()) if (pen.sheet === sheet && !ends.has(pen.points.slice(0, 4).join())) line(on, pen, scale);
    for (const stroke of this.unconfirmed.values()) if (stroke.sheet === sheet) line(on, stroke, scale);
    if (this.current) line(on, this.current, scale);
  }
}

function line(on: CanvasRenderingContext2D, { points, color, width, text }: schema.Stroke, scale: number): void {
  on.strokeStyle = on.fillStyle = color;
  if (typeof text === "string") {
    Object.assign(on, { font: `${Math.min(Math.max(width, 1), 2_000) * scale}px sans-serif`, textBaseline: "middle" });
    return on.fillText(text, points[0]! * scale, points[1]! * scale);
  }
  on.lineWidth = Math.min(Math.max(width, 1), 400) * scale;
  on.lineCap = on.lineJoin = "round";
  on.beginPath();
  on.moveTo(points[0]! * scale, points[1]! * scale);
  // Browsers leave out a line without length.
  on.lineTo(points[0]! * scale + 0.01, points[1]! * scale);
  for (let i = 2; i < points.length; i += 2) on.lineTo(points[i]! * scale, points[i + 1]! * scale);
  on.stroke();
}
