// Publishes this member's status when it changes.

import { setStatus, type Status, statusOf } from "../../client/src/classroom";
import type { Client } from "../../client/src/index";

export class OwnStatus {
  private status: Status = {};
  /** The status that the room has or will have, as JSON; null before the state is loaded. */
  private published: string | null = null;

  constructor(private readonly client: Pick<Client, "state" | "publish">, private readonly member: string) {}

  /** The state was replaced. A page with nothing to report only corrects its group: the rest may be from another tab. */
  loaded(): void { this.published = JSON.stringify({ group: statusOf(this.client.state, this.member).group }); }

  change(fields: Status): void {
    Object.assign(this.status, fields);
    const json = JSON.stringify(this.status);
    if (this.published === null || json === this.published) return;
    this.published = json;
    // The lesson works without it, as it must where a token has no grant for it.
    this.client.publish(setStatus(this.member, { ...this.status })).catch(() => {});
  }
}
