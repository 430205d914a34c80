// The marks of slides and polls below the seek bar.

import type { Replay } from "../../client/src/index";
import { byId, h, update } from "../shared/dom";
import { t } from "./text";

/** The outline of a recording in progress is loaded again after this time, and so is one that has failed. */
const RELOAD_MS = 30_000;
const MAX_MARKS = 500;
/** Going back within this time after a mark leads to the one before it. */
const GRACE_MS = 1_500;

export class ReplayMarks {
  private readonly bar = byId("marks");
  private replay: Replay | null = null;
  private marks: { at: number; kind: "slide" | "poll"; text: string }[] = [];
  /** A time of `performance.now()`. */
  private dueAt = 0;
  private drawn = "";

  constructor() {
    this.bar.addEventListener("click", ({ target }) => {
      const { at } = (target as HTMLElement).dataset;
      if (at !== undefined) this.replay?.seek(Number(at));
    });
  }

  /** Seeks to the next mark, or to the previous one. */
  jump(replay: Replay, isForward: boolean): void {
    const times = this.marks.map(({ at }) => at);
    replay.seek((isForward ? times.find((at) => at > replay.time) : times.filter((at) => at < replay.time - GRACE_MS).slice(-1)[0] ?? replay.start) ?? replay.time);
  }

  draw(replay: Replay): void {
    if (replay !== this.replay) [this.replay, this.marks, this.dueAt] = [replay, [], 0];
    if (replay.phase !== "loading" && performance.now() >= this.dueAt) void this.load(replay);
    const { start, end } = replay;
    const drawn = `${start} ${end} ${this.marks.length}`;
    if (drawn === this.drawn) return;
    this.drawn = drawn;
    update(this.bar, this.marks.map(({ at, kind, text }) => h("i", { class: kind, title: text, "data-at": at, style: `left: ${100 * (at - start) / (end - start)}%` })));
  }

  private async load(replay: Replay): Promise<void> {
    this.dueAt = performance.now() + RELOAD_MS;
    const { isComplete, start } = replay;
    const outline = await replay.outline().catch(() => null);
    if (!outline || replay !== this.replay) return;
    if (isComplete) this.dueAt = Infinity;
    const polls = outline.polls.map(({ at_ms, question }) => ({ at: Math.max(start, at_ms), kind: "poll" as const, text: question }));
    const slides = outline.slides.map(({ start_ms, slide }) => ({ at: Math.max(start, start_ms), kind: "slide" as const, text: t("page", slide.split("/")[1] ?? "") }));
    this.marks = [...polls, ...slides].slice(0, MAX_MARKS).sort((a, b) => a.at - b.at);
    this.draw(replay);
  }
}
