// The chat tab. It starts with the room's history and with what this tab showed before a reload.

import * as schema from "../../client/src/classroom";
import type { HistoryEntry } from "../../client/src/index";
import { after } from "../../client/src/timers";
import { byId, update } from "../shared/dom";
import { setControl } from "../shared/focus";
import { ChatLog } from "./chat-log";
import { badge, groupName, type LessonContext, shortName } from "./context";
import { acrossReload } from "./reload";
import { t } from "./text";

const ECHO_MS = 10_000;
/** In characters. The field takes more, because it would cut a long paste without a word. */
const MAX_TEXT = 500;
/** Of the history, a screenful is shown at once, and the rest after the slide and the video have had their turn. */
const FIRST_LINES = 15;
const REST_MS = 3_000;

export class Chat {
  readonly live: ChatLog;
  /** Shown instead during a replay, while `live` keeps receiving. */
  readonly recorded: ChatLog;
  private readonly text = byId<HTMLInputElement>("text");
  private readonly rule = byId("chat-rule");
  private readonly panel = byId("panel-chat");
  private frame = 0;

  constructor(private readonly lesson: LessonContext) {
    this.live = new ChatLog(byId("messages"), lesson);
    this.recorded = new ChatLog(byId("recorded-messages"), lesson);
    this.text.value = acrossReload("draft", () => [...this.live.unsent.values(), this.text.value].join(" ").trim()) ?? "";
    byId("compose").addEventListener("submit", (event) => {
      event.preventDefault();
      void this.send();
    });
    this.text.addEventListener("input", () => this.redraw());
    this.rule.addEventListener("click", () => void lesson.publish(schema.chatRule(!schema.isChatOpen(lesson.state))));
  }

  get isTyping(): boolean { return document.activeElement === this.text && this.text.value !== ""; }

  restore(history: readonly HistoryEntry[]): void {
    const { room } = this.lesson;
    this.live.restore(history.slice(-FIRST_LINES));
    after(REST_MS, () => {
      if (room === this.lesson.room) this.live.restore(history.slice(0, -FIRST_LINES));
      this.redraw();
    });
  }

  /** Draws with the next frame. */
  redraw(): void { this.frame ||= requestAnimationFrame(() => this.draw()); }

  draw(): void {
    this.frame = 0;
    const shown = this.lesson.replay ? this.recorded : this.live;
    for (const log of [this.live, this.recorded]) log.list.hidden = log !== shown;
    if (!this.panel.hidden) shown.unread = 0;
    badge("chat-count", shown.unread);
    const { state, me, group, isTeacher } = this.lesson;
    const isOpen = schema.isChatOpen(state);
    const isMuted = schema.isChatMuted(state, me);
    const disabled = (!isOpen || isMuted) && !isTeacher;
    setControl(this.text, { disabled });
    this.text.placeholder = isMuted ? t("chatMutedYou") : disabled ? t("chatClosed") : group ? t("writeGroup", groupName(group)) : t("write");
    // A draft hides the placeholder.
    const excess = [...this.text.value.trim()].length - MAX_TEXT;
    update(byId("unsendable"), [disabled && this.text.value !== "" ? this.text.placeholder : excess > 0 && t("tooLong", excess)]);
    this.rule.ariaLabel = this.rule.title = isOpen ? t("closeChat") : t("openChat");
    this.rule.classList.toggle("on", !isOpen);
    shown.draw();
  }

  private async send(): Promise<void> {
    const text = this.text.value.trim();
    if (!text || [...text].length > MAX_TEXT || this.text.disabled || this.text.readOnly) return;
    this.text.value = "";
    this.live.isFollowing = true;
    const { me, name, group } = this.lesson;
    // In an open room the name changes with each connection, so the typed or the first one is sent along.
    const sender = name || (shortName(me) === me ? undefined : shortName(me));
    const remove = this.live.sending(text, this.lesson.nameOf(me, sender));
    if (await this.lesson.publish(schema.say(text, sender, group?.room))) {
      // Its event replaces it, unless that is lost in a gap.
      after(ECHO_MS, remove);
      return;
    }
    remove();
    if (this.text.value === "") this.text.value = text;
    else this.live.note(t("notSent", text));
  }
}
