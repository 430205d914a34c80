// Listeners for events, by type.
export class Emitter {
    onEvent;
    listeners = new Map();
    constructor(onEvent) {
        this.onEvent = onEvent;
    }
    /** Adds a listener for one type of event. Call the returned function to remove it. */
    on(type, listener) {
        const listeners = this.listeners.get(type) ?? new Set();
        this.listeners.set(type, listeners.add(listener));
        return () => void listeners.delete(listener);
    }
    emit(event) {
        for (const listener of [this.onEvent, ...this.listeners.get(event.type) ?? []]) {
            try {
                listener?.(event);
            }
            catch (error) {
                // An error in a listener must not stop the media; it is reported as uncaught.
                queueMicrotask(() => { throw error; });
            }
        }
    }
}
