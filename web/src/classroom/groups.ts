// Opening, entering and closing breakout rooms.

import * as schema from "../../client/src/classroom";
import { byId, h, update } from "../shared/dom";
import { updateKeyed } from "../shared/keyed";
import { userToken } from "./api";
import { groupsFor, groupsOf, seatFor } from "./breakout";
import { groupName, type LessonContext } from "./context";
import { setFullScreen } from "./layout";
import { t } from "./text";

export class Groups {
  private readonly list = byId("groups");
  private readonly where = byId<HTMLAnchorElement>("where");
  private readonly count = byId<HTMLSelectElement>("group-count");
  private readonly divide = byId("divide");

  /** This page's URL in a breakout room; null: in the main room. */
  static linkTo(group: string | null): string {
    const url = new URL(location.href);
    if (group === null) url.searchParams.delete("group");
    else url.searchParams.set("group", group);
    return url.href;
  }

  /** An application may open real rooms instead of groups, which work where no token is needed. */
  static areInside(state: LessonContext["state"]): boolean { return userToken !== null || schema.breakoutOf(state)?.inside === true; }

  constructor(private readonly lesson: LessonContext) {
    this.divide.addEventListener("click", () => void (schema.breakoutOf(lesson.state) ? this.callBack() : this.send()));
    for (const it of [this.list, this.where]) {
      it.addEventListener("click", (event) => {
        const link = (event.target as Element).closest("a");
        if (!link || link.target) return;
        // Without a reload, which would cost a guest its name.
        event.preventDefault();
        lesson.enter(new URL(link.href).searchParams.get("group"));
      });
    }
  }

  /** Distributes the present members evenly, without staff and those whose application has no breakout rooms. */
  private async send(): Promise<void> {
    const { room, names, roster, state } = this.lesson;
    const count = Number(this.count.value);
    const rooms = Array.from({ length: count }, (_, i) => ({ room: `${room}-${i + 1}` }));
    const members = [...roster.keys()].filter((member) => !names.includes(member) && schema.roleOf(state, member) === null && !this.lesson.appUsers.lacksPage(member));
    // Seats first: a member without one may choose its group.
    const seated = members.map((member, i) => this.lesson.publish(schema.seat(member, { room: `${room}-${i % count + 1}` })));
    await this.lesson.publish(schema.divide({ rooms, inside: true }), { ready: Promise.all([...seated, this.lesson.moderation.openGroups(members)]) });
  }

  private async callBack(): Promise<void> {
    const seats = schema.seatsOf(this.lesson.state);
    await Promise.all([schema.divide(null), ...seats.map(({ member }) => schema.seat(member, null))].map((message) => this.lesson.publish(message)));
  }

  draw(): void {
    const { state, names, group, roster, isTeacher } = this.lesson;
    const groups = groupsOf(state);
    const allowed = groupsFor(state, names, isTeacher);
    // A student who came after the rooms were opened is offered the smallest one.
    const seats = schema.seatsOf(state);
    const size = (room: string) => seats.filter(({ seat }) => seat.room === room).length;
    const mine = isTeacher ? undefined : seatFor(state, names) ?? [...groups].sort((a, b) => size(a.room) - size(b.room))[0];
    // Full screen would hide the link from a student who has to choose.
    if (this.where.hidden && mine && !group) setFullScreen(false);
    this.where.hidden = !group && !mine;
    if (group || mine) Object.assign(this.where, group ? this.link(null) : this.link(mine?.room ?? null));
    update(this.where, [group ? t("inGroup", groupName(group)) : t("yourGroup", mine ? groupName(mine) : "")]);
    this.divide.textContent = groups.length > 0 ? t("callBack") : t("divide");
    this.divide.classList.toggle("on", groups.length > 0);
    this.count.disabled = groups.length > 0;
    const rows = groups.map((listed) => {
      const { room } = listed;
      const inside = [...roster].filter(([, status]) => status.group === room).map(([member]) => member);
      const expected = seats.filter(({ member, seat }) => seat.room === room && !inside.includes(member)).map(({ member }) => t("notJoined", this.lesson.nameOf(member)));
      const members = [...inside.map((member) => this.lesson.nameOf(member)), ...expected].join(", ");
      const mayJoin = room !== group?.room && allowed.some((it) => it.room === room);
      return h("li", { "data-key": room }, h("span", {}, groupName(listed)), h("span", { class: "members dim" }, members || t("nobody")), mayJoin && h("a", this.link(room), t("joinGroup")));
    });
    updateKeyed(this.list, rows.length > 0 ? [...rows, h("li", { class: "none" }, t("mainStageAlone"))] : [h("li", { class: "none" }, t("together"))]);
  }

  private link(room: string | null): { href: string; target: string } {
    const { state, edge } = this.lesson;
    if (room === null || Groups.areInside(state)) return { href: Groups.linkTo(room), target: "" };
    return { href: `${edge}/classroom/${encodeURIComponent(room)}${location.search}`, target: "_blank" };
  }
}
