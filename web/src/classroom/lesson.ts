// The lesson: the room's messages by the reference schema (docs/developer/classroom.md), sent and received
// with web/client. Each part draws from the room's state and keeps none of its own.
//
// A hidden page gets no animation frames, so only `draw` waits for one. Every other effect of a message is in `update`.

import * as schema from "../../client/src/classroom";
import { type Client, connect, type Ev, isEarly, isFinal, isFull, type LongspanError, type Message, type Presence, type Replay, type ReplayEvent, RoomAdmin, type Share, startTime } from "../../client/src/index";
import { TOTALS } from "../../client/src/wire";
import { byId, element, update } from "../shared/dom";
import { holdsFocus } from "../shared/focus";
import { Tabs } from "../shared/tabs";
import { alertHere } from "./alert";
import { userToken } from "./api";
import { AppUsers, candidates } from "./app-users";
import { Board } from "./board/board";
import { type Group, groupsFor, seatFor } from "./breakout";
import { Captions } from "./captions";
import { Chat } from "./chat";
import { groupName, type LessonContext, type PublishOptions, refusalText, shortName } from "./context";
import { dialogById } from "./dialog";
import { failureText, linkProblem } from "./failure";
import { Groups } from "./groups";
import { setFullScreen } from "./layout";
import { Moderation } from "./moderation";
import { OwnStatus } from "./own-status";
import { People } from "./people";
import { PollTab } from "./poll";
import { acrossReload } from "./reload";
import { canDraw, canTeach, identityIn, isRoomAdmin, nameIn, receivesAll, roleIn, staffRoleIn } from "./role";
import { rosterOf } from "./roster";
import { sheetIn, ShownState } from "./shown-state";
import { t } from "./text";
import { Writer } from "./writer";

const NOBODY: Presence = { count: 0, members: [], isWhole: true, joins: 0, leaves: 0 };

/** Announcements that a screen reader may still be reading. */
const ANNOUNCED = 4;

const role = roleIn(userToken ?? "");
const hasOwnPen = canDraw(userToken ?? "");

export class Lesson implements LessonContext {
  readonly isStaff = userToken === null || receivesAll(userToken);
  me = "";
  names: string[] = [];
  edge = "";
  edges: readonly string[] = [];
  isSlow = false;
  room = "";
  log = "";
  group: Group | null = null;
  replay: Replay | null = null;
  share: Share | null = null;
  present = NOBODY;
  roster = new Map<string, schema.Status>();
  streams: ReadonlyMap<string, string> = new Map();
  refusal: string | null = null;
  /** With the refusal `not_started`: the start time, Unix ms. */
  private startsMs: number | null = null;
  /** Why the recording that the page was opened for cannot be played. */
  failure: string | null = null;
  readonly appUsers = new AppUsers(() => this.update());
  readonly moderation = new Moderation(this, alertHere);
  /** Why the edges have rejected the link. */
  rejection: LongspanError | null = null;
  private live = new ShownState();
  private readonly recorded = new ShownState();
  private writer: Writer | null = null;
  /** Strokes that a reload has interrupted. */
  private readonly unsent: Message[] = acrossReload("strokes", () => [...this.unsent, ...this.writer?.unconfirmed.filter(({ key }) => sheetIn(key)) ?? []]) ?? [];
  private client: Client | null = null;
  private livePresent = NOBODY;
  private own: OwnStatus | null = null;
  /** The breakout room that the user entered. It is in the URL, so that a reload returns there. */
  private wantedGroup = new URLSearchParams(location.search).get("group");
  /** The seat to which the page has moved its student. She may return to the main room afterwards. */
  private seat = "";
  private readonly role = byId<HTMLSelectElement>("role");
  private readonly typedName = byId<HTMLInputElement>("name");
  private readonly rule = byId("rule");
  private readonly chat = new Chat(this);
  readonly board = new Board(this);
  private readonly poll = new PollTab(this);
  private readonly captions = new Captions(this);
  private readonly panels = [this.chat, new People(this), new Groups(this), this.board, this.poll, this.captions];
  private readonly tabs = new Tabs(byId("tabs"), () => this.draw());
  /** The log into which this member's name was written. */
  private introduced = "";
  private canUpdate = true;
  private canDraw = true;

  /** `changed` is called after each change of the room's state. */
  constructor(private readonly changed: () => void) {
    const asked = role === "student" ? null : new URLSearchParams(location.search).get("as");
    const mayTeach = userToken === null ? null : canTeach(userToken);
    this.role.value = asked === "teacher" || (asked === null && mayTeach) ? "teacher" : "student";
    for (const it of [this.role, this.typedName]) it.addEventListener("change", () => this.update());
    // A token says who it is.
    byId("who").hidden = userToken !== null;
    const { forbidden } = this.moderation;
    for (const [member, permissions] of acrossReload("forbidden", () => [...forbidden]) ?? []) forbidden.set(member, permissions);
    this.update();
  }

  get shown(): ShownState { return this.replay ? this.recorded : this.live; }
  get state(): Client["state"] { return this.shown.general; }
  get liveState(): Client["state"] { return this.client?.state ?? new Map(); }
  get shownLive(): Client["state"] { return this.live.general; }
  get hasMessages(): boolean { return this.client?.isAvailable ?? true; }
  get now(): number { return this.replay?.time ?? Date.now(); }
  get isTeacher(): boolean { return this.role.value === "teacher" && !this.replay; }
  get isPresenter(): boolean { return this.isTeacher && role !== "assistant"; }
  get mayDraw(): boolean { return this.isTeacher || (!this.replay && !schema.isChatMuted(this.state, this.me) && (hasOwnPen || schema.hasPen(this.state, this.me))); }
  get name(): string { return this.typedName.value.trim(); }

  nameOf(member: string, claimed?: unknown): string {
    // No member has the name "": it is the backend.
    const given = userToken === null || member === "" ? claimed ?? this.roster.get(member)?.name : null;
    return schema.nameOf(this.state, member) || (typeof given === "string" && given) || this.appUsers.nameOf(member) || shortName(member);
  }

  /** Joins a room, or moves to the first of these edges. */
  join(room: string, edges: string[]): void {
    if (edges[0] === undefined) return;
    [this.edge, this.edges] = [edges[0], edges];
    if (this.client && this.room === room) {
      this.client.use(edges);
      this.moderation.admin?.use(edges);
      return;
    }
    const before = this.client;
    const live = new ShownState();
    const onPartialState = (state: Client["state"]) => {
      const known = live.general.size;
      live.loadMore(state);
      // It requests the slide.
      if (known === 0) this.board.draw();
      if (live.general.size === known) this.board.redraw();
      else this.update();
    };
    const client = connect({ urls: edges, room, history: true, onPartialState, ...(userToken && { token: userToken }), onEvent: (event) => {
      if (client !== this.client) return;
      switch (event.type) {
        case "ev": return this.receive(event, null);
        case "history": return this.chat.restore(event.messages);
        case "gap": return this.chat.live.note(t("gap"));
        // The client recovers from it, or closes.
        case "error": return;
        case "availability": if (!event.isAvailable) this.admitted(); break;
        case "presence": this.livePresent = event.presence; break;
        case "state":
          this.log = event.log;
          this.own?.loaded();
          live.load(client.state);
          this.writer?.confirm(event.log);
          for (const message of this.unsent.splice(0)) void this.publish(message, { recover: (code) => code === "conflict" });
          break;
        case "status": {
          const code = event.error?.code;
          if (event.error && isEarly(code)) this.startsMs = startTime(event.error) ?? this.startsMs;
          if (isFinal(code) || isFull(code) || isEarly(code)) this.refusal = code;
          else if (event.member !== null) this.refusal = null;
          this.connected(event.member, event.phase === "closed" ? event.error : null);
        }
      }
      this.update();
    } });
    Object.assign(this, { client, room, me: "", names: [], log: "", livePresent: NOBODY, own: null, refusal: null, rejection: null, live });
    this.writer = new Writer(client, live, (key) => this.keyChanged(key));
    this.moderation.admin = userToken && isRoomAdmin(userToken) ? new RoomAdmin({ urls: edges, room, token: userToken }) : null;
    before?.close();
    this.chat.live.clear();
    this.update();
  }

  /** Shows a recording instead of the live room, in which the member stays; null: the live room again. */
  showReplay(replay: Replay | null): void {
    this.replay = replay;
    this.recorded.load(replay?.state ?? new Map());
    this.chat.recorded.clear();
    this.board.reset();
    this.captions.reset();
    if (!replay) this.poll.receive();
    this.update();
  }

  /** An event of the recording that is shown. */
  replayed(event: ReplayEvent): void {
    if (event.type === "ev") this.receive(event, this.replay);
    if (event.type === "state") {
      if (event.isSeek) this.showReplay(this.replay);
      else if (this.replay) this.recorded.load(this.replay.state);
      this.chat.recorded.restore(event.history);
    }
    if (event.type === "state" || event.type === "streams") this.update();
  }

  async publish(message: Message, { ready, recover }: PublishOptions = {}): Promise<boolean> {
    const [{ client, writer }, alert] = [this, alertHere()];
    if (this.replay || !client || !writer) return false;
    if (message.topic !== "vote") this.introduce();
    const error = await (message.class === "state" ? writer.write(message, this.me, Date.now(), ready) : client.publish(message).then(() => null, (error: LongspanError) => error));
    const isExplained = this.refusal !== null || client !== this.client;
    if (error && message.class !== "ephemeral" && !isExplained && !recover?.(error.code)) alert(this.rejection ? linkProblem(this.rejection) : failureText(error));
    return error === null;
  }

  report(status: schema.Status): void { this.own?.change(status); }

  enter(group: string | null): void {
    // Edges admit a student only to the group of her seat, so one without a seat takes it.
    if (group !== null && !this.isStaff && seatFor(this.state, this.names)?.room !== group) {
      void this.publish({ ...schema.seat(this.me, { room: group }), if: this.liveState.get(`breakout/to/${this.me}`)?.revision ?? 0 });
    }
    this.wantedGroup = group;
    history.replaceState(null, "", Groups.linkTo(group));
    this.update();
  }

  /** The streams that are published now, with their generations. */
  published(streams: ReadonlyMap<string, string>): void {
    if ([...streams].join() !== [...this.streams].join()) this.update();
    this.streams = streams;
  }

  showPoll(): boolean {
    if (this.isTeacher || this.chat.isTyping || (holdsFocus(byId("class")) && !holdsFocus(byId("panel-poll")))) return false;
    this.tabs.show("tab-poll");
    if (!this.replay) setFullScreen(false);
    return true;
  }

  announce(text: string): void {
    const region = byId("announcement");
    region.append(element("p", text));
    if (region.childElementCount > ANNOUNCED) region.firstElementChild?.remove();
  }

  /** Each name is a key of the state and a message to all, so in a large class only those who take part have one. */
  private introduce(): void {
    const name = nameIn(userToken ?? "") || null;
    const staffRole = staffRoleIn(userToken ?? "");
    if (!(name ?? staffRole) || !this.log || this.introduced === this.log) return;
    this.introduced = this.log;
    // Without a name the others see the identity.
    if (schema.nameOf(this.liveState, this.me) !== name || schema.roleOf(this.liveState, this.me) !== staffRole) this.client?.publish(schema.introduce(this.me)).catch(() => {});
  }

  /** An edge has admitted this member, but no welcome will name it. A teacher needs a name for her stream. */
  private admitted(): void {
    this.refusal = null;
    this.me ||= identityIn(userToken ?? "") || `m-${Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => (byte % 16).toString(16)).join("")}`;
    if (this.names.length === 0) this.names.push(this.me);
  }

  private connected(member: string | null, fatal: LongspanError | null): void {
    if (member !== null && this.client) {
      // `me` keeps the first name.
      this.me ||= member;
      this.own ??= new OwnStatus(this.client, this.me);
      if (!this.names.includes(member)) this.names.unshift(member);
    }
    byId("compose").dataset.member = member ?? "";
    if (!fatal) return;
    this.log = "";
    if (!isFinal(fatal.code)) this.rejection = fatal;
  }

  private refusalText(): string | null {
    if (this.rejection && this.refusal !== null) return linkProblem(this.rejection);
    if (!isEarly(this.refusal ?? undefined) || this.startsMs === null) return refusalText(this.refusal ?? undefined);
    return t("startsAt", new Date(this.startsMs).toLocaleString(document.documentElement.lang, { dateStyle: "medium", timeStyle: "short" }));
  }

  private receive(event: Ev, from: Replay | null): void {
    const isKey = event.class === "state" || event.key === TOTALS;
    if (isKey) (from ? this.recorded : this.live).refresh(event.key ?? "");
    this.writer?.confirm();
    if (event.topic === "chat" && event.class === "log") (from ? this.chat.recorded : this.chat.live).receive(event);
    if (event.topic === "board" && from === this.replay) this.board.receive(event);
    if (event.topic === "poll" && from === this.replay) this.poll.receive();
    if (event.topic === "caption" && from === this.replay) this.captions.receive(event);
    if (isKey || event.topic === "board") this.keyChanged(event.key);
    else if (event.class === "log") this.chat.redraw();
  }

  /** Most changes concern only the board. */
  private keyChanged(key: string | undefined): void {
    if (key?.startsWith("board/") && key !== "board/page" && this.state.has("board/page")) this.board.redraw();
    else this.update();
  }

  /** Moves a student to the group that she was assigned to. */
  private followSeat(): void {
    const group = this.role.value !== "teacher" && Groups.areInside(this.liveState) ? seatFor(this.liveState, this.names) : undefined;
    const before = this.seat;
    this.seat = group ? `${group.since} ${group.room}` : "";
    if (!group || this.seat === before) return;
    this.enter(group.room);
    this.announce(t("movedToGroup", groupName(group)));
  }

  /** Acts on the room's state, once per batch of messages. */
  update(): void {
    if (!this.canUpdate) return;
    this.canUpdate = false;
    queueMicrotask(() => {
      this.canUpdate = true;
      this.present = this.replay?.presence ?? this.livePresent;
      this.roster = rosterOf(this.state, this.present.members);
      this.followSeat();
      const groups = this.isStaff ? groupsFor(this.liveState, this.names, this.isTeacher) : [seatFor(this.live.general, this.names)];
      this.group = groups.find((group) => group?.room === this.wantedGroup) ?? null;
      if (this.log && this.wantedGroup !== null && !this.group) this.enter(null);
      this.report({ name: this.name || undefined, alias: this.names[0] === this.me ? undefined : this.names[0], group: this.group?.room });
      const isListed = this.livePresent.isWhole && this.livePresent.members.includes(this.me);
      if (this.me && (isListed || this.isTeacher || this.liveState.has(`stage/${this.me}`))) this.introduce();
      if (this.log && this.isTeacher) this.moderation.update();
      if (this.log && this.isTeacher && this.moderation.admin) this.appUsers.update(this.moderation.admin, candidates(this.state, this.present, this.streams, this.me));
      this.changed();
      this.draw();
    });
  }

  /** Draws everything again, at most once a frame. */
  private draw(): void {
    if (!this.canDraw) return;
    this.canDraw = false;
    requestAnimationFrame(() => {
      this.canDraw = true;
      const { state, me, isTeacher, group, present } = this;
      document.body.classList.toggle("replaying", this.replay !== null);
      document.body.classList.toggle("student", !isTeacher);
      byId("class").classList.toggle("tall", byId("panel-chat").hidden === true);
      for (const panel of this.panels) panel.draw();
      const refusal = this.replay ? this.failure : this.refusalText();
      byId("refusal").textContent = refusal;
      byId("refusal").hidden = refusal === null;
      byId("main").hidden = refusal !== null;
      if (refusal !== null) {
        for (const id of ["choice", "decks"]) dialogById(id).close();
        byId("alert").hidden = true;
        setFullScreen(false);
      }
      const isUnavailable = (!this.hasMessages || this.rejection !== null) && !this.replay;
      byId("unavailable").hidden = !isUnavailable;
      update(byId("unavailable"), isUnavailable ? [this.rejection ? linkProblem(this.rejection) : t("chatUnavailable")] : []);
      const isAllMuted = schema.muteOf(state)?.all ?? false;
      this.rule.hidden = group !== null || !(schema.isMuted(state, me) || (isTeacher && isAllMuted));
      const isSilenced = state.has(`stage/${me}`) && schema.isMuted(state, me);
      this.rule.textContent = t(!isAllMuted || (isTeacher && isSilenced) ? "mutedYou" : isTeacher ? "mutedTeacher" : "muted");
      byId("here").textContent = present.count > 0 ? t("here", present.count) : "";
    });
  }
}
