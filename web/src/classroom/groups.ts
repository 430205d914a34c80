// Breakout rooms. All members stay in the main room too, so that they can be called back.

import * as schema from "../../client/src/classroom";
import { element } from "../shared/dom";
import { nameOf, type LessonContext } from "./context";
import { t } from "./text";

export class Groups {
  private readonly list = document.getElementById("groups")!;
  private readonly where = document.getElementById("where") as HTMLAnchorElement;
  private readonly count = document.getElementById("group-count") as HTMLSelectElement;
  private readonly divide = document.getElementById("divide") as HTMLButtonElement;
  private drawn = "";

  constructor(private readonly lesson: LessonContext) {
    this.divide.addEventListener("click", () => void (schema.breakoutOf(lesson.state) ? this.callBack() : this.send()));
  }

  /** Distributes the present members evenly, without the teacher. */
  private async send(): Promise<void> {
    const { room, names, present } = this.lesson;
    const count = Number(this.count.value);
    const rooms = Array.from({ length: count }, (_, i) => ({ room: `${room}-${i + 1}`, title: t("group", i + 1) }));
    if (!await this.lesson.publish(schema.divide({ rooms }))) return;
    const members = present.members.filter((member) => !names.includes(member));
    await Promise.all(members.map((member, i) => this.lesson.publish(schema.seat(member, { room: rooms[i % count]!.room }))));
  }

  private async callBack(): Promise<void> {
    const seats = schema.seatsOf(this.lesson.state);
    if (!await this.lesson.publish(schema.divide(null))) return;
    await Promise.all(seats.map(({ member }) => this.lesson.publish(schema.seat(member, null))));
  }

  draw(): void {
    const { state, me, names, edge, present, isTeacher } = this.lesson;
    const breakout = schema.breakoutOf(state);
    const mine = breakout && names.map((name) => schema.seatOf(state, name)).find((seat) => seat !== null);
    this.where.hidden = !mine;
    if (mine) {
      this.where.textContent = t("yourGroup", mine.room);
      this.where.href = `${edge}/classroom/${encodeURIComponent(mine.room)}${location.search}`;
    }
    this.divide.textContent = breakout ? t("callBack") : t("divide");
    this.divide.classList.toggle("on", breakout !== null);
    this.count.disabled = breakout !== null;
    const seats = schema.seatsOf(state);
    const drawn = JSON.stringify([breakout, seats, me, isTeacher, present.count, document.documentElement.lang]);
    if (drawn === this.drawn) return;
    this.drawn = drawn;
    const lines = (breakout?.rooms ?? []).map(({ room, title }) => {
      const members = seats.filter(({ seat }) => seat.room === room).map(({ member }) => nameOf(member));
      const item = element("li", "");
      item.append(element("span", String(title ?? room)), element("span", members.join(", ") || t("nobody"), "name dim"));
      return item;
    });
    this.list.replaceChildren(...lines, ...(lines.length === 0 ? [element("li", t("together"), "none")] : []));
  }
}
