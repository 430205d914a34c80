// Drives `RenditionChoice` for one viewer: runs its probes, and reports its switches.

import { timeoutSignal } from "../abort.js";
import { rtt } from "../rtt.js";
import { Alarm } from "../timers.js";
import { measureBandwidth } from "./bandwidth.js";
import { AUDIO_ONLY, layersOf, MAIN, type Rendition, RenditionChoice } from "./rendition-choice.js";

const REQUEST_MS = 10_000;
/** A new playlist needs three segments. */
const START_MS = 20_000;
/** The least time between two requests for the stream's layers. */
const LAYERS_MS = 5_000;

export interface AdaptationHost {
  stream: string;
  startsSmall: boolean;
  /** The URLs of a probe and of the room at the edge in use. */
  probeUrl(bytes: number): Promise<string>;
  roomUrl(): Promise<string>;
  /** The URL of a rendition in the transport that is being played. */
  renditionUrl(track: string): Promise<string>;
  /** Whether MP4 or HLS is being played. */
  isActive(): boolean;
  changed(): void;
}

export class Adaptation {
  private readonly choice = new RenditionChoice(rtt);
  private readonly alarm = new Alarm(() => void this.probe());
  private readonly stop = new AbortController();
  private reported = MAIN;
  private layersAt = -Infinity;

  constructor(private readonly host: AdaptationHost) {}

  get rendition(): Rendition { return this.reported; }

  /** The user's choice, which overrides the measurements. */
  set audioOnly(isChosen: boolean) {
    this.choice.choose(isChosen ? AUDIO_ONLY : MAIN);
    this.apply();
  }

  /** Requests the stream's layers. Call it before requesting media, behind which the response would wait on a slow link. */
  async updateLayers(): Promise<void> {
    if (performance.now() - this.layersAt < LAYERS_MS) return;
    const isFirst = this.layersAt === -Infinity;
    this.layersAt = performance.now();
    const layers = await this.layers().catch(() => null);
    if (layers) this.choice.setLayers(layers);
    if (isFirst && this.host.startsSmall) this.choice.startSmall(performance.now());
    this.applySwitch();
  }

  waited(ms: number, bytes: number): void {
    this.choice.waited(ms, bytes);
    // After the media in these bytes was counted.
    queueMicrotask(() => {
      this.choice.review(performance.now());
      this.applySwitch();
      if (this.choice.isStrained) void this.updateLayers();
    });
  }

  delivered(ms: number): void { this.choice.delivered(ms); }

  close(): void {
    this.stop.abort();
    this.alarm.set(Infinity);
  }

  private get hasSwitched(): boolean { return this.choice.current.track !== this.reported.track; }

  /** Without a switch the alarm stays as it is, because its probe may be running. */
  private applySwitch(): void { if (this.hasSwitched) this.apply(); }

  private apply(): void {
    if (this.stop.signal.aborted) return;
    this.alarm.set(this.choice.probeAt);
    if (!this.hasSwitched) return;
    this.reported = this.choice.current;
    this.host.changed();
  }

  private async probe(): Promise<void> {
    if (!this.host.isActive()) {
      this.choice.choose(MAIN);
      return this.apply();
    }
    const { probeAt } = this.choice;
    await this.updateLayers();
    let bitrate = this.choice.isStrained ? 0 : await measureBandwidth(this.choice.needed, (bytes) => this.download(bytes)).catch(() => 0);
    const { track, limit } = this.choice.better(bitrate) ?? MAIN;
    if (track && limit && !await this.start(track).catch(() => false)) bitrate = 0;
    // A switch in the meantime has outdated the result.
    if (this.choice.probeAt !== probeAt) return;
    this.choice.probed(performance.now(), bitrate);
    this.apply();
  }

  /** Waits until a transcoded rendition runs, so that its start does not interrupt the audio. */
  private async start(track: string): Promise<boolean> {
    const response = await fetch(await this.host.renditionUrl(track), { signal: timeoutSignal(START_MS) });
    await response.body?.cancel();
    return response.ok;
  }

  private async layers(): Promise<Rendition[]> {
    const response = await fetch(await this.host.roomUrl(), { signal: timeoutSignal(REQUEST_MS) });
    const { streams } = await response.json() as { streams: ({ stream: string } & Parameters<typeof layersOf>[0])[] };
    return layersOf(streams.find(({ stream }) => stream === this.host.stream));
  }

  private async download(bytes: number): Promise<number> {
    if (this.stop.signal.aborted) throw new Error("the viewer is closed");
    const url = await this.host.probeUrl(bytes);
    const began = performance.now();
    const response = await fetch(url, { signal: timeoutSignal(REQUEST_MS) });
    await response.arrayBuffer();
    if (!response.ok) throw new Error(`HTTP ${response.status}`);
    return performance.now() - began;
  }
}
