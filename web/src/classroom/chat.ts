// The chat: messages since the page was opened, the newest last.

import * as schema from "../../client/src/classroom";
import type { Ev } from "../../client/src/index";
import { element } from "../shared/dom";
import { badge, nameOf, type LessonContext } from "./context";
import { t } from "./text";

const MAX_LINES = 200;

export class Chat {
  private readonly list = document.getElementById("messages") as HTMLUListElement;
  private readonly text = document.getElementById("text") as HTMLInputElement;
  private readonly rule = document.getElementById("chat-rule") as HTMLButtonElement;

  private readonly panel = document.getElementById("panel-chat")!;
  /** Messages that came while another tab was open. */
  private unread = 0;

  constructor(private readonly lesson: LessonContext) {
    document.getElementById("compose")!.addEventListener("submit", (event) => {
      event.preventDefault();
      void this.send();
    });
    this.rule.addEventListener("click", () => void lesson.publish(schema.chatRule(!schema.isChatOpen(lesson.state))));
  }

  private async send(): Promise<void> {
    const text = this.text.value.trim();
    if (!text || this.text.disabled) return;
    this.text.value = "";
    // A message that was refused returns to the input, unless another one was started.
    if (!await this.lesson.publish(schema.say(text, this.name()))) this.text.value ||= text;
  }

  /** In an open room the name changes with each connection, so the typed or the first one is sent along. */
  private name(): string | undefined {
    const { me, name } = this.lesson;
    return name || (nameOf(me) === me ? undefined : nameOf(me));
  }

  draw(): void {
    if (this.panel.hidden === false) this.unread = 0;
    badge("chat-count", this.unread);
    const isOpen = schema.isChatOpen(this.lesson.state);
    this.text.disabled = !isOpen && !this.lesson.isTeacher;
    this.text.placeholder = this.text.disabled ? t("chatClosed") : t("write");
    this.rule.textContent = isOpen ? t("closeChat") : t("openChat");
    this.rule.classList.toggle("on", !isOpen);
  }

  clear(): void { this.list.replaceChildren(); }

  receive({ from, body }: Ev): void {
    const { text, name } = (body ?? {}) as Partial<schema.Chat>;
    const item = element("li", "");
    item.append(element("b", typeof name === "string" ? name : nameOf(from)), typeof text === "string" ? text : JSON.stringify(body));
    this.append(item);
    this.unread += 1;
    this.draw();
  }

  note(text: string): void {
    const last = this.list.lastElementChild;
    // The same note is not repeated.
    if (last?.className !== "note" || last.textContent !== text) this.append(element("li", text, "note"));
  }

  private append(item: HTMLLIElement): void {
    this.list.append(item);
    while (this.list.childElementCount > MAX_LINES) this.list.firstElementChild?.remove();
    this.list.scrollTop = this.list.scrollHeight;
  }
}
