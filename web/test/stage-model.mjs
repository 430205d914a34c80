// A class without browsers or sockets. Each page runs the classroom's own logic; the room and the edges are a model of their rules.

import { load } from "./module.mjs";

const [{ Place }, { OwnStatus }, { Moderation }, { Writer }, { ShownState }] = await Promise.all(
  ["place", "own-status", "moderation", "writer", "shown-state"].map((name) => load(`classroom/${name}.ts`)));
export const schema = await load("../client/src/classroom.ts");

/** The room's log, the permissions and the streams. */
export class Room {
  state = new Map();
  /** Each change of a key, in order. */
  events = [];
  permissions = new Map();
  /** The page that publishes each stream, and its generation. */
  streams = new Map();
  claims = 0;

  constructor(roles) {
    this.roles = roles;
    for (const [member, role] of Object.entries(roles)) if (role !== "student") this.commit(member, { key: `longspan.name/${member}`, body: { role } });
  }

  commit(from, { key, body, if: expected }) {
    if (expected !== undefined && expected !== (this.state.get(key)?.revision ?? 0)) throw Object.assign(new Error(), { code: "conflict" });
    if (this.roles[from] === "student" && key.startsWith("stage/")) {
      if (key !== `stage/${from}` || body !== null || !this.state.has(key)) throw Object.assign(new Error(), { code: "forbidden_topic" });
      this.permit(from, { audio: false, video: false });
    }
    const entry = body && { revision: this.events.length + 1, from, body: JSON.parse(JSON.stringify(body)) };
    if (entry) this.state.set(key, entry);
    else this.state.delete(key);
    return { seq: this.events.push([key, entry]) };
  }

  permit(member, { reset, ...permissions }) {
    this.permissions.set(member, { ...(!reset && this.permissions.get(member)), ...permissions });
    for (const [stream, { page }] of this.streams) if (!this.mayPublish(page.me)) this.streams.delete(stream);
  }

  may(member, kind) { return this.permissions.get(member)?.[kind] ?? this.roles[member] !== "student"; }
  mayPublish(member) { return this.may(member, "audio") || this.may(member, "video"); }

  /** Whether the edges deliver a member's voice. */
  isHeard(member) {
    const isMuted = this.roles[member] === "student" && schema.isMuted(this.state, member);
    return this.streams.get(member)?.page.place.isMuted === false && this.may(member, "audio") && !isMuted;
  }
}

/** One device. Nothing reaches or leaves it but through its `steps`. */
export class Page {
  isDropped = false;
  group = 0;
  streams = new Map();
  /** Its messages and its requests, which travel apart. */
  messages = [];
  requests = [];
  question = null;
  ended = null;

  /** `before`: the page of the same tab before a reload. */
  constructor(room, me, device, before) {
    Object.assign(this, { room, me, device, isTeacher: room.roles[me] !== "student", isPresenter: room.roles[me] === "teacher", roster: new Map() });
    const later = (queue, run) => new Promise((resolve, reject) => queue.push(() => {
      try { resolve(run()); } catch (error) { reject(error); }
    }));
    this.client = { state: new Map(room.state), seq: room.events.length, publish: (message) => later(this.messages, () => room.commit(me, message)) };
    this.shown = new ShownState();
    this.shown.load(this.client.state);
    this.writer = new Writer(this.client, this.shown, () => queueMicrotask(() => this.update()));
    this.status = new OwnStatus(this.client, me);
    this.status.loaded();
    this.place = new Place(device, before?.place.is === "live" || before?.place.isInterrupted === true);
    this.moderation = new Moderation(this, () => () => {});
    for (const entry of before?.moderation.forbidden ?? []) this.moderation.forbidden.set(...entry);
    const permit = (member, permissions) => later(this.requests, () => {
      if (this.isPresenter || room.roles[member] === "student") room.permit(member, permissions);
      return { unreached: [] };
    });
    if (this.isTeacher) this.moderation.admin = { permit };
    this.streams = this.listed;
    this.update();
  }

  get state() { return this.shown.general; }
  get listed() { return new Map(Array.from(this.room.streams, ([stream, { generation }]) => [stream, generation])); }
  /** The streams that it tries to publish. */
  get sent() { return [this.place.is === "live" && this.me, this.place.turns.screenTurn && `${this.me}-screen`].filter(Boolean); }
  nameOf(member) { return member; }
  async publish(message, { ready } = {}) { return await this.writer.write(message, this.me, 0, ready) === null; }

  act(effects) {
    this.perform(effects);
    this.update();
  }

  perform(effects) {
    for (const { do: what, question, why, message } of effects) {
      if (what === "ask") this.question = question;
      if (what === "release") [this.question, this.ended] = [null, why];
      if (what === "write") void this.publish(message).then((isAccepted) => this.act(isAccepted ? this.place.confirm(message) ?? [] : []));
    }
  }

  update() {
    if (this.isClosed) return;
    const { me, state, streams, group, isTeacher, place } = this;
    if (isTeacher) this.moderation.update();
    this.perform(place.update({ room: "math", group, log: "1", me, name: "", isTeacher, isRefused: false, state, streams }));
    const isLive = place.is === "live";
    this.status.change({ microphone: !isLive ? undefined : place.isMuted ? "off" : "on", generation: isLive ? streams.get(me) : undefined, ...place.turns });
  }

  close() {
    this.isClosed = true;
    for (const [stream, { page }] of this.room.streams) if (page === this) this.room.streams.delete(stream);
  }

  /** What the network may do next. */
  get steps() {
    const { room, client, place } = this;
    const receive = () => {
      const [key, entry] = room.events[client.seq++];
      if (entry) client.state.set(key, entry);
      else client.state.delete(key);
      this.shown.refresh(key);
      this.writer.confirm();
      this.update();
    };
    // A publisher that was replaced connects again, and takes its stream back.
    const claim = (stream) => () => {
      if (room.mayPublish(this.me)) room.streams.set(stream, { page: this, generation: String(++room.claims) });
      else this.act(stream === this.me ? place.leave(true) : place.unshare());
    };
    const held = [...room.streams].filter(([, { page }]) => page === this).map(([stream]) => stream);
    const ends = held.filter((stream) => this.isDropped || !this.sent.includes(stream)).map((stream) => () => room.streams.delete(stream));
    return this.isDropped ? ends : [
      ...ends,
      ...this.sent.filter((stream) => !held.includes(stream)).map(claim),
      ...[this.messages, this.requests].filter((queue) => queue.length > 0).map((queue) => () => queue.shift()()),
      client.seq < room.events.length && receive,
      String([...this.listed]) !== String([...this.streams]) && (() => { this.streams = this.listed; this.update(); }),
    ].filter(Boolean);
  }
}
