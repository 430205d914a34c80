// The lesson: the room's messages by the reference schema (docs/classroom.md), sent and received
// with web/client. Each tab draws from the room's state and keeps none of its own.

import * as schema from "../../client/src/classroom";
import { connect, LongspanError, type Client, type Ev, type Message, type Presence } from "../../client/src/index";
import { Tabs } from "../shared/tabs";
import { userToken } from "./api";
import { Board } from "./board";
import { Chat } from "./chat";
import { Groups } from "./groups";
import { Hands } from "./hands";
import { PollTab } from "./poll";
import type { LessonContext } from "./context";
import { canTeach } from "./role";
import { t } from "./text";

export class Lesson implements LessonContext {
  me = "";
  names: string[] = [];
  edge = "";
  private client: Client | null = null;
  room = "";
  private readonly role = document.getElementById("role") as HTMLSelectElement;
  private readonly typedName = document.getElementById("name") as HTMLInputElement;
  private readonly announcement = document.getElementById("announcement")!;
  private readonly rule = document.getElementById("rule")!;
  private readonly count = document.getElementById("here")!;
  private readonly compose = document.getElementById("compose")!;
  private readonly chat = new Chat(this);
  private readonly board = new Board(this);
  private readonly hands = new Hands(this);
  private readonly tabs = [this.chat, this.hands, new Groups(this), this.board, new PollTab(this)];
  private canDraw = true;

  /** `changed` is called after each change of the room's state. */
  constructor(private readonly changed: () => void) {
    new Tabs(document.querySelector("[role=tablist]")!, () => {
      // The board needs room to write.
      document.querySelector("main")!.classList.toggle("writing", !document.getElementById("panel-board")!.hidden);
      this.draw();
    });
    const asked = new URLSearchParams(location.search).get("as");
    const mayTeach = userToken === null ? null : canTeach(userToken);
    this.role.value = asked === "teacher" || (asked === null && mayTeach) ? "teacher" : "student";
    this.role.addEventListener("change", () => this.draw());
    // A token says who it is.
    document.getElementById("who")!.hidden = userToken !== null && mayTeach !== null;
    this.typedName.parentElement!.hidden = userToken !== null;
    this.draw();
  }

  get state(): Client["state"] { return this.client?.state ?? new Map(); }
  get present(): Presence { return this.client?.presence ?? { count: 0, members: [], isWhole: true, joins: 0, leaves: 0 }; }
  get isTeacher(): boolean { return this.role.value === "teacher"; }
  get name(): string { return this.typedName.value.trim(); }

  /** Joins a room, or moves to the first of these edges. */
  join(room: string, edges: string[]): void {
    if (edges.length === 0) return;
    this.edge = edges[0]!;
    if (this.client && this.room === room) return this.client.use(edges);
    this.client?.close();
    this.chat.clear();
    this.room = room;
    this.me = "";
    this.names = [];
    const client = this.client = connect({ urls: edges, room, ...(userToken && { token: userToken }) });
    client.on("ev", (event) => { if (client === this.client) this.receive(event); });
    client.on("state", () => this.draw());
    client.on("presence", () => this.draw());
    client.on("gap", ({ from, to }) => this.chat.note(t("gap", from, to)));
    client.on("error", ({ error }) => {
      // A room that is new takes a moment; the client waits for it.
      if (client === this.client && error.code !== "unavailable") this.chat.note(error.message);
    });
    client.on("status", ({ member, error, phase }) => {
      if (client !== this.client) return;
      // `me` keeps the first name.
      if (member !== null) this.me ||= member;
      if (member !== null && !this.names.includes(member)) this.names.unshift(member);
      this.compose.dataset.member = member ?? "";
      if (phase === "closed" && error) this.chat.note(t("roomLeft", error.message));
      this.draw();
    });
  }

  async publish(message: Message): Promise<boolean> {
    try {
      await this.client?.publish(message);
      return this.client !== null;
    } catch (error) {
      if (message.class !== "ephemeral") this.chat.note(t("notDone", (error as LongspanError).message));
      return false;
    }
  }

  /** The streams that are published now. */
  published(streams: ReadonlySet<string>): void {
    const isNew = [...streams].join() !== [...this.hands.streams].join();
    this.hands.streams = streams;
    if (isNew) this.draw();
  }

  announce(text: string): void { this.announcement.textContent = text; }

  private receive(event: Ev): void {
    if (event.topic === "chat" && event.class === "log") this.chat.receive(event);
    else if (event.class === "ephemeral") this.board.receive(event);
    else this.draw();
  }

  /** Draws everything again, at most once a frame. */
  draw(): void {
    if (!this.canDraw) return;
    this.canDraw = false;
    requestAnimationFrame(() => {
      this.canDraw = true;
      const panel = this.rule.parentElement!;
      panel.classList.toggle("student", !this.isTeacher);
      panel.classList.toggle("teacher-here", this.isTeacher);
      for (const tab of this.tabs) tab.draw();
      this.rule.hidden = !schema.isMuted(this.state, this.me);
      this.rule.textContent = this.isTeacher ? t("mutedTeacher") : t("muted");
      const { count } = this.present;
      this.count.textContent = count > 0 ? t("here", count) : "";
      this.changed();
    });
  }
}
