// What this page sends: the member's camera and microphone under the member's name, and a shared screen beside it. `Place` decides when.

import * as schema from "../../client/src/classroom";
import { type LongspanError, publish, type Publisher, type PublishEvent } from "../../client/src/index";
import { REOPEN_MS } from "../../client/src/media/devices";
import { after } from "../../client/src/timers";
import { byId, element } from "../shared/dom";
import { userToken } from "./api";
import { screenIn, streamIn } from "./breakout";
import { type Choice, offer } from "./choice-dialog";
import { type LessonContext, refusalText } from "./context";
import { type Device, DeviceDialog, MUSIC, type Opened, type Problems, stop, tracksOf } from "./device-dialog";
import { Meter } from "./meter";
import { DEVICES, type Effect, type Ending, Place, type Question } from "./place";
import { acrossReload } from "./reload";
import { allowAudio } from "./stage-actions";
import { drawControls } from "./studio-controls";
import { t } from "./text";
import { sessionOf } from "./webrtc";

/** The level of `Meter` that counts as speech (-42 dB), and the pause that ends it. Each change is a message to the room. */
const SPEECH_LEVEL = 0.36;
const SPEECH_PAUSE_MS = 2_000;

/** A larger screen is scaled down: phones decode no more, and edges convert at most 4096×2304 pixels. */
const SHARED_VIDEO = { width: { max: 2_560 }, height: { max: 1_600 }, frameRate: { max: 15 } };
/** Browsers would treat it as speech from a microphone. The class's own voices are left out of a whole system's audio. */
const SHARED_AUDIO = { ...MUSIC, restrictOwnAudio: true };

/** Failures whose cause is unknown. They usually pass, as after a device wakes. */
const NETWORK_ERRORS = ["connection_lost", "no_answer"];

export interface StudioEvents {
  /** The edges, best first. */
  urls(): string[];
  /** What is sent has changed. */
  changed(): void;
  /** The user goes on stage, and has to hear the others. */
  live(): void;
}

type Off = Partial<Record<Device, boolean>>;

export class Studio {
  private readonly dialog = new DeviceDialog((problems) => {
    // The teacher learns why an invited student does not appear.
    if (!this.isLive && !this.lesson.isTeacher) this.problems = problems;
    this.update();
  });
  private publisher: Publisher | null = null;
  private screen: Publisher | null = null;
  /** What the two publishers send. The tracks belong to this page, which ends them. */
  private media: MediaStream | null = null;
  private screenMedia: MediaStream | null = null;
  private meter: Meter | null = null;
  private problems: Problems = {};
  private isMicOn = true;
  private isSpeaking = false;
  private hasEncoder = true;
  /** Counts the questions, and the releases that withdraw them. */
  private asked = 0;
  private readonly place: Place = new Place(Math.floor(Math.random() * DEVICES), acrossReload("live", () => this.isLive || this.place.isInterrupted) ?? false);
  /** The devices that the user had turned off when she was interrupted. */
  private wereOff: Off = acrossReload("off", () => this.off) ?? {};
  /** The number of the breakout room, as of the last update. */
  private group = 0;

  constructor(private readonly lesson: LessonContext, private readonly events: StudioEvents) {
    const on = (id: string, run: () => unknown) => byId(id).addEventListener("click", run);
    on("teach", () => this.join());
    on("mic", () => this.toggleMic());
    on("camera", () => this.toggleCamera());
    on("share", () => (this.screen ? this.act(this.place.unshare()) : this.shareScreen()));
    on("devices", () => this.changeDevices());
    on("leave", () => this.act(this.place.leave()));
    navigator.mediaDevices?.addEventListener("devicechange", () => this.replaceDevice("microphone"));
  }

  get isLive(): boolean { return this.publisher !== null; }
  private get off(): Off { return this.isLive ? { microphone: !this.isMicOn, camera: tracksOf(this.media, "camera").length === 0 && !this.problems.camera } : this.wereOff; }
  stats(): Promise<RTCStatsReport | null> | null { return this.publisher?.stats() ?? null; }

  /** What is sent, by stream. */
  get streams(): Map<string, MediaStream> {
    const streams = new Map<string, MediaStream>();
    const { me } = this.lesson;
    if (this.media) streams.set(streamIn(me, this.group), this.media);
    if (this.screenMedia) streams.set(screenIn(me, this.group), this.screenMedia);
    return streams;
  }

  /** The edges there are now, best first. */
  use(urls: string[]): void {
    this.publisher?.use(urls);
    this.screen?.use(urls);
  }

  /** Makes what is sent agree with the room's state. It must not wait for anything: the page may be hidden. */
  update(): void {
    const { place, lesson: { shownLive: state, me, name, room, log, isTeacher, refusal, streams } } = this;
    const before = this.group;
    const group = this.group = this.lesson.group?.number ?? 0;
    this.perform(place.update({ room, group, log, me, name, isTeacher, isRefused: refusal !== null, state, streams }));
    // It was about another stage.
    if (group !== before) note("");
    const [{ isMuted }, mayShow] = [place, this.hasEncoder && place.mayShow];
    for (const track of tracksOf(this.media, "microphone")) track.enabled = this.isMicOn && !isMuted;
    for (const track of tracksOf(this.screenMedia, "microphone")) track.enabled = !isMuted;
    if (!mayShow) this.perform(place.unshare());
    if (!mayShow && tracksOf(this.media, "camera").length > 0) this.setDevice("camera", []);

    const stateOf = (device: Device): schema.DeviceState | undefined => (
      this.problems[device] ?? (!this.isLive ? undefined : tracksOf(this.media, device).some(({ enabled }) => enabled) ? "on" : "off"));
    const [camera, microphone] = [stateOf("camera"), stateOf("microphone")];
    const generation = this.isLive ? streams.get(streamIn(me, group)) : undefined;
    this.lesson.report({ camera, microphone, speaking: (this.isSpeaking && microphone === "on") || undefined, generation, ...place.turns });
    drawControls({
      join: this.isLive || this.screen || !place.maySpeak ? null : group > 0 ? "speak" : "teach",
      isLive: this.isLive, camera, microphone, isMuted: isMuted && !isTeacher, mayShow, isSharing: this.screen !== null,
    });
  }

  private perform(effects: Effect[]): void {
    for (const effect of effects) {
      switch (effect.do) {
        case "ask": void this.ask(effect.question, effect.takesFocus); break;
        case "release": this.release(effect.why); break;
        case "stopScreen": this.stopScreen(); break;
        case "write":
          // A teacher may have removed the key meanwhile.
          void this.lesson.publish(effect.message, { recover: () => effect.message.body === null }).then((isAccepted) => {
            if (isAccepted) this.place.confirm(effect.message);
            this.update();
          });
      }
    }
  }

  private act(effects: Effect[]): void {
    this.perform(effects);
    this.changed();
  }

  private join(): void {
    const { place } = this;
    if (!place.isElsewhere || place.is !== "off") return this.act(place.join());
    const choices: Choice[] = [{ id: "move-here", text: t("moveHere"), run: () => this.act(place.join()) }];
    if (place.mayAddCamera) choices.push({ id: "second-camera", text: t("secondCamera"), run: () => this.act(place.join(true)) });
    offer(t("elsewhere"), t("elsewhereHint"), choices);
  }

  /** Shows the devices, and goes on stage if the user wants to. */
  private async ask(question: Question, takesFocus: boolean): Promise<void> {
    if (this.dialog.isOpen) return this.dialog.focus();
    if (this.lesson.isTeacher) this.lesson.moderation.restoreSelf();
    if (!takesFocus) this.lesson.announce(t("invitedNews"));
    const { camera, microphone } = schema.statusOf(this.lesson.shownLive, this.lesson.me);
    const moves = question === "teachTitle" && this.place.isElsewhere;
    const off = question === "offAir" ? this.wereOff : moves ? { camera: camera === "off", microphone: microphone === "off" } : {};
    this.dialog.explain(question === "secondCamera" ? "secondHint" : off.microphone || this.place.isMuted ? "mutedHint" : "studioHint");
    if (off.camera || question === "secondCamera") this.dialog.wantsCamera = !off.camera;
    const asked = ++this.asked;
    const opened = await this.dialog.open(question, null, takesFocus);
    const { media = null } = opened ?? {};
    if (asked !== this.asked) return stop(media);
    if (!opened || !media) return this.act(this.place.decline());
    this.perform(this.place.accept(tracksOf(media, "camera").length > 0));
    if (this.place.is === "live") return this.goLive(opened, media, !off.microphone);
    // The other device has the microphone: two would echo.
    for (const track of media.getAudioTracks()) track.stop();
    if (this.place.is === "second") this.sendScreen(new MediaStream(media.getVideoTracks()), "camera");
  }

  private goLive(opened: Opened, media: MediaStream, isMicOn: boolean): void {
    this.isMicOn = isMicOn;
    const publisher = this.publish(streamIn(this.lesson.me, this.group), media, "camera", (event) => {
      if (publisher === this.publisher) this.receive(event);
    });
    this.publisher = publisher;
    let spokeAt = -Infinity;
    this.meter = new Meter((level) => {
      if (level >= SPEECH_LEVEL) spokeAt = performance.now();
      const wasSpeaking = this.isSpeaking;
      this.isSpeaking = performance.now() - spokeAt < SPEECH_PAUSE_MS;
      if (this.isSpeaking !== wasSpeaking) this.update();
    });
    note("");
    this.take(opened);
    this.events.live();
  }

  private async changeDevices(): Promise<void> {
    if (this.dialog.isOpen) return;
    this.dialog.explain(this.isMicOn && !this.place.isMuted ? "studioHint" : "mutedHint");
    const opened = await this.dialog.open("devices", { media: this.media, problems: this.problems });
    if (opened?.media && opened.media !== this.media) this.take(opened);
  }

  private publish(stream: string, media: MediaStream, content: "camera" | "screen", onEvent: (event: PublishEvent) => void): Publisher {
    const { room } = this.lesson;
    return publish({ urls: this.events.urls(), room, session: sessionOf(room), stream, media, content, onEvent, ...(userToken && { token: userToken }) });
  }

  private receive(event: PublishEvent): void {
    if (event.type === "ended") {
      const device = event.kind === "audio" ? "microphone" : "camera";
      this.setDevice(device, [], "missing");
      this.replaceDevice(device);
    }
    if (event.type === "degraded") this.withoutEncoder();
    if (event.type !== "status") return;
    const { phase, error } = event;
    if (phase === "closed" && error) {
      this.act(this.place.leave(true));
      note(describe(error));
    } else if (phase === "open") note(t("live"), true);
    else if (phase === "reconnecting" && (!error || NETWORK_ERRORS.includes(error.code))) note(t("reconnecting"));
    else if (error) note(describe(error));
  }

  /** Continues with another device in place of a missing one, if there is one. */
  private replaceDevice(device: Device): void {
    after(REOPEN_MS, async () => {
      const { publisher } = this;
      const isWanted = () => publisher !== null && publisher === this.publisher && this.problems[device] === "missing";
      if (!isWanted()) return;
      const { media } = await this.dialog.openDevices(device);
      const [track] = tracksOf(media, device);
      if (!track || !isWanted()) return stop(media);
      this.setDevice(device, [track]);
      note(t(`switched.${device}`, track.label), true);
    });
  }

  private withoutEncoder(): void {
    this.hasEncoder = false;
    this.setDevice("camera", [], "unsupported");
  }

  /** Stops sending, and releases every device, including those of an open dialog. */
  private release(why: Ending): void {
    const { publisher, media, meter } = this;
    this.wereOff = this.off;
    this.asked += 1;
    this.dialog.cancel();
    this.problems = {};
    if (publisher ?? this.screen) note(t(why), why !== "moved");
    this.publisher = this.media = this.meter = null;
    this.isSpeaking = false;
    this.stopScreen();
    stop(media);
    for (const it of [publisher, meter]) it?.close();
  }

  private async toggleMic(): Promise<void> {
    const isOpen = tracksOf(this.media, "microphone").length > 0;
    // Only staff have this button while they are muted.
    const { isMuted } = this.place;
    if (isMuted) allowAudio(this.lesson, this.lesson.me, true);
    this.isMicOn = isMuted || !isOpen || !this.isMicOn;
    if (!isOpen) await this.openDevice("microphone");
    this.changed();
  }

  /** A camera that is off is released, so that its light goes out. */
  private async toggleCamera(): Promise<void> {
    if (tracksOf(this.media, "camera").length > 0) this.setDevice("camera", []);
    else await this.openDevice("camera");
  }

  private async openDevice(device: Device): Promise<void> {
    const { publisher } = this;
    const { media, problems } = await this.dialog.openDevices(device);
    if (publisher && publisher === this.publisher) this.setDevice(device, tracksOf(media, device), problems[device]);
    else stop(media);
  }

  private setDevice(device: Device, tracks: MediaStreamTrack[], problem?: schema.DeviceState): void {
    const other = tracksOf(this.media, device === "camera" ? "microphone" : "camera");
    this.take({ media: new MediaStream([...other, ...tracks]), problems: { ...this.problems, [device]: problem } });
  }

  /** Sends other tracks, and ends those that are not sent any more. */
  private take({ media, problems }: Opened): void {
    for (const track of this.media?.getTracks() ?? []) if (!media?.getTracks().includes(track)) track.stop();
    this.media = media;
    this.problems = { ...problems, ...(!this.hasEncoder && { camera: "unsupported" }) };
    this.meter?.listen(media);
    // Before the tracks are sent, so that a muted microphone stays muted.
    this.changed();
    // It fails only for a connection that has closed meanwhile, and the next one gets the new tracks.
    if (media && media === this.media) this.publisher?.replace(media).catch(() => {});
  }

  private async shareScreen(): Promise<void> {
    const { publisher } = this;
    // The user may change their mind: that is no error.
    const media = await navigator.mediaDevices.getDisplayMedia({ video: SHARED_VIDEO, audio: SHARED_AUDIO }).catch(() => null);
    if (!media || !publisher || publisher !== this.publisher || this.screen) return stop(media);
    // Text stays sharp, and moves less smoothly.
    for (const track of media.getVideoTracks()) track.contentHint = "detail";
    for (const track of media.getAudioTracks()) track.contentHint = "music";
    this.place.share();
    this.sendScreen(media, "screen");
  }

  private sendScreen(media: MediaStream, content: "camera" | "screen"): void {
    const screen = this.publish(screenIn(this.lesson.me, this.group), media, content, (event) => {
      if (screen !== this.screen) return;
      const error = event.type === "degraded" || (event.type === "status" && event.phase === "closed") ? event.error : null;
      // The browser has a button of its own that ends it.
      if (error || (event.type === "ended" && event.kind === "video")) this.act(this.place.unshare());
      if (error?.code === "unsupported_codec" && this.isLive) this.withoutEncoder();
      else if (error) note(describe(error));
    });
    [this.screen, this.screenMedia] = [screen, media];
    this.changed();
  }

  private stopScreen(): void {
    const { screen, screenMedia } = this;
    this.screen = this.screenMedia = null;
    stop(screenMedia);
    screen?.close();
  }

  private changed(): void {
    this.update();
    this.events.changed();
  }
}

/** What needs no action `isPassing`, and is shown only for a moment. */
function note(text: string, isPassing = false): void {
  if (byId("sending").textContent !== text) byId("sending").replaceChildren(...text ? [element("span", text, isPassing ? "passing" : "")] : []);
}

/** A publishing error, with advice where there is any. */
function describe({ code, message }: LongspanError): string {
  if (/^(token_|forbidden|webhook_denied)/.test(code)) return t("error.denied");
  if (code === "blocked") return t("error.blocked");
  if (code === "unsupported_codec") return t("error.unsupported");
  if (code === "held") return t("error.conflict");
  return refusalText(code) ?? t("error.other", message);
}
