// Timers that keep their pace in a hidden page. Browsers slow the timers of such a page to one a second, and later to one
// a minute, but not those of its workers.

/** Stops a timer. */
export type Cancel = () => void;

const WORKER_CODE = "onmessage = ({ data: [id, ms] }) => setTimeout(() => postMessage(id), ms)";

const waiting = new Map<number, () => void>();
let lastId = 0;
let worker: Worker | null | undefined;

/** Calls `run` once, after `ms`. */
export function after(ms: number, run: () => void): Cancel {
  const id = ++lastId;
  const fire = () => {
    cancel();
    run();
  };
  const cancel = () => {
    waiting.delete(id);
    clearTimeout(timer);
  };
  // Both run, and the first one counts: a content security policy may forbid the worker.
  const timer = setTimeout(fire, ms);
  waiting.set(id, fire);
  if (worker === undefined) worker = startWorker();
  worker?.postMessage([id, ms]);
  return cancel;
}

/** Calls `run` repeatedly, with pauses of `ms`. */
export function every(ms: number, run: () => void): Cancel {
  const tick = () => {
    cancel = after(ms, tick);
    run();
  };
  let cancel = after(ms, tick);
  return () => cancel();
}

/** The one timer of a driver, which wakes its state machine. */
export class Alarm {
  private cancel: Cancel | null = null;

  constructor(private readonly run: () => void) {}

  /** Replaces the pending call. `due` is a time of `performance.now()`; Infinity: never. */
  set(due: number): void {
    this.cancel?.();
    this.cancel = due < Infinity ? after(Math.max(0, Math.ceil(due - performance.now())), this.run) : null;
  }
}

function startWorker(): Worker | null {
  if (typeof document === "undefined") return null;
  try {
    const it = new Worker(URL.createObjectURL(new Blob([WORKER_CODE], { type: "text/javascript" })));
    it.onmessage = ({ data }: MessageEvent<number>) => waiting.get(data)?.();
    return it;
  } catch {
    return null;
  }
}
