// An application does not follow the room's state as this page does. So the teacher's page keeps its user's permission in line with it.

import * as schema from "../../client/src/classroom";
import { after } from "../../client/src/timers";
import type { LessonContext } from "./context";

const RETRY_MS = 5_000;

type Lesson = Pick<LessonContext, "state" | "streams" | "appUsers" | "moderation" | "publish">;

/** Whether an application's user publishes without being on stage. */
export function isUninvited({ appUsers, state, streams }: Lesson, member: string): boolean {
  const publishes = streams.has(schema.streamOf(member)) || streams.has(schema.screenOf(member));
  return publishes && !state.has(`stage/${member}`) && appUsers.all.includes(member);
}

export class AppMutes {
  /** Those whose audio the edges have forbidden. */
  private readonly muted = new Set<string>();
  private readonly busy = new Set<string>();

  constructor(private readonly lesson: Lesson) {}

  update(): void {
    const { state, appUsers } = this.lesson;
    const speakers = appUsers.all.filter((member) => state.has(`stage/${member}`) || isUninvited(this.lesson, member));
    for (const member of this.muted) if (!speakers.includes(member)) this.muted.delete(member);
    for (const member of speakers) {
      const isMuted = schema.isMuted(state, member);
      if (isMuted !== this.muted.has(member) && !this.busy.has(member)) void this.apply(member, isMuted);
    }
  }

  private async apply(member: string, isMuted: boolean): Promise<void> {
    const { lesson } = this;
    this.busy.add(member);
    // On stage she can be unmuted, also by another teacher.
    if (isMuted && isUninvited(lesson, member)) void lesson.publish(schema.stage(member, { audio: false, video: true }));
    const isApplied = await lesson.moderation.allowAudio(member, !isMuted);
    if (isApplied) this.muted[isMuted ? "add" : "delete"](member);
    after(isApplied ? 0 : RETRY_MS, () => { this.busy.delete(member); this.update(); });
  }
}
