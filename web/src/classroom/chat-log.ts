// A list of chat messages, the newest last.

import type * as schema from "../../client/src/classroom";
import type { Ev, HistoryEntry } from "../../client/src/index";
import { element, h } from "../shared/dom";
import type { LessonContext } from "./context";
import { withLinks } from "./links";
import { t } from "./text";

const MAX_LINES = 200;

export class ChatLog {
  /** Whether new messages are scrolled into view: not while the user reads earlier ones. */
  isFollowing = true;
  /** Messages that came while another tab was open. */
  unread = 0;
  /** This member's messages that the room has not returned yet. They stay at the end. */
  readonly unsent = new Map<HTMLElement, string>();
  private lines: { message: HistoryEntry; item: HTMLElement }[] = [];

  constructor(readonly list: HTMLElement, private readonly lesson: Pick<LessonContext, "group" | "nameOf" | "names" | "announce">) {
    list.addEventListener("scroll", () => { this.isFollowing = list.scrollHeight - list.scrollTop - list.clientHeight < 40; });
    new ResizeObserver(() => this.follow()).observe(list);
  }

  clear(): void {
    this.lines = [];
    this.unsent.clear();
    this.list.replaceChildren();
    this.unread = 0;
    this.isFollowing = true;
  }

  /** Adds earlier messages, except those that are shown already. */
  restore(messages: readonly HistoryEntry[]): void {
    const isKnown = ({ seq, at }: HistoryEntry) => this.lines.some(({ message }) => message.seq === seq && message.at === at);
    const added = messages.filter((it) => it.topic === "chat" && !isKnown(it)).map((message) => ({ message, item: this.itemOf(message) }));
    this.lines = [...this.lines, ...added].sort(({ message: a }, { message: b }) => a.at - b.at || a.seq - b.seq);
    // Moving a line would take the focus from its link.
    for (const { item } of added.sort(({ message: a }, { message: b }) => b.at - a.at || b.seq - a.seq)) {
      const at = this.lines.findIndex((line) => line.item === item);
      this.list.insertBefore(item, this.lines[at + 1]?.item ?? null);
    }
    this.keep();
  }

  receive({ seq = 0, from, at, topic, body }: Ev): void {
    const message = { seq, from, at, topic, body };
    const item = this.itemOf(message);
    this.lines.push({ message, item });
    const [own] = [...this.unsent].find(([, text]) => this.lesson.names.includes(from) && text === textOf(message)) ?? [];
    if (own) this.settle(own);
    this.list.append(item, ...this.unsent.keys());
    if (!item.hidden) this.unread += 1;
    // The list itself announces it only while it is shown.
    const isUnseen = !item.hidden && !this.list.hidden && this.list.closest("[hidden], .full") !== null;
    if (isUnseen && !this.lesson.names.includes(from)) this.lesson.announce(`${this.senderOf(message)}: ${textOf(message)}`);
    this.keep();
  }

  /** Shows a message of this member at once. Returns a function that removes it. */
  sending(text: string, sender: string): () => void {
    const item = this.list.appendChild(h("li", { class: "unsent", "aria-hidden": "true" }, element("time", t("sending")), element("b", sender), h("bdi", {}, text)));
    this.unsent.set(item, text);
    this.follow();
    return () => this.settle(item);
  }

  private settle(item: HTMLElement): void {
    item.remove();
    this.unsent.delete(item);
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
    for (const { message, item } of this.lines) {
      item.hidden = !this.isForMe(message);
      // A name may arrive after the message.
      const sender = item.querySelector("b");
      const name = this.senderOf(message);
      if (sender && sender.textContent !== name) sender.textContent = name;
    }
    this.follow();
  }

  /** The main room's messages reach the breakout rooms too. */
  private isForMe({ seq, body }: HistoryEntry): boolean {
    const [to, mine] = [(body as Partial<schema.Chat> | null)?.group, this.lesson.group];
    return to === undefined || (to === mine?.room && seq > mine.since);
  }

  private senderOf({ from, body }: HistoryEntry): string { return this.lesson.nameOf(from, (body as Partial<schema.Chat> | null)?.name); }

  private itemOf(message: HistoryEntry): HTMLElement {
    const { group } = (message.body ?? {}) as Partial<schema.Chat>;
    const [parts, sent] = [withLinks(textOf(message)), new Date(message.at)];
    return h("li", { hidden: !this.isForMe(message), class: group !== undefined && "group" },
      h("time", { datetime: sent.toJSON() }, timeOf(sent)), element("b", this.senderOf(message)),
      h("bdi", {}, ...parts.map(({ text, href }) => (href ? h("a", { href, target: "_blank", rel: "noopener noreferrer" }, text) : text))));
  }

  /** Drops the oldest lines. */
  private keep(): void {
    while (this.list.childElementCount > MAX_LINES) this.list.firstElementChild?.remove();
    this.lines = this.lines.filter(({ item }) => item.isConnected);
  }

  private follow(): void { if (this.isFollowing) this.list.scrollTop = this.list.scrollHeight; }
}

function textOf({ body }: HistoryEntry): string {
  const text = (body as Partial<schema.Chat> | null)?.text;
  return typeof text === "string" ? text : JSON.stringify(body ?? null);
}

/** Without `Intl`, whose first use delays a phone's first picture. */
const timeOf = (date: Date) => `${date.getHours()}:${String(date.getMinutes()).padStart(2, "0")}`;
