// A data channel to another viewer. Its offer and answer contain all candidates, because the tracker forwards nothing else.

import { after } from "../../client/src/timers";

/** After this long, a description is sent with the candidates that it has. */
const GATHERING_MS = 5_000;

export class Peer {
  /** Peers are in one network, so host candidates are enough. */
  readonly connection = new RTCPeerConnection({ iceServers: [] });
  readonly channel = this.connection.createDataChannel("segments", { negotiated: true, id: 0 });
  /** Called once, whichever side closes. */
  onClose = () => {};
  isClosed = false;

  constructor() {
    this.channel.onclose = this.close;
    this.connection.onconnectionstatechange = () => { if (this.connection.connectionState === "failed") this.close(); };
  }

  readonly close = (): void => {
    if (this.isClosed) return;
    this.isClosed = true;
    this.channel.close();
    this.connection.close();
    this.onClose();
  };

  /** Creates an offer, or the answer to `offer`. Closes the peer if that fails. */
  async describe(send: (description: RTCSessionDescription | null) => void, offer?: RTCSessionDescriptionInit): Promise<void> {
    const { connection } = this;
    try {
      if (offer) await connection.setRemoteDescription(offer);
      await connection.setLocalDescription(await (offer ? connection.createAnswer() : connection.createOffer()));
      await new Promise<void>((resolve) => {
        connection.onicecandidate = ({ candidate }) => { if (!candidate) resolve(); };
        after(GATHERING_MS, resolve);
      });
      if (!this.isClosed) send(connection.localDescription);
    } catch {
      this.close();
    }
  }
}
