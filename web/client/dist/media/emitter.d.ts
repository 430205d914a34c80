export declare class Emitter<E extends {
    type: string;
}> {
    private readonly onEvent;
    private readonly listeners;
    constructor(onEvent: ((event: E) => void) | undefined);
    /** Adds a listener for one type of event. Call the returned function to remove it. */
    on<T extends E["type"]>(type: T, listener: (event: Extract<E, {
        type: T;
    }>) => void): () => void;
    protected emit(event: E): void;
}
