declare module "@thaunknown/simple-peer/lite.js" {
  export default class Peer {
    constructor(options: { initiator: boolean; trickle: boolean; config: RTCConfiguration });
    /** Set by the tracker client: the other side's peer ID, in hex. */
    id?: string;
    readonly connected: boolean;
    readonly destroyed: boolean;
    on(event: "signal", listener: (description: RTCSessionDescriptionInit) => void): void;
    on(event: "error" | "close", listener: () => void): void;
    signal(description: RTCSessionDescriptionInit): void;
    destroy(): void;
  }
}
