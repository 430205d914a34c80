// A member's place on the stage, as a state machine for each of her devices (docs/developer/classroom.md, "Stage"). Pure.
//
//            invited, or Join           Join now
//     off ───────────────────► asking ───────────► live, or second (a second camera)
//      ▲                          │                  │
//      └──────────────────────────┴──────────────────┘
//        Not now, Leave, removed, moved to another device or group

import * as schema from "../../client/src/classroom";
import type { Client, Message } from "../../client/src/index";
import { streamIn } from "./breakout";

/** What a page knows. */
export interface Facts {
  room: string;
  /** The number of its breakout room; 0: the main room. */
  group: number;
  log: string;
  me: string;
  name: string;
  isTeacher: boolean;
  isRefused: boolean;
  /** With the page's unconfirmed changes. */
  state: Client["state"];
  /** The published streams. */
  streams: ReadonlyMap<string, string>;
}

/** The title of the device dialog. */
export type Question = "teachTitle" | "invited" | "offAir" | "secondCamera";
export type Ending = "left" | "removed" | "moved";

export type Effect =
  | { do: "ask"; question: Question; takesFocus: boolean }
  /** Closes the dialog, and stops all that is sent. */
  | { do: "release"; why: Ending }
  | { do: "stopScreen" }
  | { do: "write"; message: Message };

type Phase =
  | { is: "off" }
  /** `turn`: the newest one at the time. `isPrompt`: the page has asked by itself, because of the member's key. */
  | { is: "asking"; question: Question; turn: number; isPrompt: boolean }
  /** `hasKey`: the room has had the member's key, so its absence is a removal. */
  | { is: "live"; hasVideo: boolean; hasKey: boolean; announcement?: Message }
  | { is: "second" };

/** A turn counts up in these steps. The rest is the device's number, which decides between two that begin at once. */
export const DEVICES = 1_000_000;

const NOTHING: Facts = { room: "", group: 0, log: "", me: "", name: "", isTeacher: false, isRefused: false, state: new Map(), streams: new Map() };

export class Place {
  private phase: Phase = { is: "off" };
  private facts = NOTHING;
  private screenTurn: number | undefined;
  /** The invitation that this page has seen last. */
  private invitation: number | null = null;
  /** Whether the last update saw the member's key. */
  private hadKey = false;
  /** She has left the main stage for a group, and is asked when she returns. */
  private isVisiting = false;
  /** This device's last turn, whose stream is listed for a moment longer. */
  private turn = -1;

  /** `isInterrupted`: a reload or a change of group has ended what this device sent, and the user has not been asked to go on yet. */
  constructor(private readonly device: number, public isInterrupted: boolean) {}

  get is(): Phase["is"] { return this.phase.is; }
  /** For the member's status, by which her other devices learn that this one sends. */
  get turns(): Pick<schema.Status, "turn" | "screenTurn"> { return { turn: this.is === "live" ? this.turn : undefined, screenTurn: this.screenTurn }; }

  get maySpeak(): boolean {
    const { me, isRefused, isTeacher, log, group } = this.facts;
    // Nobody could remove a student who has lost the room's messages for good.
    return me !== "" && !isRefused && (isTeacher || (log !== "" && (group > 0 || this.key !== undefined)));
  }

  get mayShow(): boolean { return this.facts.isTeacher || this.stage?.video !== false; }

  get isMuted(): boolean {
    const { group, isTeacher, state, me } = this.facts;
    return group === 0 && !(isTeacher && !this.key) && schema.isMuted(state, me);
  }

  /** Whether another device of this member sends her camera and microphone. */
  get isElsewhere(): boolean { return this.is !== "live" && this.isPublished && this.status.turn !== this.turn; }
  get mayAddCamera(): boolean { return this.isElsewhere && this.mayShow && (this.facts.group > 0 || this.key !== undefined); }

  private get key() { return this.facts.group === 0 ? this.facts.state.get(`stage/${this.facts.me}`) : undefined; }
  private get stage() { return this.key?.body as Partial<schema.Stage> | null | undefined; }
  private get status(): schema.Status { return schema.statusOf(this.facts.state, this.facts.me); }
  private get isPublished(): boolean { return this.facts.streams.has(streamIn(this.facts.me, this.facts.group)); }

  update(facts: Facts): Effect[] {
    const before = this.facts;
    const isNewRoom = facts.room !== before.room;
    const hasMoved = isNewRoom || facts.group !== before.group;
    const effects: Effect[] = [];
    if (hasMoved) {
      this.isVisiting = !isNewRoom && (this.isVisiting || (this.is === "live" && before.group === 0));
      this.isInterrupted ||= !isNewRoom && (this.is === "live" || (this.isVisiting && facts.group === 0));
      this.isVisiting &&= facts.group > 0;
      // A student keeps her place while she is in a group.
      effects.push(...this.end("left", !isNewRoom && this.is === "live" && before.isTeacher));
    }
    this.facts = facts;
    const isNewLog = facts.log !== before.log;
    if (hasMoved || isNewLog) [this.invitation, this.hadKey] = [null, false];
    effects.push(...this.review(isNewLog), ...this.prompt(isNewLog));
    this.hadKey = this.key !== undefined;
    return effects;
  }

  /** The user wants to speak from this device, or to use it as a second camera. */
  join(asSecond = false): Effect[] {
    if (!this.maySpeak || this.is === "live" || this.is === "second") return [];
    const isInvited = !this.facts.isTeacher && this.facts.group === 0 && !this.isElsewhere;
    return this.ask(asSecond ? "secondCamera" : isInvited ? "invited" : "teachTitle", false, true);
  }

  /** The user has confirmed the dialog. The page publishes unless the phase is then `off`. */
  accept(hasVideo: boolean): Effect[] {
    if (this.phase.is !== "asking") return [];
    if (this.phase.question !== "secondCamera") {
      this.turn = this.turnAfter(this.status.turn);
      this.phase = { is: "live", hasVideo, hasKey: false };
      return this.announce();
    }
    if (!hasVideo) return this.end("left", false);
    this.phase = { is: "second" };
    this.share();
    return [];
  }

  /** The user has declined it. Without her key, the class does not keep waiting for her. */
  decline(): Effect[] {
    if (this.phase.is !== "asking") return [];
    // After a reload the listed stream is this tab's own.
    const wasHere = this.phase.question === "offAir" && !this.phase.isPrompt;
    return this.end("left", wasHere || !this.isElsewhere);
  }

  /** The user leaves the stage, or publishing `hasFailed`. After a failure a student can try again. */
  leave(hasFailed = false): Effect[] { return this.end("left", this.is === "live" && (this.facts.isTeacher || !hasFailed)); }

  /** This device begins to send the member's screen, which another one then stops. */
  share(): void { this.screenTurn = this.turnAfter(this.status.screenTurn); }

  unshare(): Effect[] {
    if (this.is === "second") return this.end("left", false);
    const wasSharing = this.screenTurn !== undefined;
    this.screenTurn = undefined;
    return wasSharing ? [{ do: "stopScreen" }] : [];
  }

  /** The room has accepted a message that was written for this place. */
  confirm(message: Message): void { if (this.phase.is === "live" && this.phase.announcement === message) this.phase.hasKey = true; }

  /** Ends what the facts no longer allow. */
  private review(isNewLog: boolean): Effect[] {
    const { phase, key, facts: { isTeacher, me, log } } = this;
    if (phase.is === "off") return [];
    if (phase.is === "live") phase.hasKey = (phase.hasKey && !isNewLog) || (key !== undefined && key.from !== me);
    const needsKey = phase.is === "live" && isTeacher ? phase.hasKey : this.hadKey && !(phase.is === "asking" && phase.question === "teachTitle");
    if (needsKey && !key) return this.end(isTeacher && phase.is === "second" ? "left" : "removed", false);
    if (!this.maySpeak) return this.end("left", isTeacher && phase.is === "live");
    const { turn = 0, screenTurn = 0 } = this.status;
    const isOvertaken = phase.is === "second" ? screenTurn > (this.screenTurn ?? 0) : turn > (phase.is === "live" ? this.turn : phase.turn);
    if (isOvertaken || (phase.is === "asking" && phase.isPrompt && this.isElsewhere)) return this.end("moved", false);
    const effects = !this.mayShow || screenTurn > (this.screenTurn ?? Infinity) ? this.unshare() : [];
    // A log that was lost has taken the teacher's key with it.
    return isNewLog && log !== "" && !key ? [...effects, ...this.announce()] : effects;
  }

  /** Asks a user whom the class expects to hear. */
  private prompt(isNewLog: boolean): Effect[] {
    const { key, maySpeak, isInterrupted, facts: { state, me, log } } = this;
    const invitation = key ? schema.invitationOf(state, me) : null;
    const isNew = invitation !== null && invitation !== this.invitation;
    this.invitation = invitation ?? this.invitation;
    this.isInterrupted &&= !maySpeak && log === "";
    if (!maySpeak || this.is !== "off") return [];
    if (isInterrupted) return this.ask("offAir", false, true);
    if (!isNew || this.isElsewhere) return [];
    if (key?.from !== me) return this.ask("invited", true, false);
    // Another tab has left her on the stage, as when its link expired.
    return isNewLog ? this.ask("offAir", true, true) : [];
  }

  private ask(question: Question, isPrompt: boolean, takesFocus: boolean): Effect[] {
    if (this.phase.is === "off") this.phase = { is: "asking", question, turn: this.status.turn ?? 0, isPrompt };
    return [{ do: "ask", question, takesFocus }];
  }

  /** A teacher invites herself: so everybody sees her name, and her place on the stage. */
  private announce(): Effect[] {
    const { phase, facts: { isTeacher, group, me, name, state } } = this;
    if (phase.is !== "live" || !isTeacher || group > 0) return [];
    const order = schema.invitationOf(state, me) ?? undefined;
    phase.announcement = schema.stage(me, { audio: this.stage?.audio !== false, video: phase.hasVideo, order, ...(name && { name }) });
    return [{ do: "write", message: phase.announcement }];
  }

  private end(why: Ending, givesUp: boolean): Effect[] {
    if (this.is === "off") return [];
    const isListed = this.key !== undefined;
    [this.phase, this.screenTurn] = [{ is: "off" }, undefined];
    const release: Effect = { do: "release", why };
    return givesUp && isListed ? [release, { do: "write", message: schema.stage(this.facts.me, null) }] : [release];
  }

  private turnAfter(turn = 0): number { return (Math.floor(turn / DEVICES) + 1) * DEVICES + this.device; }
}
