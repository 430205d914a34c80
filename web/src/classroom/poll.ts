// A poll: a question, and the votes for each option. A student sees them after voting.

import * as schema from "../../client/src/classroom";
import { byId, element } from "../shared/dom";
import { badge, type LessonContext } from "./context";
import { optionsOf } from "./poll-options";
import { t } from "./text";

export class PollTab {
  private readonly poll = byId("poll");
  private drawn = "";
  /** The ID of the poll that was last brought forward. */
  private shown = "";

  constructor(private readonly lesson: LessonContext) {
    const question = byId<HTMLInputElement>("question");
    const options = byId<HTMLTextAreaElement>("options");
    byId("ask").addEventListener("submit", async (event) => {
      event.preventDefault();
      const answers = optionsOf(options.value);
      const isValid = question.value.trim() !== "" && answers.length >= 2 && answers.length <= schema.MAX_OPTIONS;
      byId("ask-problem").textContent = isValid ? "" : t("pollIncomplete", schema.MAX_OPTIONS);
      if (!isValid) return;
      const id = crypto.getRandomValues(new Uint32Array(1))[0]!.toString(16);
      if (await lesson.publish(schema.ask({ id, question: question.value.trim(), options: answers, open: true }))) question.value = options.value = "";
    });
  }

  /** The teacher has changed the poll. */
  receive(): void {
    const poll = schema.pollOf(this.lesson.state);
    if (poll?.open && poll.id !== this.shown && this.lesson.bringForward("poll")) this.shown = poll.id;
  }

  draw(): void {
    const { state, me, isTeacher, replay } = this.lesson;
    const poll = schema.pollOf(state);
    const vote = schema.voteOf(state, me);
    const mine = vote?.poll === poll?.id ? vote?.option : undefined;
    // A member who has rewound could still vote.
    const counts = poll && (isTeacher || (replay && me === "") || !poll.open || mine !== undefined) ? schema.countOf(state, poll) : null;
    const all = counts?.reduce((sum, count) => sum + count, 0) ?? 0;
    badge("poll-count", poll?.open ? all || t("newPoll") : "");
    const drawn = JSON.stringify([poll, counts, mine, isTeacher, !replay, document.documentElement.lang]);
    if (drawn === this.drawn) return;
    this.drawn = drawn;
    if (!poll) return this.poll.replaceChildren(element("p", t("notAsked"), "dim"));
    const options = poll.options.map((text, option) => {
      const it = element("button", "", "option", () => this.lesson.vote({ poll: poll.id, option }));
      const count = counts?.[option];
      it.append(element("span", text), element("span", String(count ?? "")));
      it.style.setProperty("--share", `${count ? 100 * count / all : 0}%`);
      it.disabled = !poll.open || replay !== null;
      it.ariaPressed = String(mine === option);
      return it;
    });
    const row = element("div", "", "row");
    const total = !counts ? t(replay ? "voteLive" : "voteFirst") : all === 1 ? t("oneAnswer") : t("manyAnswers", all);
    row.append(element("span", `${total}${poll.open ? "" : ` · ${t("closed")}`}`, "dim"));
    if (isTeacher) {
      row.append(
        element("button", poll.open ? t("closePoll") : t("openPoll"), "", () => void this.lesson.publish(schema.ask({ ...poll, open: !poll.open }))),
        element("button", t("removePoll"), "", () => void this.lesson.publish(schema.ask(null))),
      );
    }
    this.poll.replaceChildren(element("h2", poll.question), ...options, row);
  }
}
