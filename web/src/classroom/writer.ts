// This member's changes of the state: each is shown at once, and stays until the room's state has it or the room refuses it.

import type { Client, LongspanError, Message } from "../../client/src/index";
import { sheetIn, type ShownState } from "./shown-state";

/** Further strokes wait here, so that restoring a full page delays nothing else, and no outage fills the client's queue. */
const MAX_IN_FLIGHT = { erased: 40, drawn: 60 };
/** After these the client gives a message up, but writing a key twice does no harm. */
const REPEATABLE = ["session_expired", "log_lost", "passed_over", "n_jumped", "unavailable", "busy", "rate_limited", "room_rate_limited", "too_many_unanswered"];

const CLEAR = "board/clear/";

interface Write {
  message: Message;
  phase: "held" | "queued" | "sent";
  /** The key of the message that clears this stroke's sheet, and so deletes it. */
  clearedBy?: string;
  /** Once it is acknowledged. The event with it may come later. */
  seq?: number;
  settle(error: LongspanError | null): void;
}

export class Writer {
  /** The newest of each key. */
  private readonly writes = new Map<string, Write>();
  private inFlight = 0;
  private log = "";

  constructor(private readonly client: Pick<Client, "publish" | "seq" | "state">, private readonly shown: ShownState, private readonly changed: (key: string) => void) {}

  get unconfirmed(): Message[] { return [...this.writes.values()].filter(({ seq }) => seq === undefined).map(({ message }) => message); }

  /** Resolves to why it was refused, or null. It is not sent before `ready`. */
  write(message: Message, from: string, at: number, ready?: Promise<unknown>): Promise<LongspanError | null> {
    const { key = "", topic, body } = message;
    if (key.startsWith(CLEAR)) this.hideSheet(message, key);
    const earlier = this.writes.get(key);
    const isReplaced = earlier !== undefined && earlier.phase !== "sent";
    return new Promise((resolve) => {
      const write: Write = {
        // The revision of an unconfirmed entry is only a guess.
        message: earlier ? { ...message, if: isReplaced ? earlier.message.if : undefined } : message,
        phase: ready ? "held" : "queued",
        settle: (error) => {
          if (isReplaced) earlier.settle(error);
          resolve(error);
        },
      };
      this.writes.set(key, write);
      this.shown.assume(key, body === null ? null : { revision: this.client.seq + 1, from, at, topic, body });
      this.changed(key);
      void ready?.then(() => {
        write.phase = "queued";
        this.flush();
      });
      if (!ready && this.maySend(write.message)) void this.send(key, write);
    });
  }

  /** The room's state has advanced, or is that of another log. */
  confirm(log = this.log): void {
    for (const [key, { seq }] of this.writes) if (seq !== undefined && (seq <= this.client.seq || log !== this.log)) this.drop(key);
    this.log = log;
  }

  /** Takes a sheet's strokes for deleted, and sends none of them that still wait. */
  private hideSheet(clear: Message, clearedBy: string): void {
    for (const key of [...this.shown.sheet(clearedBy.slice(CLEAR.length)).entries.keys()]) {
      const earlier = this.writes.get(key);
      if (earlier?.phase !== "sent") earlier?.settle(null);
      this.writes.set(key, { message: { ...clear, key }, phase: "held", clearedBy, settle() {} });
      this.shown.assume(key, null);
    }
  }

  /** Deletes the remaining strokes one by one: the client has given the message up, or the backbone's version has not risen yet. */
  private releaseSheet(clearedBy: string, isRefused: boolean): void {
    for (const [key, write] of this.writes) {
      if (write.clearedBy !== clearedBy || write.phase !== "held") continue;
      if (!isRefused && this.client.state.has(key)) write.phase = "queued";
      else this.drop(key);
    }
    this.flush();
  }

  private maySend({ key, body }: Message): boolean { return this.inFlight < MAX_IN_FLIGHT[body === null ? "erased" : "drawn"] || sheetIn(key) === undefined; }

  private flush(): void {
    for (const [key, write] of this.writes) if (write.phase === "queued" && this.maySend(write.message)) void this.send(key, write);
  }

  private async send(key: string, write: Write): Promise<void> {
    write.phase = "sent";
    this.inFlight += 1;
    try {
      write.seq = (await this.client.publish(write.message)).seq;
      write.settle(null);
    } catch (caught) {
      const error = caught as LongspanError;
      const [isNewest, isRepeatable] = [this.writes.get(key) === write, REPEATABLE.includes(error.code)];
      // Clearing a sheet again would also erase what was drawn since.
      if (isNewest && isRepeatable && !key.startsWith(CLEAR)) write.phase = "queued";
      else {
        if (isNewest) this.drop(key, !isRepeatable);
        write.settle(isRepeatable ? null : error);
      }
    }
    this.inFlight -= 1;
    this.confirm();
    this.flush();
  }

  private drop(key: string, isRefused = false): void {
    this.writes.delete(key);
    this.shown.assume(key, undefined);
    this.changed(key);
    if (key.startsWith(CLEAR)) this.releaseSheet(key, isRefused);
  }
}
