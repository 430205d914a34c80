// The board: pages of strokes, on slides or blank.

import * as schema from "../../../client/src/classroom";
import type { Ev } from "../../../client/src/index";
import { byId, update } from "../../shared/dom";
import { setControl } from "../../shared/focus";
import { userToken } from "../api";
import { offer } from "../choice-dialog";
import type { LessonContext } from "../context";
import { expand } from "../layout";
import { sheetIn } from "../shown-state";
import { t } from "../text";
import { DeckDialog } from "./deck-dialog";
import { getSlide, MAX_SLIDES, type Pace } from "./decks";
import { Edits } from "./edits";
import { clamp, pageRect } from "./geometry";
import { Ink } from "./ink";
import { Layer } from "./paint";
import { Pen, type Surface } from "./pen";
import { SlideLoader } from "./slide-loader";
import { Thumbnails } from "./thumbnails";
import { Viewport } from "./viewport";

/** The slides that are loaded, relative to the one that is shown, in this order. */
const LOADED = [0, 1, 2, -1];
/** Keys that turn the page, as presenters' remote controls send them. */
const TURNS: Record<string, number> = { PageDown: 1, ArrowRight: 1, PageUp: -1, ArrowLeft: -1 };
/** A stroke without an update for this long is no longer being drawn. */
const PEN_MS = 3_000;
const MAX_BLANK_PAGES = 200;

const newId = () => Array.from(crypto.getRandomValues(new Uint32Array(2)), (part) => part.toString(36)).join("");

export class Board implements Surface {
  readonly viewport: Viewport;
  private readonly canvas = byId<HTMLCanvasElement>("board");
  private readonly layers = { finished: new Layer(this.canvas), moving: new Layer(byId<HTMLCanvasElement>("moving")) };
  private readonly ink = new Ink(() => this.lesson.shown, newId);
  private readonly pen: Pen;
  private readonly thumbnails: Thumbnails;
  private readonly slides: SlideLoader = new SlideLoader((slide, failures, signal) => {
    const { replay, edges, room } = this.lesson;
    const pace = (): Pace => (!this.lesson.isSlow ? "whole" : this.slides.isShown(slide) ? "pieces" : "pauses");
    return replay ? replay.slide(slide, signal) : getSlide(edges[failures % edges.length] ?? "", room, slide, signal, pace);
  }, () => this.redraw());
  /** Strokes in progress, by member. */
  private readonly pens = new Map<string, schema.Stroke & { sheet: string; at: number }>();
  private expiry: ReturnType<typeof setTimeout> | undefined;
  private frame = 0;
  private drawn = { sheet: "", mayDraw: false };
  /** Somebody has begun to draw before any page was turned to. */
  private isOpened = false;

  constructor(private readonly lesson: LessonContext) {
    const edits = new Edits(lesson, this.ink);
    this.viewport = new Viewport(lesson, (event) => this.pen.takes(event), () => this.redraw());
    this.pen = new Pen(lesson, this, edits);
    this.thumbnails = new Thumbnails(lesson, (page) => this.turnTo(page), () => this.redraw());
    new DeckDialog(lesson);
    const isLarge = matchMedia("(min-width: 1100px)");
    isLarge.addEventListener("change", () => expand("overview", isLarge.matches));
    expand("overview", isLarge.matches);
    byId("page-back").addEventListener("click", () => this.turnTo(this.page.page - 1));
    byId("page-on").addEventListener("click", () => this.turnTo(this.page.page + 1));
    byId("wipe").addEventListener("click", () => {
      const { sheet } = this;
      offer(t("wipeTitle"), t("wipeHint"), [{ id: "wipe-now", text: t("wipe"), isDangerous: true, run: () => edits.clear(sheet) }]);
    });
    byId("undo").addEventListener("click", () => edits.undo(this.sheet));
    document.addEventListener("keydown", (event) => {
      const { key, altKey, ctrlKey, metaKey, shiftKey } = event;
      const isIn = (selector: string) => (event.target as Element).closest?.(selector);
      // A remote control still works after the teacher has answered in the chat.
      if (!lesson.mayDraw || byId("panel-board").hidden || isIn(key?.startsWith("Page") ? "textarea, select, dialog" : "input, textarea, select, dialog, [role=tab]")) return;
      if ((ctrlKey || metaKey) && key === "z" && !shiftKey) edits.undo(this.sheet);
      const by = TURNS[key];
      if (by === undefined || !lesson.isTeacher || altKey || ctrlKey || metaKey || event.isComposing) return;
      event.preventDefault();
      this.turnTo(this.page.page + by);
    });
  }

  get page(): schema.Page { return schema.pageOf(this.lesson.state) ?? { page: 1 }; }
  private get sheet(): string { return schema.sheetOf(this.page); }
  private get lastPage(): number { return schema.slideOf(this.page) ? clamp(Number(this.page.pages) || this.page.page, 1, MAX_SLIDES) : MAX_BLANK_PAGES; }

  /** Whether it is part of the lesson now. A shared screen may still cover it. */
  get isUsed(): boolean {
    const page = schema.pageOf(this.lesson.state);
    return page ? page.hidden !== true : this.isOpened || this.lesson.shown.sheet("1").entries.size > 0;
  }

  /** The teacher shows it to all, or puts it away. A student takes up her pen. */
  use(isOn: boolean): void {
    if (!this.lesson.isTeacher) {
      this.isOpened = this.lesson.mayDraw;
      this.pen.tools.choose("pen");
    } else if (isOn !== this.isUsed) void this.lesson.publish(schema.turnTo({ ...this.page, hidden: !isOn || undefined }));
  }

  /** A message about the board. */
  receive({ from, at, key = "", body }: Ev): void {
    if (!this.lesson.replay && this.lesson.names.includes(from)) return;
    if (key === "board/page" && this.isUsed) this.lesson.announce(this.pageText());
    const now = this.lesson.replay ? at : Date.now();
    if (sheetIn(key) !== undefined) this.pens.delete(from);
    if (key.startsWith("board/pen/") && schema.isStroke(body)) {
      this.isOpened = true;
      this.pens.set(from, { ...body, sheet: schema.sheetOf(body as schema.Stroke & schema.Page), at: now });
    }
    this.redraw();
  }

  preview(stroke: schema.Stroke | null): void {
    if (stroke) this.pens.set(this.lesson.me, { ...stroke, sheet: this.sheet, at: this.pen.isDown ? Infinity : Date.now() });
    else this.pens.delete(this.lesson.me);
    this.redraw();
  }

  /** Another moment is shown. */
  reset(): void {
    this.pens.clear();
    this.isOpened = false;
  }

  /** Draws with the next frame. */
  redraw(): void { this.frame ||= requestAnimationFrame(() => this.draw()); }

  draw(): void {
    const { page: shown, sheet, lastPage, viewport, lesson: { isTeacher, isStaff, mayDraw, now, replay } } = this;
    if (sheet !== this.drawn.sheet && this.pen.isDown) this.pen.finish();
    if (mayDraw && !this.drawn.mayDraw && !isTeacher) this.lesson.announce(t("penNews"));
    this.drawn = { sheet, mayDraw };
    cancelAnimationFrame(this.frame);
    this.frame = 0;
    // Edges give a student no slide before it is shown, and neither does a recording in progress.
    const loaded = (replay ? replay.isComplete : isStaff) ? LOADED : shown.hidden === true ? [] : [0];
    const around = loaded.map((by) => shown.page + by).filter((page) => page === shown.page || (page >= 1 && page <= lastPage));
    const slides = around.flatMap((page) => schema.slideOf({ ...shown, page }) ?? []);
    this.slides.want(slides);
    const [slide] = slides;
    const image = slide === undefined ? undefined : this.slides.get(slide);
    const isLoading = slide !== undefined && !image;
    const strokes = this.ink.marks(sheet).map(({ stroke }) => stroke);
    update(byId("slide-note"), [isLoading && t(image === null ? "slideFailed" : "loading")]);
    Object.assign(this.canvas.dataset, { slide: image ? slide : "", strokes: strokes.length });
    this.drawControls(strokes);

    const rect = isLoading ? null : pageRect(image, strokes);
    if (rect) byId("sheet").style.setProperty("--shape", String(rect.height / rect.width));
    viewport.show(sheet, rect);
    for (const [member, pen] of this.pens) if (now - pen.at > PEN_MS) this.pens.delete(member);
    clearTimeout(this.expiry);
    if (this.pens.size > 0) this.expiry = setTimeout(() => this.redraw(), PEN_MS / 4);
    this.layers.finished.paint(viewport.view, viewport.scale, image, strokes);
    const moving = [...this.pens.values()].filter((pen) => pen.sheet === sheet);
    byId("moving").hidden = moving.length === 0;
    if (moving.length > 0) this.layers.moving.paint(viewport.view, viewport.scale, null, moving);
    this.thumbnails.draw(shown, !isTeacher ? 0 : Math.min(lastPage, (Number(shown.pages) || shown.page) + 1), isStaff && !isLoading);
  }

  private drawControls(strokes: readonly schema.Stroke[]): void {
    const { page: { page, pages, title }, lesson: { isTeacher, mayDraw, moderation } } = this;
    update(byId("page"), [pages ? `${page} / ${pages}` : String(page)]);
    byId("page").dataset.page = String(page);
    setControl(byId("page-back"), { disabled: !isTeacher || page <= 1 });
    setControl(byId("page-on"), { disabled: !isTeacher || page >= this.lastPage });
    byId("slides").hidden = userToken !== null && !moderation.admin;
    if (!mayDraw && byId("toolbox").contains(document.activeElement)) byId("sheet").focus();
    byId("toolbox").hidden = !mayDraw;
    const texts = strokes.flatMap(({ text }) => (typeof text === "string" ? [text] : []));
    this.canvas.ariaLabel = [typeof title === "string" ? title : t("board"), this.pageText(), ...texts].join(". ");
  }

  private turnTo(wanted: number): void {
    const before = this.page;
    const page = clamp(wanted, 1, this.lastPage);
    if (page !== before.page) void this.lesson.publish(schema.turnTo({ ...before, page, pages: Math.max(page, before.pages ?? 1), hidden: undefined }));
  }

  private pageText(): string {
    const { page, pages } = this.page;
    return pages ? t("pageOf", page, pages) : t("page", page);
  }
}
