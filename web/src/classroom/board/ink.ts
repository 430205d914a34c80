// The strokes of the board's sheets, and the messages that add and erase them. Pure.

import * as schema from "../../../client/src/classroom";
import type { Message } from "../../../client/src/index";
import type { ShownState, State } from "../shown-state";

/** Up to this many strokes of a room have a key each, which clients without bundles can read too. */
const MAX_SINGLES = 2_000;
/** A student loses the right to a whole bundle when the teacher erases one of its strokes, so hers begin later. */
const MAX_SINGLES_FOR_STUDENTS = 5_000;
/** Each new stroke sends its whole bundle again. At this many characters, the board's bytes run out before its keys. */
const BUNDLE_LENGTH = 1_200;

export const isSame = (a: schema.Stroke, b: schema.Stroke | undefined): boolean => a === b || (
  a.color === b?.color && a.width === b.width && a.text === b.text && a.points.length === b.points.length && a.points.every((value, i) => value === b.points[i]));

const lastRevision = (entries: State): number => Math.max(0, ...Array.from(entries.values(), ({ revision }) => revision));

export class Ink {
  /** The ID of the bundle to which strokes are added. */
  private open = "";
  private cached: { source: object | null; marks: schema.Mark[] } = { source: null, marks: [] };

  constructor(private readonly state: () => ShownState, private readonly newId: () => string) {}

  marks(sheet: string): readonly schema.Mark[] {
    const source = this.state().sheet(sheet);
    if (source !== this.cached.source) this.cached = { source, marks: schema.marksOf(source.entries, sheet) };
    return this.cached.marks;
  }

  add(sheet: string, stroke: schema.Stroke, { names, isTeacher }: { names: readonly string[]; isTeacher: boolean }): Message {
    const { entries } = this.state().sheet(sheet);
    const packed = this.state().singles.size >= (isTeacher ? MAX_SINGLES : MAX_SINGLES_FOR_STUDENTS) && schema.packStroke(stroke);
    if (!packed) return schema.stroke(sheet, this.newId(), stroke);
    const entry = entries.get(`board/ink/${sheet}/${this.open}`);
    const own = entry && names.includes(entry.from) ? entry.body as schema.Bundle : null;
    if (own && own.strokes.join("").length < BUNDLE_LENGTH) return schema.bundle(sheet, this.open, { ...own, strokes: [...own.strokes, packed] });
    this.open = this.newId();
    return schema.bundle(sheet, this.open, { order: lastRevision(entries) + 1, strokes: [packed] });
  }
}
