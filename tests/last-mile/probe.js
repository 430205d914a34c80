// Runs before a page's own script. It gives the teacher speech and a moving image as her devices, and records what the
// student's media elements play. Times are those of `Date.now()`, which all hosts share.

(() => {
  const RATE = 48_000;
  /** The number of the video frame is shown in this many black or white bars, above the image. */
  const BITS = 8;
  const [WIDTH, HEIGHT, BARS_HEIGHT, FPS] = [640, 360, 60, 15];
  const POLL_MS = 100;

  const connections = [];
  window.RTCPeerConnection = class extends RTCPeerConnection {
    constructor(...args) {
      super(...args);
      connections.push(this);
    }
  };

  /** Replaces the devices. Returns when the speech began, which then repeats. */
  window.speak = async (wavBase64) => {
    const context = new AudioContext({ sampleRate: RATE, latencyHint: "playback" });
    const buffer = await context.decodeAudioData(Uint8Array.from(atob(wavBase64), (char) => char.charCodeAt(0)).buffer);
    const source = new AudioBufferSourceNode(context, { buffer, loop: true });
    const microphone = source.connect(new MediaStreamAudioDestinationNode(context, { channelCount: 1 })).stream;
    const camera = movingImage();
    navigator.mediaDevices.getUserMedia = async ({ audio, video }) => new MediaStream(
      [...(audio ? microphone.getTracks() : []), ...(video ? camera.getTracks() : [])].map((track) => track.clone()));
    await context.resume();
    // The clock starts a moment after `resume`.
    while (context.currentTime === 0) await new Promise((resolve) => setTimeout(resolve, 5));
    source.start();
    return Date.now();
  };

  /** Coloured squares that change in every frame, so that the encoder uses the bitrate it is given. */
  function movingImage() {
    const canvas = Object.assign(document.createElement("canvas"), { width: WIDTH, height: HEIGHT });
    const context = canvas.getContext("2d");
    let frame = 0;
    setInterval(() => {
      frame += 1;
      for (let i = 0; i < 60; i++) {
        context.fillStyle = `hsl(${Math.random() * 360} 50% ${30 + Math.random() * 40}%)`;
        context.fillRect(Math.random() * WIDTH, Math.random() * HEIGHT, 20, 20);
      }
      for (let bit = 0; bit < BITS; bit++) {
        context.fillStyle = frame >> bit & 1 ? "#fff" : "#000";
        context.fillRect(bit * WIDTH / BITS, 0, WIDTH / BITS, BARS_HEIGHT);
      }
    }, 1_000 / FPS);
    return canvas.captureStream(FPS);
  }

  /**
   * Records from now on. `audio` has `khz` samples per ms from `began`; `frames` has the times at which another frame was
   * seen, and `heights` `[time, height]` for each change of their size; `counts` has `[time, samples, concealed samples]` for each interval of WebRTC audio.
   */
  window.record = async (khz) => {
    const recording = window.recording = { began: Infinity, audio: [], firstAudio: null, frames: [], heights: [], counts: [] };
    const context = new AudioContext({ sampleRate: RATE, latencyHint: "playback" });
    await context.audioWorklet.addModule(URL.createObjectURL(new Blob([`(${recorder})(${RATE / 1_000 / khz})`], { type: "text/javascript" })));
    const input = new AudioWorkletNode(context, "recorder", { channelCount: 1, channelCountMode: "explicit" });
    input.connect(context.destination);
    input.port.onmessage = ({ data }) => {
      recording.audio.push(...data);
      recording.began = Math.min(recording.began, Date.now() - recording.audio.length / khz);
      if (data.some((sample) => Math.abs(sample) > 0.02)) recording.firstAudio ??= Date.now();
    };
    const taps = new Map();
    const bars = new OffscreenCanvas(BITS, 1).getContext("2d", { willReadFrequently: true });
    let shown = 0;
    setInterval(() => {
      for (const gain of taps.values()) gain.gain.value = 0;
      for (const element of document.querySelectorAll("video, audio")) {
        const source = element.srcObject ? element.srcObject.getAudioTracks?.()[0] : element.currentSrc && element;
        if (!source || element.muted || element.paused) continue;
        if (!taps.has(source)) {
          const node = source === element ? context.createMediaElementSource(element) : context.createMediaStreamSource(new MediaStream([source]));
          taps.set(source, node.connect(context.createGain()));
          taps.get(source).connect(input);
        }
        taps.get(source).gain.value = 1;
        if (source !== element) void count(source, recording.counts);
      }
      const layer = (video) => Number(video.parentElement.style.zIndex);
      const [video] = [...document.querySelectorAll("video.front")].filter(({ videoWidth }) => videoWidth).sort((a, b) => layer(b) - layer(a));
      if (!video) return;
      bars.imageSmoothingEnabled = false;
      bars.drawImage(video, 0, 0, video.videoWidth, video.videoHeight * BARS_HEIGHT / HEIGHT, 0, 0, BITS, 1);
      const number = bars.getImageData(0, 0, BITS, 1).data.reduce((total, value, i) => total + (i % 4 === 1 && value > 128 ? 1 << (i >> 2) : 0), 0);
      if (number !== shown) recording.frames.push(Date.now());
      if (number !== shown && recording.heights.at(-1)?.[1] !== video.videoHeight) recording.heights.push([Date.now(), video.videoHeight]);
      shown = number;
    }, POLL_MS);
  };

  const totals = new WeakMap();
  async function count(track, counts) {
    const receiver = connections.filter(({ signalingState }) => signalingState !== "closed").flatMap((connection) => connection.getReceivers()).find((receiver) => receiver.track === track);
    const report = [...await receiver?.getStats() ?? []].map(([, report]) => report).find(({ type }) => type === "inbound-rtp");
    if (!report) return;
    const before = totals.get(track) ?? report;
    totals.set(track, report);
    counts.push([Date.now(), report.totalSamplesReceived - before.totalSamplesReceived, report.concealedSamples - before.concealedSamples]);
  }

  /** Runs in the audio thread, and posts the means of `factor` samples each. */
  function recorder(factor) {
    registerProcessor("recorder", class extends AudioWorkletProcessor {
      means = [];
      total = 0;
      count = 0;

      process([[samples]]) {
        for (let i = 0; i < 128; i++) {
          this.total += samples?.[i] ?? 0;
          if (++this.count < factor) continue;
          this.means.push(this.total / factor);
          this.total = this.count = 0;
        }
        if (this.means.length >= 128) this.port.postMessage(this.means.splice(0));
        return true;
      }
    });
  }
})();
