// Drawing, erasing, pointing and typing on the board. Present members get a stroke in progress as ephemeral messages.

import * as schema from "../../../client/src/classroom";
import { byId } from "../../shared/dom";
import type { LessonContext } from "../context";
import type { Edit, Edits } from "./edits";
import { erases } from "./eraser";
import { BOARD, type Point, scaleOf } from "./geometry";
import { measure } from "./paint";
import { pointsOf, simplified } from "./shapes";
import { Tools } from "./tools";
import type { Viewport } from "./viewport";
import { LINE_HEIGHT, marginsOf, textStrokes } from "./wrap";

/** In the board's units, without zoom. */
const SIZES = { line: 40, font: 320, pointer: 170, eraser: 120 };
/** The pointer is a stroke of one point that is never finished. */
const POINTER_COLOR = "#f0302ab0";
/** The least time between two messages about a stroke in progress. */
const SEND_INTERVAL_MS = 80;

export interface Surface {
  readonly page: schema.Page;
  readonly viewport: Viewport;
  /** Shows this member's stroke in progress, or none. */
  preview(stroke: schema.Stroke | null): void;
}

export class Pen {
  readonly tools = new Tools();
  private readonly input = byId<HTMLTextAreaElement>("board-text");
  private gesture: { edit: Edit; pointer: number; isFinger: boolean; from: Point; at: Point; stroke: schema.Stroke | null } | null = null;
  /** The pointer that is down, and begins to draw once it is on the page. */
  private pressed: number | null = null;
  private typing: { sheet: string; at: Point; size: number; view: schema.Rect } | null = null;
  private sending: ReturnType<typeof setTimeout> | undefined;
  private lastSent = 0;

  constructor(private readonly lesson: LessonContext, private readonly surface: Surface, private readonly edits: Edits) {
    const [canvas, { input }] = [byId("board"), this];
    byId("sheet").addEventListener("pointerdown", (event) => {
      // The finger was the first of a pinch, or the hand that holds a stylus.
      if (this.gesture?.isFinger) this.cancel();
      this.pressed = event.target !== input && event.button === 0 && event.isPrimary ? event.pointerId : null;
      this.begin(event);
    });
    byId("sheet").addEventListener("pointermove", (event) => { if (event.buttons === 1) this.begin(event); });
    addEventListener("pointerup", () => { this.pressed = null; });
    canvas.addEventListener("pointermove", (event) => this.go(event));
    for (const end of ["pointerup", "pointercancel"] as const) canvas.addEventListener(end, ({ pointerId }) => { if (pointerId === this.gesture?.pointer) this.finish(); });
    canvas.addEventListener("click", (event) => { if (lesson.mayDraw && this.tools.tool === "text") this.beginText(event); });
    input.addEventListener("input", () => this.placeText());
    input.addEventListener("blur", () => this.finishText());
    input.addEventListener("keydown", (event) => {
      // Safari ends a composition before the key that confirms it, which then has this code.
      if (event.isComposing || event.keyCode === 229 || !(event.key === "Escape" || (event.key === "Enter" && !event.shiftKey))) return;
      event.preventDefault();
      if (event.key === "Escape") input.value = "";
      input.blur();
    });
  }

  get isDown(): boolean { return this.gesture !== null; }

  /** Whether a pointer is a tool's, and does not move the page. Two fingers and the middle button always do. */
  takes({ buttons }: MouseEvent): boolean {
    return this.isDown || (this.lesson.mayDraw && this.tools.tool !== "move" && buttons !== 4 && !this.surface.viewport.isPinching);
  }

  /** Ends the gesture, and keeps what it has drawn. */
  finish(): void {
    const { gesture } = this;
    this.cancel();
    if (gesture?.stroke) this.edits.add(gesture.edit, smoothed(gesture.stroke));
  }

  private cancel(): void {
    clearTimeout(this.sending);
    this.gesture = null;
    this.surface.preview(null);
  }

  /** Tools keep their size on the screen. */
  private sizeOf(tool: keyof typeof SIZES): number { return Math.ceil(SIZES[tool] / scaleOf(this.surface.viewport.view, BOARD) - 0.01); }

  private begin(event: PointerEvent): void {
    const { tool, color } = this.tools;
    const isFinger = event.pointerType === "touch";
    if (event.pointerId !== this.pressed || this.isDown || !this.lesson.mayDraw || tool === "text" || tool === "move") return;
    const { left, right, top, bottom } = byId("board").getBoundingClientRect();
    if (event.clientX < left || event.clientX > right || event.clientY < top || event.clientY > bottom) return;
    this.pressed = null;
    byId("board").setPointerCapture(event.pointerId);
    const at = this.surface.viewport.pointOf(event);
    const stroke = tool === "eraser" ? null : { points: [], color, width: this.sizeOf("line") };
    if (tool !== "pointer") this.gesture = { edit: this.edits.begin(schema.sheetOf(this.surface.page)), pointer: event.pointerId, isFinger, from: at, at, stroke };
    this.go(event);
  }

  private go(event: PointerEvent): void {
    const { gesture, tools: { tool }, surface: { viewport } } = this;
    if (!this.takes(event)) return;
    const to = viewport.pointOf(event);
    if (tool === "pointer") this.preview({ points: [...to], color: POINTER_COLOR, width: this.sizeOf("pointer") });
    if (gesture?.pointer !== event.pointerId) return;
    const { at: from, stroke, edit } = gesture;
    gesture.at = to;
    if (!stroke) {
      this.edits.erase(edit, (other) => erases(other, from, to, this.sizeOf("eraser")));
      return;
    }
    const coalesced = event.getCoalescedEvents?.() ?? [];
    const added = coalesced.length > 0 ? coalesced.slice(-100).flatMap((move) => viewport.pointOf(move)) : to;
    // A long line continues as the next stroke.
    const isFull = stroke.points.length + added.length > 2 * schema.MAX_POINTS;
    if (isFull) this.edits.add(edit, smoothed(stroke));
    const isShape = tool === "arrow" || tool === "rectangle" || tool === "ellipse";
    gesture.stroke = { ...stroke, points: isShape ? pointsOf(tool, gesture.from, to) : [...(isFull ? from : stroke.points), ...added] };
    this.preview(gesture.stroke);
  }

  /** Sends it now, or when the interval is over unless a newer one follows. */
  private preview(stroke: schema.Stroke): void {
    const { page, deck } = this.surface.page;
    const send = () => {
      this.lastSent = Date.now();
      void this.lesson.publish(schema.drawing(this.lesson.me, { ...smoothed(stroke), page, ...(deck && { deck }) }));
    };
    const wait = this.lastSent + SEND_INTERVAL_MS - Date.now();
    this.surface.preview(stroke);
    clearTimeout(this.sending);
    if (wait > 0) this.sending = setTimeout(send, wait);
    else send();
  }

  private beginText(event: MouseEvent): void {
    const { viewport, page } = this.surface;
    this.finishText();
    this.typing = { sheet: schema.sheetOf(page), at: viewport.pointOf(event), size: this.sizeOf("font"), view: viewport.view };
    this.input.hidden = false;
    this.placeText();
    this.input.focus();
  }

  private placeText(): void {
    if (!this.typing) return;
    const { input, typing: { at: [x, y], size }, surface: { viewport: { view, scale } } } = this;
    const [left, right] = marginsOf(input.value, x, size, view);
    const px = (units: number) => `${units * scale}px`;
    Object.assign(input.style, { left: px(left - view.x), width: px(right - left), height: "0", color: this.tools.color, fontSize: `max(16px, ${px(size)})` });
    Object.assign(input.style, { height: `${input.scrollHeight}px`, top: `clamp(0px, ${px(y - view.y - size * LINE_HEIGHT / 2)}, 100% - ${input.scrollHeight}px)` });
  }

  private finishText(): void {
    const [{ typing }, text] = [this, this.input.value.trim()];
    if (!typing) return;
    this.typing = null;
    Object.assign(this.input, { value: "", hidden: true });
    const edit = this.edits.begin(typing.sheet);
    for (const line of textStrokes(text, typing.at, this.tools.color, typing.size, typing.view, measure)) this.edits.add(edit, line);
  }
}

const smoothed = (stroke: schema.Stroke): schema.Stroke => ({ ...stroke, points: simplified(stroke.points, stroke.width / 8) });
