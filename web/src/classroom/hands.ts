// Raised hands, the stage, and muting everybody.

import * as schema from "../../client/src/classroom";
import { element } from "../shared/dom";
import { badge, nameOf, type LessonContext } from "./context";
import { icon } from "./icons";
import { t } from "./text";

export class Hands {
  private readonly raise = document.getElementById("raise") as HTMLButtonElement;
  private readonly muteAll = document.getElementById("mute-all") as HTMLButtonElement;
  private readonly hands = document.getElementById("hands")!;
  private readonly stage = document.getElementById("stage")!;
  private drawn = "";
  /** The time of the newest hand that was announced. */
  private announced = 0;
  /** The streams that are published. */
  streams: ReadonlySet<string> = new Set();

  constructor(private readonly lesson: LessonContext) {
    this.raise.addEventListener("click", () => {
      const { me, name } = lesson;
      void lesson.publish(this.isRaised() ? schema.lowerHand(me) : schema.raiseHand(me, name ? { name } : {}));
    });
    this.muteAll.addEventListener("click", () => {
      const { state, me } = lesson;
      void lesson.publish(schema.mute(schema.muteOf(state)?.all ? null : { all: true, except: [me] }));
    });
    setInterval(() => this.tick(), 1_000);
  }

  private isRaised(): boolean { return this.lesson.state.has(`hand/${this.lesson.me}`); }

  draw(): void {
    const { state, me, isTeacher } = this.lesson;
    const hands = schema.handsOf(state);
    const stage = schema.stageOf(state);
    const live = stage.map(({ member }) => this.streams.has(schema.streamOf(member)));
    badge("hands-count", hands.length);
    this.raise.disabled = me === "";
    // Who speaks needs no hand.
    this.raise.hidden = isTeacher || this.streams.has(schema.streamOf(me));
    this.raise.replaceChildren(icon("hand"), element("span", this.isRaised() ? t("lower") : t("raise")));
    this.raise.ariaPressed = String(this.isRaised());
    this.raise.classList.toggle("on", this.isRaised());
    this.muteAll.textContent = schema.muteOf(state)?.all ? t("unmuteAll") : t("muteAll");
    this.muteAll.classList.toggle("on", schema.muteOf(state)?.all ?? false);
    // Redrawn only after a change, so that buttons are not replaced while they are pressed.
    const drawn = JSON.stringify([hands, stage, me, isTeacher, live, document.documentElement.lang]);
    if (drawn === this.drawn) return;
    this.drawn = drawn;
    const newest = hands.at(-1);
    if (isTeacher && newest && newest.since > this.announced) {
      if (this.announced > 0) this.lesson.announce(t("handRaised", newest.hand.name ?? nameOf(newest.member)));
    }
    this.announced = Math.max(this.announced, newest?.since ?? 1);
    this.hands.replaceChildren(...hands.map(({ member, since, hand }) => {
      const item = this.person(member, hand.name ?? nameOf(member));
      const time = element("time", "");
      time.dataset.since = String(since);
      item.append(time);
      if (isTeacher) item.append(element("button", t("invite"), "main", () => this.invite(member, hand.name)), element("button", t("lowerTheirs"), "", () => void this.lesson.publish(schema.lowerHand(member))));
      return item;
    }), ...(hands.length === 0 ? [element("li", t("noHand"), "none")] : []));
    this.stage.replaceChildren(...stage.map(({ member, stage }) => {
      const item = this.person(member, stage.name ?? nameOf(member));
      if (!this.streams.has(schema.streamOf(member))) item.append(element("span", t("notYet"), "dim"));
      if (isTeacher) item.append(element("button", t("offStage"), "", () => void this.lesson.publish(schema.stage(member, null))));
      return item;
    }), ...(stage.length === 0 ? [element("li", t("nobodyOnStage"), "none")] : []));
    this.tick();
  }

  private invite(member: string, name: string | undefined): void {
    void this.lesson.publish(schema.stage(member, { audio: true, video: true, ...(name && { name }) }));
    void this.lesson.publish(schema.lowerHand(member));
  }

  private person(member: string, name: string): HTMLLIElement {
    const item = element("li", "");
    item.dataset.member = member;
    const isMe = member === this.lesson.me;
    item.append(element("span", isMe ? t("you", name) : name, isMe ? "name me" : "name"));
    return item;
  }

  /** Updates how long each hand has been raised. */
  private tick(): void {
    for (const time of this.hands.querySelectorAll("time")) {
      const seconds = Math.max(0, Math.round((Date.now() - Number(time.dataset.since)) / 1_000));
      time.textContent = `${Math.floor(seconds / 60)}:${String(seconds % 60).padStart(2, "0")}`;
    }
  }
}
