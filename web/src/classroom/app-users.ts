// Which members use an application with LiveKit's SDK, and their names. They write nothing into the room's state, so a teacher asks for both.

import type { Participant, RoomAdmin } from "../../client/src/index";
import { after } from "../../client/src/timers";

/** The time before a request, in which a member's own page usually gives the name. It doubles after each failure. */
const DELAY_MS = 1_000;
const MAX_DELAY_MS = 30_000;

export class AppUsers {
  /** Null: a guest, or somebody who has just left. */
  private readonly known = new Map<string, Participant | null>();
  private wanted = new Set<string>();
  private isAsking = false;
  private delay = DELAY_MS;

  /** `changed` is called after each request, and leads to another `update`. */
  constructor(private readonly changed: () => void) {}

  has(member: string): boolean { return this.known.get(member)?.protocols.includes("livekit") ?? false; }
  nameOf(member: string): string | undefined { return this.known.get(member)?.name; }

  /** Looks up the new ones among `members`, and forgets all others. */
  update(admin: RoomAdmin, members: readonly string[]): void {
    this.wanted = new Set(members);
    for (const member of this.known.keys()) if (!this.wanted.has(member)) this.known.delete(member);
    if (this.isAsking || this.known.size === this.wanted.size) return;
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
    const missing = new Set([...this.wanted].filter((member) => !this.known.has(member)));
    let isComplete = true;
    for (let from: string | null = ""; from !== null && missing.size > 0;) {
      const page = await admin.participants(from);
      for (const it of page.participants) if (missing.delete(it.identity)) this.known.set(it.identity, it);
      isComplete &&= page.unreached.length === 0;
      from = page.next;
    }
    if (isComplete) for (const member of missing) this.known.set(member, null);
    return isComplete;
  }
}
