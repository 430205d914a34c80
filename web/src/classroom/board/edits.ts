// This member's edits of the board, and undoing them.

import * as schema from "../../../client/src/classroom";
import { after } from "../../../client/src/timers";
import type { LessonContext } from "../context";
import { type Ink, isSame } from "./ink";

/** Most edits that can be undone; the oldest are forgotten. */
const MAX_EDITS = 200;
/** A change of a bundle that somebody else has just changed is made again, after a pause in which theirs arrives. */
const RACES = ["conflict", "forbidden_key"];
const RETRIES = 3;
const RETRY_MS = 200;

/** What one gesture did to a sheet. */
export interface Edit { sheet: string; added: schema.Stroke[]; removed: schema.Stroke[] }

export class Edits {
  private readonly edits: Edit[] = [];

  constructor(private readonly lesson: Pick<LessonContext, "shown" | "names" | "isTeacher" | "publish">, private readonly ink: Ink) {}

  begin(sheet: string): Edit {
    const edit = { sheet, added: [], removed: [] };
    if (this.edits.push(edit) > MAX_EDITS) this.edits.shift();
    return edit;
  }

  add({ sheet, added }: Edit, stroke: schema.Stroke): void {
    added.push(stroke);
    this.write(sheet, stroke);
  }

  erase({ sheet, removed }: Edit, isHit: (stroke: schema.Stroke) => boolean): void {
    const marks = this.erasable(sheet).filter(({ stroke }) => isHit(stroke));
    for (const { stroke } of marks) removed.push(stroke);
    this.remove(sheet, marks);
  }

  /** Erases all that this member may: a student's own strokes one by one, and for a teacher the whole sheet with one message. */
  clear(sheet: string): void {
    const edit = this.begin(sheet);
    if (this.lesson.isTeacher) {
      edit.removed = this.ink.marks(sheet).map(({ stroke }) => stroke);
      void this.lesson.publish(schema.clearSheet(sheet));
    } else this.erase(edit, () => true);
  }

  /** Reverts the newest edit of a sheet. Without one, as after a reload, it removes the newest stroke. */
  undo(sheet: string): void {
    const [edit] = this.edits.filter((other) => other.sheet === sheet && other.added.length + other.removed.length > 0).slice(-1);
    if (edit) this.edits.splice(this.edits.indexOf(edit), 1);
    this.remove(sheet, edit ? this.find(sheet, edit.added) : this.erasable(sheet).filter(({ from }) => this.lesson.names.includes(from)).slice(-1));
    for (const stroke of edit?.removed ?? []) this.write(sheet, stroke);
  }

  private erasable(sheet: string): schema.Mark[] { return this.ink.marks(sheet).filter(({ from }) => this.lesson.isTeacher || this.lesson.names.includes(from)); }

  private find(sheet: string, strokes: readonly schema.Stroke[]): schema.Mark[] {
    const marks = this.erasable(sheet).reverse();
    return strokes.flatMap((stroke) => marks.find((mark) => isSame(mark.stroke, stroke)) ?? []);
  }

  private write(sheet: string, stroke: schema.Stroke, retries = RETRIES): void {
    const message = this.ink.add(sheet, stroke, this.lesson);
    void this.lesson.publish(message, { recover: again(retries, () => { if (this.find(sheet, [stroke]).length === 0) this.write(sheet, stroke, retries - 1); }) });
  }

  private remove(sheet: string, marks: readonly schema.Mark[], retries = RETRIES): void {
    for (const message of schema.eraseMarks(this.lesson.shown.sheet(sheet).entries, marks)) {
      const strokes = () => marks.filter(({ key }) => key === message.key).map(({ stroke }) => stroke);
      void this.lesson.publish(message, { recover: again(retries, () => this.remove(sheet, this.find(sheet, strokes()), retries - 1)) });
    }
  }
}

const again = (retries: number, repeat: () => void) => (code: string): boolean => {
  const isRepeated = retries > 0 && RACES.includes(code);
  if (isRepeated) after(RETRY_MS, repeat);
  return isRepeated;
};
