// What a teacher does to the stage. Each action writes the room's state, which pages obey, and has the edges enforce it.
//
// A permission is granted before the student learns of it. One is withdrawn at the same time, so that neither waits for the other.

import * as schema from "../../client/src/classroom";
import type { LessonContext } from "./context";

type Lesson = Pick<LessonContext, "state" | "me" | "moderation" | "publish">;

export function invite(lesson: Lesson, member: string, name?: string): void {
  void lesson.publish(schema.stage(member, { audio: true, video: true, ...(name && { name }) }), { ready: lesson.moderation.callOnStage(member) });
}

export function takeOffStage(lesson: Lesson, member: string): void {
  void lesson.publish(schema.stage(member, null));
  void lesson.moderation.takeOffStage(member);
}

/** An application's user may speak without a place. She gets one, since it records who is muted. */
export function allowAudio(lesson: Lesson, member: string, audio: boolean, withAll = false): void {
  if (audio && member === lesson.me) lesson.moderation.restoreSelf();
  const permitted = lesson.moderation.allowAudio(member, audio);
  const message = schema.allowAudio(lesson.state, member, audio, withAll) ?? schema.stage(member, { audio, video: true });
  void lesson.publish(message, { ready: audio ? permitted : undefined });
}

/** Mutes the students, or unmutes those who were muted in this way. A place on the stage is exempt from the rule until its own key says otherwise. */
export function muteAll(lesson: Lesson, isMuted: boolean): void {
  const { state, me } = lesson;
  void lesson.publish(schema.mute(isMuted ? { all: true } : null));
  for (const { member, stage } of schema.stageOf(state)) {
    // Without tokens, a teacher is known only by having written her own key.
    const isStaff = member === me || schema.roleOf(state, member) !== null || state.get(`stage/${member}`)?.from === member;
    if (!isStaff && (isMuted ? stage.audio : stage.withAll)) allowAudio(lesson, member, !isMuted, isMuted);
  }
}
