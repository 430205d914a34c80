// A poll: a question, and the votes for each option.

import * as schema from "../../client/src/classroom";
import { element } from "../shared/dom";
import { badge, type LessonContext } from "./context";
import { t } from "./text";

export class PollTab {
  private readonly poll = document.getElementById("poll")!;
  private drawn = "";

  constructor(private readonly lesson: LessonContext) {
    const question = document.getElementById("question") as HTMLInputElement;
    const options = document.getElementById("options") as HTMLInputElement;
    document.getElementById("ask")!.addEventListener("submit", async (event) => {
      event.preventDefault();
      const answers = options.value.split(/[,，]/).map((it) => it.trim()).filter(Boolean).slice(0, schema.MAX_OPTIONS);
      if (!question.value.trim() || answers.length < 2) return;
      const id = crypto.getRandomValues(new Uint32Array(1))[0]!.toString(16);
      if (await lesson.publish(schema.ask({ id, question: question.value.trim(), options: answers, open: true }))) question.value = options.value = "";
    });
  }

  draw(): void {
    const { state, me, isTeacher } = this.lesson;
    const poll = schema.pollOf(state);
    const counts = poll ? schema.countOf(state, poll) : [];
    const all = counts.reduce((sum, count) => sum + count, 0);
    badge("poll-count", poll?.open ? all || t("newPoll") : "");
    const mine = state.get(`vote/${me}`)?.body as schema.Vote | undefined;
    const drawn = JSON.stringify([poll, counts, mine, isTeacher, document.documentElement.lang]);
    if (drawn === this.drawn) return;
    this.drawn = drawn;
    if (!poll) return this.poll.replaceChildren(element("p", t("notAsked"), "dim"));
    const options = poll.options.map((text, option) => {
      const it = element("button", "", "option", () => void this.lesson.publish(schema.vote(me, { poll: poll.id, option })));
      const count = counts[option] ?? 0;
      it.append(element("span", text), element("span", String(count)));
      it.style.setProperty("--share", `${all ? 100 * count / all : 0}%`);
      it.disabled = !poll.open;
      it.ariaPressed = String(mine?.poll === poll.id && mine.option === option);
      return it;
    });
    const row = element("div", "", "row");
    row.append(element("span", `${all === 1 ? t("oneAnswer") : t("manyAnswers", all)}${poll.open ? "" : ` · ${t("closed")}`}`, "dim"));
    if (isTeacher) {
      row.append(
        element("button", poll.open ? t("closePoll") : t("openPoll"), "", () => void this.lesson.publish(schema.ask({ ...poll, open: !poll.open }))),
        element("button", t("removePoll"), "", () => void this.lesson.publish(schema.ask(null))),
      );
    }
    this.poll.replaceChildren(element("h2", poll.question), ...options, row);
  }
}
