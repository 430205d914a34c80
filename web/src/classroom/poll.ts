// A poll: a question, and the votes for each option. A student sees them after voting.

import * as schema from "../../client/src/classroom";
import { byId, element, h } from "../shared/dom";
import { updateKeyed } from "../shared/keyed";
import { badge, type LessonContext } from "./context";
import { optionsOf } from "./poll-options";
import { t } from "./text";

export class PollTab {
  private readonly poll = byId("poll");
  private drawn = "";
  /** The ID of the poll that was last brought forward. */
  private shown = "";
  /** The poll that was last announced, and whether it was open. */
  private announced = "";

  constructor(private readonly lesson: LessonContext) {
    const question = byId<HTMLInputElement>("question");
    const options = byId<HTMLTextAreaElement>("options");
    this.poll.addEventListener("click", ({ target }) => {
      const poll = schema.pollOf(lesson.state);
      const { key, option } = (target as Element).closest("button")?.dataset ?? {};
      if (!poll || !key?.startsWith(`${poll.id} `)) return;
      if (option !== undefined) void lesson.publish(schema.vote(lesson.me, { poll: poll.id, option: Number(option) }));
      else if (key.endsWith(" close")) void lesson.publish(schema.endPoll(lesson.state, poll));
      else void lesson.publish(schema.ask(key.endsWith(" remove") ? null : { ...poll, open: true, counts: undefined }));
    });
    byId("ask").addEventListener("submit", async (event) => {
      event.preventDefault();
      const answers = optionsOf(options.value);
      const isValid = question.value.trim() !== "" && answers.length >= 2 && answers.length <= schema.MAX_OPTIONS;
      byId("ask-problem").textContent = isValid ? "" : t("pollIncomplete", schema.MAX_OPTIONS);
      if (!isValid) return;
      const id = crypto.getRandomValues(new Uint32Array(1))[0]!.toString(16);
      const typed = [question.value, options.value] as const;
      question.value = options.value = "";
      // One that was refused returns to the form, unless another one was started.
      if (!await lesson.publish(schema.ask({ id, question: typed[0].trim(), options: answers, open: true })) && !question.value) [question.value, options.value] = typed;
    });
  }

  /** The teacher has changed the poll. */
  receive(): void {
    const poll = schema.pollOf(this.lesson.state);
    const news = poll ? `${poll.id} ${poll.open}` : "";
    if (poll && news !== this.announced && !this.lesson.isTeacher) this.lesson.announce(t(poll.open ? "pollOpened" : "pollEnded", poll.question));
    this.announced = news;
    if (poll?.open && poll.id !== this.shown && this.lesson.showPoll()) this.shown = poll.id;
  }

  draw(): void {
    const { state, me, isTeacher, replay } = this.lesson;
    const poll = schema.pollOf(state);
    const vote = schema.voteOf(state, me);
    const mine = vote?.poll === poll?.id ? vote?.option : undefined;
    // A member who has rewound could still vote.
    const counts = poll && (isTeacher || (replay && me === "") || !poll.open || mine !== undefined) ? schema.countOf(state, poll) : null;
    const all = counts?.reduce((sum, count) => sum + count, 0) ?? 0;
    badge("poll-count", poll?.open ? all || (isTeacher ? "" : t("newPoll")) : "");
    const mayVote = !replay && !schema.isChatMuted(this.lesson.state, this.lesson.me);
    const drawn = JSON.stringify([poll, counts, mine, isTeacher, !replay, mayVote, document.documentElement.lang]);
    if (drawn === this.drawn) return;
    this.drawn = drawn;
    if (!poll) return updateKeyed(this.poll, [element("p", t("notAsked"), "dim")]);
    const button = (action: string | number, attributes: object, ...children: (Node | string)[]) => (
      h("button", { type: "button", "data-key": `${poll.id} ${action}`, ...attributes }, ...children));
    const options = poll.options.map((text, option) => {
      const count = counts?.[option];
      return button(option, {
        class: "option", "data-option": option, style: `--share: ${count ? 100 * count / all : 0}%`,
        disabled: !poll.open || !mayVote, "aria-pressed": String(mine === option),
      }, element("span", text), element("span", String(count ?? "")));
    });
    const total = poll.open && !replay && !mayVote ? t("chatMutedYou") : !counts ? t(replay ? "voteLive" : "voteFirst") : all === 1 ? t("oneAnswer") : t("manyAnswers", all);
    const row = h("div", { class: "row" }, element("span", `${total}${poll.open ? "" : ` · ${t("closed")}`}`, "dim"),
      isTeacher && button(poll.open ? "close" : "open", {}, t(poll.open ? "closePoll" : "openPoll")), isTeacher && button("remove", {}, t("removePoll")));
    updateKeyed(this.poll, [element("h2", poll.question), ...options, row]);
  }
}
