// How loud a microphone is.

/** Calls `onLevel` with 0..1 about 15 times a second until it is closed. */
export class Meter {
  private readonly context = new AudioContext();
  private source: MediaStreamAudioSourceNode | null = null;
  private readonly analyser = this.context.createAnalyser();
  private readonly timer: number;

  constructor(onLevel: (level: number) => void) {
    this.analyser.fftSize = 1_024;
    const samples = new Float32Array(this.analyser.fftSize);
    this.timer = window.setInterval(() => {
      this.analyser.getFloatTimeDomainData(samples);
      const power = samples.reduce((sum, it) => sum + it * it, 0) / samples.length;
      // From -60 dB, which is silence, to -10 dB, which is loud speech.
      const decibels = 10 * Math.log10(power + 1e-9);
      onLevel(Math.min(1, Math.max(0, (decibels + 60) / 50)));
    }, 66);
  }

  listen(media: MediaStream): void {
    this.source?.disconnect();
    this.source = media.getAudioTracks().length > 0 ? this.context.createMediaStreamSource(media) : null;
    this.source?.connect(this.analyser);
    // Some browsers begin suspended.
    void this.context.resume();
  }

  close(): void {
    clearInterval(this.timer);
    this.source?.disconnect();
    void this.context.close();
  }
}
