// Has the edges enforce a teacher's decisions, if her token has `roomAdmin`. Without it, students' pages comply voluntarily.

import * as schema from "../../client/src/classroom";
import type { Applied, LongspanError, Permissions, RoomAdmin } from "../../client/src/index";
import { after } from "../../client/src/timers";
import type { LessonContext } from "./context";
import { failureText } from "./failure";
import { t } from "./text";

/** Most changes of permissions in flight. A browser has six connections to an edge, and video needs some. */
const LANES = 3;
/** How long breakout rooms wait for their members' permissions before they open. */
const GROUPS_WAIT_MS = 5_000;

const SPEAKER = { audio: true, video: true };
const LISTENER = { audio: false, video: false };

export class Moderation {
  /** Null: the token has no `roomAdmin`. */
  admin: RoomAdmin | null = null;
  /** A member's changes all take one lane, so they keep their order. */
  private readonly lanes = new Map<number, Promise<unknown>>();
  /** The members who may publish because breakout rooms are open. */
  private readonly inGroups = new Set<string>();
  private wereGroupsOpen = false;
  /** What this page has forbidden. It allows that again when the stage does, also if another teacher's request was overtaken by its own. */
  readonly forbidden = new Map<string, Permissions>();

  /** `reporter` returns what shows a failure, or the edges that were not reached. */
  constructor(
    private readonly lesson: Pick<LessonContext, "state" | "me" | "roster" | "nameOf" | "isPresenter">,
    private readonly reporter: () => (text: string) => void,
  ) {}

  /** Like all methods, it resolves also after a failure, to false: a student's own token may allow publishing. */
  callOnStage(member: string): Promise<boolean> { return this.permitOnStage(member, SPEAKER); }
  takeOffStage(member: string): Promise<boolean> { return this.permitOnStage(member, LISTENER); }
  allowAudio(member: string, audio: boolean): Promise<boolean> { return this.permitOnStage(member, { audio }); }
  allowMessages(member: string, messages: boolean): Promise<boolean> { return this.permit(member, { messages }); }

  /** Undoes what a moderator has forbidden this teacher. */
  restoreSelf(): void { this.admin?.permit(this.lesson.me, { reset: true }).catch(() => { /* publishing reports its own errors */ }); }

  /** Returns whether the member was removed. */
  remove(member: string): Promise<boolean> { return this.request(t("failed.remove", this.lesson.nameOf(member)), (admin) => admin.remove(member)); }
  async end(): Promise<void> { await this.request(t("failed.end"), (admin) => admin.end()); }
  async record(isOn: boolean): Promise<void> {
    await this.request(t(isOn ? "failed.record" : "failed.stopRecording"), async (admin) => {
      await (isOn ? admin.startRecording() : admin.stopRecording());
      return { unreached: [] };
    });
  }

  /** In a breakout room everybody may speak. */
  async openGroups(members: string[]): Promise<void> {
    const added = members.filter((member) => this.admin && member !== this.lesson.me && !this.isStaff(member) && !this.inGroups.has(member));
    if (added.length === 0) return;
    for (const member of added) this.inGroups.add(member);
    await new Promise<unknown>((resolve) => {
      const cancel = after(GROUPS_WAIT_MS, () => resolve(null));
      void Promise.all(added.map((member) => this.permit(member, SPEAKER))).then(resolve).then(cancel);
    });
  }

  /** Follows the room's state: lets latecomers speak in breakout rooms, restores the stage's rules when those close, and lifts what the stage no longer forbids. */
  update(): void {
    const { state, roster } = this.lesson;
    const areOpen = schema.breakoutOf(state) !== null;
    if (areOpen) {
      const inside = [...roster].filter(([, { group }]) => group !== undefined).map(([member]) => member);
      void this.openGroups([...new Set([...schema.seatsOf(state).map(({ member }) => member), ...inside])]);
    } else if (this.wereGroupsOpen) {
      for (const member of [...this.inGroups]) {
        this.inGroups.delete(member);
        void this.permitOnStage(member, state.has(`stage/${member}`) ? { ...SPEAKER, audio: !schema.isMuted(state, member) } : LISTENER);
      }
    }
    this.wereGroupsOpen = areOpen;
    for (const [member, { audio, video }] of this.forbidden) {
      const lifted = { ...(audio === false && !schema.isMuted(state, member) && { audio: true }), ...(video === false && { video: true }) };
      if (state.has(`stage/${member}`) && (lifted.audio || lifted.video)) void this.permitOnStage(member, lifted);
    }
  }

  /** Edges refuse an assistant's moderation of a teacher. */
  reaches(member: string): boolean { return this.lesson.isPresenter || schema.roleOf(this.lesson.state, member) !== "teacher"; }

  /** Staff on the page obey their keys. An assistant could not lift a restriction, and would return to the stage unheard. */
  private isStaff(member: string): boolean { return schema.roleOf(this.lesson.state, member) !== null; }

  private async permitOnStage(member: string, permissions: Permissions): Promise<boolean> {
    const forbids = ({ audio, video }: Permissions) => audio === false || video === false;
    if (member === this.lesson.me || this.inGroups.has(member) || (forbids(permissions) && this.isStaff(member))) return false;
    const all = { ...this.forbidden.get(member), ...permissions };
    if (forbids(all)) this.forbidden.set(member, all);
    else this.forbidden.delete(member);
    return this.permit(member, permissions);
  }

  private async permit(member: string, permissions: Permissions): Promise<boolean> {
    if (!this.reaches(member) || (member === this.lesson.me && schema.roleOf(this.lesson.state, member) === "assistant")) return false;
    const lane = [...member].reduce((sum, it) => sum + it.charCodeAt(0), 0) % LANES;
    const send = () => this.request(t("failed.permit", this.lesson.nameOf(member)), (admin) => admin.permit(member, permissions));
    const sent = Promise.resolve(this.lanes.get(lane)).then(send);
    this.lanes.set(lane, sent);
    return sent;
  }

  /** Returns whether it succeeded. */
  private async request(failed: string, send: (admin: RoomAdmin) => Promise<Applied>): Promise<boolean> {
    if (!this.admin) return false;
    const report = this.reporter();
    try {
      const { unreached } = await send(this.admin);
      if (unreached.length > 0) report(t("unreached", unreached.map(({ edge }) => edge).join(", ")));
      return true;
    } catch (error) {
      const { code } = error as LongspanError;
      // The page says itself that the class has ended.
      if (code !== "room_ended") report(`${failed} ${failureText(error as LongspanError)}`);
      return false;
    }
  }
}
