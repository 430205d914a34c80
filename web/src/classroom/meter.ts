// How loud a microphone is.

import { type Cancel, every } from "../../client/src/timers";

/** Calls `onLevel` with 0..1 ten times a second until it is closed. */
export class Meter {
  private readonly context = new AudioContext();
  private source: MediaStreamAudioSourceNode | null = null;
  private readonly analyser = this.context.createAnalyser();
  private readonly stop: Cancel;

  constructor(onLevel: (level: number) => void) {
    // At 48 kHz this covers the time between two readings, so no syllable is missed.
    this.analyser.fftSize = 8_192;
    const samples = new Float32Array(this.analyser.fftSize);
    this.stop = every(100, () => {
      this.analyser.getFloatTimeDomainData(samples);
      const power = samples.reduce((sum, it) => sum + it * it, 0) / samples.length;
      // From -60 dB, which is silence, to -10 dB, which is loud speech.
      const decibels = 10 * Math.log10(power + 1e-9);
      onLevel(Math.min(1, Math.max(0, (decibels + 60) / 50)));
    });
  }

  listen(media: MediaStream | null): void {
    this.source?.disconnect();
    this.source = media?.getAudioTracks().length ? this.context.createMediaStreamSource(media) : null;
    this.source?.connect(this.analyser);
    // Some browsers begin suspended.
    void this.context.resume();
  }

  close(): void {
    this.stop();
    this.source?.disconnect();
    void this.context.close();
  }
}
