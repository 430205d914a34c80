// Runs before the classroom page: observes what it loads and plays, and lets a test make it a bad peer.

const probe = window.probe = { segments: 0, playedBytes: 0, httpBytes: 0, stalls: 0, wrongSegments: 0, iceServers: [], channels: [], victims: [] };
/** Replaces the end of a segment. */
const WRONG = new Uint8Array(64).fill(0xee);
const bytesOf = (data) => (ArrayBuffer.isView(data) ? new Uint8Array(data.buffer, data.byteOffset, data.byteLength) : new Uint8Array(data));
const wrap = (owner, name, wrapper) => {
  const original = owner[name];
  owner[name] = function (...args) { return wrapper.call(this, original.bind(this), ...args); };
};

wrap(window, "fetch", async (fetch, ...args) => {
  const response = await fetch(...args);
  if (response.url.includes(".m4s")) probe.httpBytes += Number(response.headers.get("content-length"));
  return response;
});

wrap(SourceBuffer.prototype, "appendBuffer", (append, data) => {
  probe.segments++;
  probe.playedBytes += data.byteLength;
  if (bytesOf(data).slice(-WRONG.length).every((byte) => byte === WRONG[0])) probe.wrongSegments++;
  append(data);
});

// Waiting with media in the buffer is the decoder's, on a busy machine.
addEventListener("waiting", ({ target: { buffered, currentTime, played } }) => {
  if (played.length > 0 && buffered.length > 0 && buffered.end(buffered.length - 1) - currentTime < 0.5) probe.stalls++;
}, true);

/** `probe.lies`: it sends wrong bytes. Its second victim does not even get the command that ends a segment. */
wrap(RTCDataChannel.prototype, "send", function (send, data) {
  if (!probe.channels.includes(this)) probe.channels.push(this);
  const bytes = bytesOf(data).slice();
  const isCommand = new TextDecoder().decode(bytes.slice(0, 4)) === "cstr";
  if (probe.isCutOff) return;
  if (isCommand && this.withholdsEnd) return void (this.withholdsEnd = false);
  if (probe.lies && !isCommand) {
    bytes.set(WRONG, bytes.length - WRONG.length);
    this.withholdsEnd = !probe.victims.includes(this) && probe.victims.push(this) === 2;
  }
  send(bytes);
});

/** `probe.isIsolated`: no connection comes about, because neither side learns an address of the other. */
const reachable = (text) => (probe.isIsolated ? text.replace(/a=candidate:.*?(\r\n|\\r\\n)/g, "") : text);
wrap(WebSocket.prototype, "send", (send, data) => send(typeof data === "string" ? reachable(data) : data));
wrap(RTCPeerConnection.prototype, "setRemoteDescription", (set, { type, sdp }) => set({ type, sdp: reachable(sdp) }));

wrap(RTCPeerConnection.prototype, "setLocalDescription", function (set, description) {
  probe.iceServers.push(...this.getConfiguration().iceServers);
  return set(description);
});
