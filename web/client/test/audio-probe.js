// Runs before the classroom page: measures what its tiles play, and the RTT of its WebRTC connections.

{
  const connections = [];
  window.RTCPeerConnection = class extends RTCPeerConnection {
    constructor(...args) {
      super(...args);
      connections.push(this);
    }
  };
  /** The least RTT of the connections in use, in ms; Infinity without one. */
  window.webrtcRtt = async () => {
    const reports = await Promise.all(connections.filter(({ connectionState }) => connectionState === "connected").map((connection) => connection.getStats()));
    const pairs = reports.flatMap((report) => [...report.values()]).filter(({ type, nominated }) => type === "candidate-pair" && nominated);
    return 1_000 * Math.min(...pairs.map(({ currentRoundTripTime }) => currentRoundTripTime ?? Infinity));
  };

  let context;
  const analysers = new Map();
  /** Whether the tile of a stream has played more than silence in the last 0.7 s. The first call starts to listen. */
  window.hears = (stream) => {
    const element = document.querySelector(`.tile[data-stream=${stream}] video.front`);
    const source = element?.srcObject ? element.srcObject.getAudioTracks()[0] : element;
    if (!source || element.muted || element.paused) return false;
    context ??= new AudioContext();
    if (!analysers.has(source)) {
      const node = source === element ? context.createMediaElementSource(element) : context.createMediaStreamSource(new MediaStream([source]));
      analysers.set(source, node.connect(new AnalyserNode(context, { fftSize: 32_768 })));
    }
    const samples = new Float32Array(32_768);
    analysers.get(source).getFloatTimeDomainData(samples);
    return samples.some((sample) => Math.abs(sample) > 0.02);
  };
}
