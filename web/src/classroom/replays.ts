// When the page shows a recording: because its URL names one, or because a member of the live room has rewound.

import { breakoutOf } from "../../client/src/classroom";
import { type LongspanError, openShare, type RecordingsOptions, replay, type Replay, type ReplayEvent } from "../../client/src/index";
import { byId, element, update } from "../shared/dom";
import { setControl } from "../shared/focus";
import { alertHere } from "./alert";
import { share } from "./api";
import { dateOf, replayProblem } from "./files-dialog";
import { icon } from "./icons";
import type { Lesson } from "./lesson";
import { mayReplay } from "./recordings";
import { ReplayBar } from "./replay-bar";
import { firstPosition, keepPosition } from "./replay-position";
import { t } from "./text";

/** How far before the end of what is stored a rewind starts. */
const REWIND_MS = 15_000;

export interface ReplayEvents {
  /** The moment that is shown has changed abruptly. */
  jumped(): void;
  /** The browser's autoplay policy has muted the replay. */
  silenced(): void;
  /** The page's share leads to several recordings, and its address names none. */
  hasSeveral(): void;
}

export class Replays {
  private readonly wanted = new URLSearchParams(location.search).get("replay") ?? (share && "latest");
  /** Whether the page only replays, and does not join the room. */
  isOnly = false;
  private readonly bar: ReplayBar;
  /** The recording in progress. */
  private current: string | null = null;
  private failure: LongspanError | null = null;

  constructor(private readonly lesson: Lesson, private readonly source: () => RecordingsOptions, private readonly events: ReplayEvents) {
    this.bar = new ReplayBar(lesson, source);
    byId("rewind").addEventListener("click", () => {
      if (this.current !== null && !lesson.replay) this.open(this.current, -REWIND_MS);
    });
    byId("go-live").addEventListener("click", () => this.goLive());
  }

  openFromUrl(): void {
    this.isOnly = Boolean(this.wanted);
    if (!this.wanted) return;
    if (share) void this.loadShare(share);
    const { id, offset, rate } = firstPosition(this.wanted);
    const opened = this.open(id, offset);
    opened.rate = rate;
    opened.on("time", () => { if (opened.paused) keepPosition(opened); });
    opened.on("status", () => keepPosition(opened));
    addEventListener("pagehide", () => keepPosition(opened));
    // A phone may discard a hidden page without any further event.
    document.addEventListener("visibilitychange", () => keepPosition(opened));
  }

  /** Follows the live room. A member who is needed there, on stage or in a breakout room, returns to it. */
  update(recording: string | null, isPublishing: boolean): void {
    const { lesson } = this;
    const { liveState, refusal, me } = lesson;
    this.current = recording;
    const isNeeded = refusal === null && (isPublishing || liveState.has(`stage/${me}`) || breakoutOf(liveState) !== null);
    if (!this.isOnly && (isNeeded || refusal === "removed" || refusal === "banned")) this.goLive();
    setControl(byId("rewind"), { hidden: recording === null || me === "" || !mayReplay || isNeeded || lesson.replay !== null });
    update(byId("rewind"), [icon("rewind"), element("span", t("rewind"))]);
    byId("go-live").hidden = this.isOnly || !lesson.replay || refusal !== null;
    const start = this.isOnly ? lesson.replay?.start : undefined;
    byId("replayed").hidden = !start;
    if (start) byId("replayed").textContent = t("replayOf", dateOf(start));
    lesson.failure = this.failure && replayProblem(this.failure);
    this.bar.draw();
  }

  /** The edge enforces the terms. The page only hides what they exclude. */
  private async loadShare(token: string): Promise<void> {
    // The replay says why a share does not open.
    const terms = await openShare({ ...this.source(), share: token }).catch(() => null);
    this.lesson.share = terms;
    if (!terms) return;
    byId("download").hidden = !terms.download;
    if (!terms.chat) byId("tab-poll").click();
    for (const tab of ["tab-chat", "tab-hands"]) byId(tab).hidden = !terms.chat;
    this.lesson.update();
    if (terms.recordings.length > 1 && this.wanted === "latest") this.events.hasSeveral();
  }

  private open(id: string | undefined, offset: number): Replay {
    const it = replay({ ...this.source(), id, offset, onEvent: (event) => { if (it === this.lesson.replay) this.receive(event); } });
    this.lesson.showReplay(it);
    this.events.jumped();
    if (!this.isOnly) requestAnimationFrame(() => byId("play").focus());
    return it;
  }

  private goLive(): void {
    const { replay } = this.lesson;
    if (!replay) return;
    this.lesson.showReplay(null);
    this.events.jumped();
    replay.close();
  }

  private receive(event: ReplayEvent): void {
    this.lesson.replayed(event);
    this.bar.receive(event);
    if (event.type === "state" && event.isSeek) this.events.jumped();
    if (event.type === "silenced") this.events.silenced();
    if (event.type !== "status") return;
    const { phase, error } = event;
    if (phase === "closed" && this.isOnly) this.failure = error;
    else if (phase === "closed" && error) alertHere()(replayProblem(error));
    // A recording that has only just begun, or whose class has just ended, still grows.
    const { start = 0, end = 0, isComplete = false } = this.lesson.replay ?? {};
    const hasCaughtUp = phase === "ended" && (isComplete || (this.lesson.refusal === null && end > start));
    if (!this.isOnly && (phase === "closed" || hasCaughtUp)) this.goLive();
    this.lesson.update();
  }
}
