// Which members use an application with LiveKit's SDK, and their names. They write nothing into the room's state, so a teacher asks for both.

import * as schema from "../../client/src/classroom";
import type { Client, Participant, Presence, RoomAdmin } from "../../client/src/index";
import { after } from "../../client/src/timers";

/** The time before a request, in which a member's own page usually gives the name. It doubles after each failure. */
const DELAY_MS = 1_000;
const MAX_DELAY_MS = 30_000;

export class AppUsers {
  /** With the clue at the time of the request. A guest, or somebody who has left, is no participant. */
  private readonly known = new Map<string, { clue: string | undefined; participant?: Participant }>();
  private wanted: ReadonlyMap<string, string> = new Map();
  private isAsking = false;
  private delay = DELAY_MS;

  /** `changed` is called after each request, and leads to another `update`. */
  constructor(private readonly changed: () => void) {}

  get all(): string[] { return [...this.known.keys()].filter((member) => this.uses(member, "livekit")); }
  lacksPage(member: string): boolean { return this.uses(member, "livekit") && !this.uses(member, "ws"); }
  nameOf(member: string): string | undefined { return this.known.get(member)?.participant?.name; }
  private uses(member: string, protocol: string): boolean { return this.known.get(member)?.participant?.protocols.includes(protocol) ?? false; }
  private outdated(): [string, string][] { return [...this.wanted].filter(([member, clue]) => this.known.get(member)?.clue !== clue); }

  /** Looks up those of the `candidates` whose clue is new, and forgets everybody else. */
  update(admin: RoomAdmin, wanted: ReadonlyMap<string, string>): void {
    this.wanted = wanted;
    for (const member of this.known.keys()) if (!wanted.has(member)) this.known.delete(member);
    if (this.isAsking || this.outdated().length === 0) return;
    this.isAsking = true;
    after(this.delay, async () => {
      const isComplete = await this.ask(admin).catch(() => false);
      this.delay = isComplete ? DELAY_MS : Math.min(this.delay * 2, MAX_DELAY_MS);
      this.isAsking = false;
      this.changed();
    });
  }

  /** Returns whether all edges have answered. */
  private async ask(admin: RoomAdmin): Promise<boolean> {
    const missing = new Map(this.outdated());
    let isComplete = true;
    for (let from: string | null = ""; from !== null && missing.size > 0;) {
      const page = await admin.participants(from);
      for (const participant of page.participants) {
        const clue = missing.get(participant.identity);
        if (missing.delete(participant.identity)) this.known.set(participant.identity, { clue, participant });
      }
      isComplete &&= page.unreached.length === 0;
      from = page.next;
    }
    if (isComplete) for (const [member, clue] of missing) this.known.set(member, { clue });
    return isComplete;
  }
}

/**
 * Who may use an application: members whose page has given no name, and all who speak, also if they are hidden or only counted.
 * Each has a clue, which changes when it may have connected in another way.
 */
export function candidates(state: Client["state"], present: Presence, streams: ReadonlyMap<string, string>, me: string): Map<string, string> {
  const listed = present.isWhole ? present.members : [];
  const isNameless = (member: string) => schema.nameOf(state, member) === null;
  const all = [...listed.filter(isNameless), ...schema.stageOf(state).map(({ member }) => member), ...[...streams.keys()].map(ownerOf)];
  return new Map(all.filter((it) => it !== me).map((it) => [it, `${listed.includes(it)} ${isNameless(it)} ${streams.has(schema.streamOf(it))}`]));
}

/** The inverse of `streamOf`. */
function ownerOf(stream: string): string {
  try {
    return decodeURIComponent(stream.replace(/~/g, "%"));
  } catch {
    return stream;
  }
}
