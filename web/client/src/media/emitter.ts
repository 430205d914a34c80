// Listeners for events, by type.

export class Emitter<E extends { type: string }> {
  private readonly listeners = new Map<string, Set<(event: any) => void>>();

  constructor(private readonly onEvent: ((event: E) => void) | undefined) {}

  /** Adds a listener for one type of event. Call the returned function to remove it. */
  on<T extends E["type"]>(type: T, listener: (event: Extract<E, { type: T }>) => void): () => void {
    const listeners = this.listeners.get(type) ?? new Set();
    this.listeners.set(type, listeners.add(listener));
    return () => void listeners.delete(listener);
  }

  protected emit(event: E): void {
    for (const listener of [this.onEvent, ...this.listeners.get(event.type) ?? []]) {
      try {
        listener?.(event);
      } catch (error) {
        // An error in a listener must not stop the media; it is reported as uncaught.
        queueMicrotask(() => { throw error; });
      }
    }
  }
}
