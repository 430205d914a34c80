// The people in the room: raised hands, the stage and everybody else. The teacher invites, mutes and removes them.

import * as schema from "../../client/src/classroom";
import { byId, type Child, element, h, update } from "../shared/dom";
import { setControl } from "../shared/focus";
import { updateKeyed } from "../shared/keyed";
import { userToken } from "./api";
import { groupsOf } from "./breakout";
import { offer } from "./choice-dialog";
import { clock } from "./clock";
import { badge, deviceProblems, fallbackReason, groupName, type LessonContext } from "./context";
import { icon } from "./icons";
import { mediaOf } from "./roster";
import { allowAudio, invite, muteAll, takeOffStage } from "./stage-actions";
import { MAX_TILES } from "./stage-plan";
import { type Key, t } from "./text";

/** Most members listed at once; the search finds the others. */
const MAX_LISTED = 100;
/** The search is offered from this many members on. */
const MIN_SEARCHED = 10;

type Action = "invite" | "lower" | "remove" | "mute" | "unmute" | "manage" | "pen";

export class People {
  private readonly raise = byId<HTMLButtonElement>("raise");
  private readonly muteAll = byId<HTMLButtonElement>("mute-all");
  private readonly end = byId("end");
  private readonly search = byId<HTMLInputElement>("search");
  private readonly panel = byId("panel-hands");
  /** The time of the newest hand that was announced. */
  private announced = 0;

  constructor(private readonly lesson: LessonContext) {
    this.raise.addEventListener("click", () => {
      const { me, name } = lesson;
      void lesson.publish(this.isRaised() ? schema.lowerHand(me) : schema.raiseHand(me, name ? { name } : {}));
    });
    this.muteAll.addEventListener("click", () => muteAll(lesson, !schema.muteOf(lesson.state)?.all));
    this.end.addEventListener("click", () => offer(t("endTitle"), t("endHint"), [{ id: "end-class", text: t("end"), isDangerous: true, run: () => lesson.moderation.end() }]));
    this.search.addEventListener("input", () => this.draw());
    this.panel.addEventListener("click", ({ target }) => {
      const button = (target as Element).closest<HTMLElement>("[data-action]");
      const member = button?.closest("li")?.dataset.member;
      if (button && member !== undefined) this.act(button.dataset.action as Action, member);
    });
    // For how long each hand has been raised.
    setInterval(() => { if (!this.panel.hidden) this.draw(); }, 1_000);
  }

  draw(): void {
    const { state, me, isTeacher, streams, group } = this.lesson;
    const [hands, stage] = [schema.handsOf(state), schema.stageOf(state)];
    badge("people-count", this.lesson.present.count);
    badge("hands-count", hands.length);
    this.end.hidden = !this.lesson.moderation.admin || !this.lesson.isPresenter;
    // Who speaks needs no hand.
    setControl(this.raise, { hidden: isTeacher || streams.has(schema.streamOf(me)), disabled: me === "" || schema.isChatMuted(state, me) });
    update(this.raise, [icon("hand"), element("span", this.isRaised() ? t("lower") : t("raise"))]);
    this.raise.ariaPressed = String(this.isRaised());
    this.raise.classList.toggle("on", this.isRaised());
    const isAllMuted = schema.muteOf(state)?.all ?? false;
    this.muteAll.textContent = isAllMuted ? t("unmuteAll") : t("muteAll");
    this.muteAll.classList.toggle("on", isAllMuted);
    // Muting does not apply in groups.
    setControl(this.muteAll, { disabled: group !== null });

    const newest = hands.slice(-1)[0];
    if (isTeacher && newest && this.announced > 0 && newest.since > this.announced) this.lesson.announce(t("handRaised", this.nameOf(newest.member, newest.hand.name)));
    this.announced = Math.max(this.announced, newest?.since ?? 1);

    const isFull = stage.filter(({ member }) => this.lesson.roster.has(member)).length >= MAX_TILES;
    const inviting = (kind?: string) => this.button("invite", "invite", { class: kind, disabled: isFull, title: isFull && t("stageFull", MAX_TILES) });
    list("hands", "noHand", hands.map(({ member, since, hand }) => (
      this.row(member, hand.name, [inviting("main"), this.button("lower", "lowerTheirs")], h("time", {}, clock(this.lesson.now - since))))));
    list("stage", "nobodyOnStage", stage.map(({ member, stage: { name } }) => this.speaker(member, name)));
    const listed = new Set([...hands, ...stage].map(({ member }) => member));
    const unlisted = this.lesson.appUsers.all.filter((member) => this.isUninvited(member)).map((member) => [member, {}] as const);
    const others = [...new Map<string, schema.Status>([...unlisted, ...this.lesson.roster])].filter(([member]) => !listed.has(member)).map(([member, status]) => ({ member, status, name: this.nameOf(member) }));
    this.search.hidden = others.length < MIN_SEARCHED && this.search.value === "" && this.search !== document.activeElement;
    const wanted = this.search.value.trim().toLowerCase();
    const found = others.filter(({ name }) => name.toLowerCase().includes(wanted)).sort((a, b) => a.name.localeCompare(b.name));
    const more = wanted ? found.length - MAX_LISTED : this.lesson.present.isWhole ? others.length - MAX_LISTED : this.lesson.present.count - others.length;
    list("members", "nobodyElse", [
      ...found.slice(0, MAX_LISTED).map(({ member, status }) => this.row(member, undefined, [member !== me && !group && !status.group && inviting(), this.isUninvited(member) && this.muting(member)])),
      ...(more > 0 ? [h("li", { class: "none" }, t("more", more))] : []),
    ]);
  }

  private speaker(member: string, name: string | undefined): HTMLElement {
    const { state, streams, roster, isTeacher } = this.lesson;
    const generation = streams.get(schema.streamOf(member));
    const status = schema.statusOf(state, member);
    const group = groupsOf(state).find(({ room }) => room === status.group);
    if (group) return this.row(member, name, [this.button("remove", "offStage")], h("span", { class: "dim" }, groupName(group)));
    const media = mediaOf(status, this.lesson.present.isWhole && !roster.has(member) ? undefined : generation);
    const isMuted = schema.isMuted(state, member);
    const isSilent = isMuted || (media.microphone ?? "on") !== "on";
    const problems = isTeacher ? [...deviceProblems(media), ...(status.fallback ? [t("delayed", fallbackReason(status.fallback))] : [])] : [];
    const label = t(isSilent ? "isMuted" : media.speaking ? "isSpeaking" : "mic");
    return this.row(member, name, [this.button("remove", "offStage"), this.muting(member)],
      generation === undefined && !(isMuted && roster.has(member)) ? h("span", { class: "dim" }, t(roster.has(member) ? "notYet" : "absent"))
        : h("span", { class: isSilent ? "audio is-off" : media.speaking ? "audio speaking" : "audio", role: "img", "aria-label": label, title: label }, icon("mic")),
      problems.length > 0 && h("p", { class: "problem" }, problems.join(" ")));
  }

  private row(member: string, given: unknown, buttons: Child[], ...children: Child[]): HTMLElement {
    const [name, isMe] = [this.nameOf(member, given), member === this.lesson.me];
    const manage = !isMe && this.lesson.moderation.admin !== null && this.button("manage", "ellipsis", { "aria-label": t("manage", name), "aria-haspopup": "dialog" });
    const hasPen = schema.hasPen(this.lesson.state, member);
    const label = t(hasPen ? "takePen" : "givePen", name);
    const pen = !isMe && !this.lesson.appUsers.lacksPage(member)
      && h("button", { type: "button", "data-action": "pen", class: hasPen && "on", "aria-label": label, title: label }, icon("pen"));
    const role = schema.roleOf(this.lesson.state, member);
    return h("li", { "data-member": member }, h("span", { class: isMe ? "name me" : "name" }, isMe ? t("you", name) : name),
      role && h("span", { class: "dim role" }, t(`role.${role}`)),
      this.lesson.isTeacher && schema.isChatMuted(this.lesson.state, member) && h("span", { class: "dim" }, t("chatMuted")),
      ...children, this.lesson.isTeacher && this.lesson.moderation.reaches(member) && h("span", { class: "actions" }, ...buttons, pen, manage));
  }

  private button(action: Action, text: Key, attributes = {}): Child {
    return this.lesson.isTeacher && h("button", { type: "button", "data-action": action, ...attributes }, t(text));
  }

  private muting(member: string): Child {
    return schema.isMuted(this.lesson.state, member) ? this.button("unmute", "unmute") : member !== this.lesson.me && this.button("mute", "mute");
  }

  /** Whether an application's user publishes without being on stage. */
  private isUninvited(member: string): boolean {
    const { appUsers, state, streams } = this.lesson;
    const publishes = streams.has(schema.streamOf(member)) || streams.has(schema.screenOf(member));
    return publishes && !state.has(`stage/${member}`) && appUsers.all.includes(member);
  }

  private nameOf(member: string, given?: unknown): string { return this.lesson.nameOf(member, given); }
  private isRaised(): boolean { return this.lesson.state.has(`hand/${this.lesson.me}`); }

  private act(action: Action, member: string): void {
    const { lesson } = this;
    if (action === "manage") this.manage(member);
    if (action === "pen") this.togglePen(member);
    const hand = schema.handsOf(lesson.state).find((it) => it.member === member)?.hand;
    const name = userToken === null ? hand?.name ?? lesson.roster.get(member)?.name : undefined;
    if (action === "invite") invite(lesson, member, typeof name === "string" ? name : undefined);
    if (hand && (action === "invite" || action === "lower")) void lesson.publish(schema.lowerHand(member));
    if (action === "remove") takeOffStage(lesson, member);
    if (action === "mute" || action === "unmute") allowAudio(lesson, member, action === "unmute");
  }

  private togglePen(member: string): void {
    const { lesson } = this;
    const [isGiven, page] = [!schema.hasPen(lesson.state, member), schema.pageOf(lesson.state)];
    void lesson.publish(schema.givePen(member, isGiven));
    if (isGiven && (!page || page.hidden)) void lesson.publish(schema.turnTo({ page: 1, ...page, hidden: undefined }));
  }

  private manage(member: string): void {
    const isMuted = schema.isChatMuted(this.lesson.state, member);
    offer(this.nameOf(member), t("manageHint"), [
      { id: "mute-chat", text: t(isMuted ? "unmuteChat" : "muteChat"), run: () => this.allowChat(member, isMuted) },
      { id: "expel", text: t("expel"), isDangerous: true, run: () => this.expel(member) },
    ]);
  }

  private async allowChat(member: string, isAllowed: boolean): Promise<void> {
    const permitted = this.lesson.moderation.allowMessages(member, isAllowed);
    await this.lesson.publish(schema.muteChat(member, !isAllowed), { ready: isAllowed ? permitted : undefined });
  }

  private async expel(member: string): Promise<void> {
    const { lesson } = this;
    if (!await lesson.moderation.remove(member)) return;
    if (lesson.state.has(`stage/${member}`)) void lesson.publish(schema.stage(member, null));
    if (schema.hasPen(lesson.state, member)) void lesson.publish(schema.givePen(member, false));
    if (lesson.state.has(`hand/${member}`)) void lesson.publish(schema.lowerHand(member));
  }
}

function list(id: string, empty: Key, rows: HTMLElement[]): void { updateKeyed(byId(id), rows.length > 0 ? rows : [h("li", { class: "none" }, t(empty))]); }
