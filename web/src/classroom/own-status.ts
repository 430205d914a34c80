// Publishes this member's status when it changes. All her devices write one key, in which the one that speaks has the last word.

import { setStatus, type Status, statusOf } from "../../client/src/classroom";
import type { Client } from "../../client/src/index";

/** What the device that speaks restores. */
const SPEAKERS = ["turn", "generation", "camera", "microphone", "group"] as const;

export class OwnStatus {
  private status: Status = {};
  /** The status that the room has or will have, as JSON; null before the state is loaded. */
  private published: string | null = null;
  /** The key's revision at the last write. */
  private revision: number | undefined;
  private inFlight = 0;

  constructor(private readonly client: Pick<Client, "state" | "publish">, private readonly member: string) {}

  /** The state was replaced. A page with nothing to report only corrects its group: the rest may be from another tab. */
  loaded(): void { this.published = JSON.stringify({ group: statusOf(this.client.state, this.member).group }); }

  change(fields: Status): void {
    const own = Object.assign(this.status, fields);
    if (this.published === null) return;
    const [json, stored] = [JSON.stringify(own), statusOf(this.client.state, this.member)];
    const revision = this.client.state.get(`longspan.status/${this.member}`)?.revision;
    const speaks = own.turn !== undefined && own.turn >= (stored.turn ?? 0);
    const isOverwritten = (speaks && SPEAKERS.some((field) => own[field] !== stored[field])) || (own.screenTurn ?? 0) > (stored.screenTurn ?? 0);
    if (json === this.published && !(isOverwritten && this.inFlight === 0 && revision !== this.revision)) return;
    [this.published, this.revision] = [json, revision];
    const status = { ...own };
    for (const field of ["turn", "screenTurn"] as const) if ((stored[field] ?? 0) > (own[field] ?? 0)) status[field] = stored[field];
    this.inFlight += 1;
    // The lesson works without it, as it must where a token has no grant for it.
    void this.client.publish(setStatus(this.member, status)).catch(() => {}).then(() => {
      this.inFlight -= 1;
      this.change({});
    });
  }
}
