// A list of chat messages, the newest last.

import type * as schema from "../../client/src/classroom";
import type { Ev, HistoryEntry } from "../../client/src/index";
import { element, h } from "../shared/dom";
import { type LessonContext, shortName } from "./context";
import { withLinks } from "./links";

const MAX_LINES = 200;

export class ChatLog {
  /** Whether new messages are scrolled into view: not while the user reads earlier ones. */
  isFollowing = true;
  /** Messages that came while another tab was open. */
  unread = 0;
  private lines: { message: HistoryEntry; item: HTMLElement }[] = [];
  private storageKey: string | null = null;

  constructor(readonly list: HTMLElement, private readonly lesson: Pick<LessonContext, "group">) {
    list.addEventListener("scroll", () => { this.isFollowing = list.scrollHeight - list.scrollTop - list.clientHeight < 40; });
  }

  /** Empties the list. With a key, it starts with what this tab showed under that key before a reload. */
  open(storageKey: string | null): void {
    this.lines = [];
    this.list.replaceChildren();
    this.storageKey = storageKey;
    this.unread = 0;
    this.isFollowing = true;
    // Where storage is forbidden, reading it is an error.
    try { if (storageKey) this.restore(JSON.parse(sessionStorage.getItem(storageKey) ?? "[]")); } catch { /* the room's history only */ }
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
    for (const { message, item } of this.lines) item.hidden = !this.isForMe(message);
    this.follow();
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
    try { if (this.storageKey) sessionStorage.setItem(this.storageKey, JSON.stringify(this.lines.map(({ message }) => message))); } catch { /* forbidden or full */ }
  }

  private follow(): void { if (this.isFollowing) this.list.scrollTop = this.list.scrollHeight; }
}
