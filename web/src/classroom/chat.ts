// The chat, the newest message last. It starts with the room's history and with what this tab showed before a reload.

import * as schema from "../../client/src/classroom";
import type { Ev, HistoryEntry } from "../../client/src/index";
import { byId, element, h } from "../shared/dom";
import { badge, type LessonContext, shortName } from "./context";
import { withLinks } from "./links";
import { t } from "./text";

const MAX_LINES = 200;

export class Chat {
  private readonly list = byId("messages");
  private readonly text = byId<HTMLInputElement>("text");
  private readonly rule = byId("chat-rule");
  private readonly panel = byId("panel-chat");
  private lines: { message: HistoryEntry; item: HTMLElement }[] = [];
  private storageKey = "";
  /** Messages that came while another tab was open. */
  private unread = 0;
  /** Whether new messages are scrolled into view: not while the user reads earlier ones. */
  private isFollowing = true;

  constructor(private readonly lesson: LessonContext) {
    byId("compose").addEventListener("submit", (event) => {
      event.preventDefault();
      void this.send();
    });
    this.rule.addEventListener("click", () => void lesson.publish(schema.chatRule(!schema.isChatOpen(lesson.state))));
    const { list } = this;
    list.addEventListener("scroll", () => { this.isFollowing = list.scrollHeight - list.scrollTop - list.clientHeight < 40; });
  }

  get isTyping(): boolean { return document.activeElement === this.text && this.text.value !== ""; }

  /** Shows a room's chat. The room retains a limited number of messages, so the tab keeps its own copy. */
  open(room: string): void {
    this.lines = [];
    this.list.replaceChildren();
    this.storageKey = `longspan-chat ${location.pathname} ${room}`;
    // Where storage is forbidden, reading it is an error.
    try { this.restore(JSON.parse(sessionStorage.getItem(this.storageKey) ?? "[]")); } catch { /* the room's history only */ }
  }

  /** Adds earlier messages, except those that are shown already. */
  restore(messages: readonly HistoryEntry[]): void {
    const isKnown = ({ seq, at }: HistoryEntry) => this.lines.some(({ message }) => message.seq === seq && message.at === at);
    const added = messages.filter((it) => it.topic === "chat" && !isKnown(it)).map((message) => ({ message, item: this.itemOf(message) }));
    this.lines = [...this.lines, ...added].sort(({ message: a }, { message: b }) => a.at - b.at || a.seq - b.seq);
    this.list.prepend(...this.lines.map(({ item }) => item));
    this.keep();
  }

  receive({ seq = 0, from, at, topic, body }: Ev): void {
    const message = { seq, from, at, topic, body };
    const item = this.itemOf(message);
    this.lines.push({ message, item });
    this.list.append(item);
    if (!item.hidden) this.unread += 1;
    this.keep();
  }

  note(text: string): void {
    const last = this.list.lastElementChild;
    // The same note is not repeated.
    if (last?.className === "note" && last.textContent === text) return;
    this.list.append(element("li", text, "note"));
    this.keep();
    this.follow();
  }

  draw(): void {
    if (!this.panel.hidden) this.unread = 0;
    badge("chat-count", this.unread);
    const { state, me, group, isTeacher } = this.lesson;
    const isOpen = schema.isChatOpen(state);
    const isMuted = schema.isChatMuted(state, me);
    this.text.disabled = (!isOpen || isMuted) && !isTeacher;
    this.text.placeholder = isMuted ? t("chatMutedYou") : this.text.disabled ? t("chatClosed") : group ? t("writeGroup", group.title) : t("write");
    this.rule.textContent = isOpen ? t("closeChat") : t("openChat");
    this.rule.classList.toggle("on", !isOpen);
    for (const { message, item } of this.lines) item.hidden = !this.isForMe(message);
    this.follow();
  }

  private async send(): Promise<void> {
    const text = this.text.value.trim();
    if (!text || this.text.disabled) return;
    this.text.value = "";
    this.isFollowing = true;
    const { me, name, group } = this.lesson;
    // In an open room the name changes with each connection, so the typed or the first one is sent along.
    const sender = name || (shortName(me) === me ? undefined : shortName(me));
    // A message that was refused returns to the input, unless another one was started.
    if (!await this.lesson.publish(schema.say(text, sender, group?.room))) this.text.value ||= text;
  }

  /** The main room's messages reach the breakout rooms too. */
  private isForMe({ seq, body }: HistoryEntry): boolean {
    const [to, mine] = [(body as Partial<schema.Chat> | null)?.group, this.lesson.group];
    return to === undefined || (to === mine?.room && seq > mine.since);
  }

  private itemOf(message: HistoryEntry): HTMLElement {
    const { text, name, group } = (message.body ?? {}) as Partial<schema.Chat>;
    const parts = withLinks(typeof text === "string" ? text : JSON.stringify(message.body ?? null));
    return h("li", { hidden: !this.isForMe(message), class: group !== undefined && "group" },
      element("b", typeof name === "string" ? name : shortName(message.from)),
      ...parts.map(({ text, href }) => (href ? h("a", { href, target: "_blank", rel: "noopener noreferrer" }, text) : text)));
  }

  /** Drops the oldest lines, and stores the others. */
  private keep(): void {
    while (this.list.childElementCount > MAX_LINES) this.list.firstElementChild?.remove();
    this.lines = this.lines.filter(({ item }) => item.isConnected);
    try { sessionStorage.setItem(this.storageKey, JSON.stringify(this.lines.map(({ message }) => message))); } catch { /* forbidden or full */ }
  }

  private follow(): void { if (this.isFollowing) this.list.scrollTop = this.list.scrollHeight; }
}
