// Edges inside a page: `fetch` to their addresses is answered here, and each session's other end is a connection of the
// same browser. What is published at one is watched at all.

const tracks = { audio: null, video: null };

/** Viewers get what is published now, also those who came before it. */
function deliver() {
  for (const { state, sessions } of edges) {
    for (const { connection, protocol } of sessions.values()) {
      if (protocol !== "whep" || state !== "up") continue;
      for (const { sender, receiver } of connection.getTransceivers()) void sender.replaceTrack(tracks[receiver.track.kind]);
    }
  }
}

export class Edge {
  /** up; gone: refuses connections; frozen: answers nothing, and no packet leaves it; denies: refuses with `denies`. */
  state = "up";
  denies = null;
  isListed = true;
  sessions = new Map();
  requests = [];
  #last = 0;

  constructor(url) { this.url = url; }

  freeze() {
    this.state = "frozen";
    for (const { connection } of this.sessions.values()) for (const sender of connection.getSenders()) void sender.replaceTrack(null);
  }

  /** As a process that is killed: nothing is said to anybody. */
  kill() {
    this.state = "gone";
    for (const { connection } of this.sessions.values()) connection.close();
    this.sessions.clear();
  }

  async answer(path, search, { method = "GET", headers = {}, body }) {
    this.requests.push({ method, path, search, headers, body });
    if (this.state === "gone") throw new TypeError("connection refused");
    if (this.state === "frozen") await new Promise(() => {});
    if (path === "/edges") return Response.json(edges.filter(({ isListed }) => isListed).map(({ url }) => ({ http: url })));
    const [, protocol, , name] = path.split("/");
    if (method === "DELETE") {
      this.sessions.get(path)?.connection.close();
      this.sessions.delete(path);
      return new Response(null);
    }
    if (method === "PATCH") return new Response(null, { status: 405 });
    if (this.denies) return Response.json({ error: this.denies.error, message: "no" }, { status: this.denies.status });
    const connection = new RTCPeerConnection();
    if (protocol === "whip") connection.ontrack = ({ track }) => {
      tracks[track.kind] = track;
      deliver();
    };
    await connection.setRemoteDescription({ type: "offer", sdp: body });
    if (protocol === "whep") {
      for (const transceiver of connection.getTransceivers()) transceiver.direction = "sendonly";
    }
    await connection.setLocalDescription();
    await new Promise((resolve) => {
      if (connection.iceGatheringState === "complete") resolve();
      connection.onicegatheringstatechange = () => { if (connection.iceGatheringState === "complete") resolve(); };
    });
    const location = `/${protocol}/room/${name}/${++this.#last}`;
    this.sessions.set(location, { connection, protocol });
    deliver();
    return new Response(connection.localDescription.sdp, { status: 201, headers: { location: this.url + location, etag: '"1"' } });
  }
}

export const edges = ["https://edge-1.test", "https://edge-2.test"].map((url) => new Edge(url));

const real = window.fetch;
window.fetch = (url, init = {}) => {
  const { origin, pathname, search } = new URL(url, location.href);
  const edge = edges.find((it) => it.url === origin);
  if (!edge) return real(url, init);
  return new Promise((resolve, reject) => {
    init.signal?.addEventListener("abort", () => reject(init.signal.reason));
    edge.answer(pathname, search, init).then(resolve, reject);
  });
};
