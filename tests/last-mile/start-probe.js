// Runs before the classroom's own script, and notes in `steps` when each step of its start is done, in ms from the navigation.

(() => {
  const steps = window.steps = {};
  const done = (step) => { steps[step] ??= Math.round(performance.now()); };

  window.RTCPeerConnection = class extends RTCPeerConnection {
    constructor(...args) {
      super(...args);
      this.addEventListener("signalingstatechange", () => done(this.signalingState === "stable" ? "answer" : "offer"));
      this.addEventListener("iceconnectionstatechange", () => { if (this.iceConnectionState === "connected") done("ice"); });
      this.addEventListener("connectionstatechange", () => { if (this.connectionState === "connected") done("dtls"); });
    }
  };
  window.EventSource = class extends EventSource {
    constructor(...args) {
      super(...args);
      done("edgeChosen");
    }
  };
  document.addEventListener("loadstart", ({ target }) => target.requestVideoFrameCallback(() => done("video")), true);

  // Only the element in front can be unmuted.
  const hasAudio = (video) => video.webkitAudioDecodedByteCount > 0 || video.srcObject?.getAudioTracks().some(({ muted }) => !muted);
  const plays = (video) => !video.paused && video.readyState >= video.HAVE_FUTURE_DATA;
  setInterval(() => { if ([...document.querySelectorAll("video.front")].filter(plays).some(hasAudio)) done("audio"); }, 20);

  /** The steps, the transport in use, and `[path, start, end]` of each finished request. */
  window.waterfall = () => {
    const [{ connectEnd, responseEnd }] = performance.getEntriesByType("navigation");
    const requests = performance.getEntriesByType("resource").map(({ name, startTime, responseEnd }) => [new URL(name).pathname, Math.round(startTime), Math.round(responseEnd)]);
    return { tls: Math.round(connectEnd), page: Math.round(responseEnd), ...steps, transport: document.getElementById("transport")?.textContent, requests };
  };
})();
