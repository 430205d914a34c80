// What this page sends: the member's camera and microphone under the member's name, and a shared screen beside it.

import * as schema from "../../client/src/classroom";
import { type LongspanError, publish, type Publisher, type PublishEvent } from "../../client/src/index";
import { REOPEN_MS } from "../../client/src/media/devices";
import { after } from "../../client/src/timers";
import { byId, element } from "../shared/dom";
import { userToken } from "./api";
import { screenIn, streamIn } from "./breakout";
import { type LessonContext, refusalText } from "./context";
import { type Device, DeviceDialog, MUSIC, type Opened, type Problems, stop, tracksOf } from "./device-dialog";
import { Meter } from "./meter";
import { acrossReload } from "./reload";
import { drawControls } from "./studio-controls";
import { type Key, t } from "./text";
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
  /** A reload has ended what this tab sent, and the user has not been asked to go on yet. */
  private wasLive: boolean = acrossReload("live", () => this.isLive || this.wasLive) ?? false;
  /** The devices that the user had turned off before that reload. */
  private readonly wereOff: Partial<Record<Device, boolean>> = acrossReload("off", () => (
    this.isLive ? { microphone: !this.isMicOn, camera: tracksOf(this.media, "camera").length === 0 && !this.problems.camera } : this.wereOff)) ?? {};
  /** As of the last update: the room, the number of the breakout room, the message log and the invitation to the stage. */
  private last = { room: "", group: 0, log: "", invitation: null as number | null };

  constructor(private readonly lesson: LessonContext, private readonly events: StudioEvents) {
    const on = (id: string, run: () => unknown) => byId(id).addEventListener("click", run);
    on("teach", () => this.ask(lesson.isTeacher || lesson.group ? "teachTitle" : "invited"));
    on("mic", () => this.toggleMic());
    on("camera", () => this.toggleCamera());
    on("share", () => (this.screen ? this.stopScreen() : this.shareScreen()));
    on("devices", () => this.changeDevices());
    on("leave", () => this.leave(t("left")));
    navigator.mediaDevices?.addEventListener("devicechange", () => this.replaceDevice("microphone"));
  }

  get isLive(): boolean { return this.publisher !== null; }
  stats(): Promise<RTCStatsReport | null> | null { return this.publisher?.stats() ?? null; }

  /** What is sent, by stream. */
  get streams(): Map<string, MediaStream> {
    const streams = new Map<string, MediaStream>();
    const { me } = this.lesson;
    if (this.media) streams.set(streamIn(me, this.last.group), this.media);
    if (this.screenMedia) streams.set(screenIn(me, this.last.group), this.screenMedia);
    return streams;
  }

  /** The edges there are now, best first. */
  use(urls: string[]): void {
    this.publisher?.use(urls);
    this.screen?.use(urls);
  }

  /** Makes what is sent agree with the room's state. It must not wait for anything: the page may be hidden. */
  update(): void {
    const { liveState: state, me, room, log, isTeacher } = this.lesson;
    const group = this.lesson.group?.number ?? 0;
    const invitation = group > 0 ? null : schema.invitationOf(state, me);
    const before = this.last;
    // Nobody could remove a student who has lost the room's messages for good.
    const maySpeak = me !== "" && this.lesson.refusal === null && (isTeacher || (log !== "" && (group > 0 || invitation !== null)));
    const isRemoved = before.invitation !== null && invitation === null && log === before.log;
    if (room !== before.room || group !== before.group) this.release(t("left"));
    else if (!maySpeak || (isRemoved && this.isLive)) this.release(t(isRemoved ? "removed" : "left"));
    this.last = { room, group, log, invitation };
    // A log that was lost has taken the teacher's key with it.
    if (this.isLive && log !== "" && log !== before.log && invitation === null) this.announce();
    // Returning from a breakout room is no new invitation.
    const isInvited = invitation !== null && invitation !== before.invitation && group === before.group;
    // Another tab has left her on the stage, as when its link expired.
    const isAwaited = before.log === "" && state.get(`stage/${me}`)?.from === me && !this.lesson.streams.has(schema.streamOf(me));
    const isResuming = (this.wasLive || (isAwaited && log !== "" && group === 0)) && maySpeak && !this.isLive;
    this.wasLive &&= !maySpeak && log === "";
    if (isResuming) void this.ask("offAir");
    else if (isInvited && maySpeak && !isTeacher && !this.isLive) {
      this.lesson.announce(t("invitedNews"));
      void this.ask("invited", false);
    }

    const isMuted = group === 0 && schema.isMuted(state, me);
    const mayShow = this.hasEncoder && (isTeacher || invitation === null || schema.stageOf(state).find((it) => it.member === me)?.stage.video !== false);
    for (const track of tracksOf(this.media, "microphone")) track.enabled = this.isMicOn && !isMuted;
    for (const track of tracksOf(this.screenMedia, "microphone")) track.enabled = !isMuted;
    if (!mayShow) this.stopScreen();
    if (!mayShow && tracksOf(this.media, "camera").length > 0) this.setDevice("camera", []);

    const stateOf = (device: Device): schema.DeviceState | undefined => (
      this.problems[device] ?? (!this.isLive ? undefined : tracksOf(this.media, device).some(({ enabled }) => enabled) ? "on" : "off"));
    const [camera, microphone] = [stateOf("camera"), stateOf("microphone")];
    const generation = this.isLive ? this.lesson.streams.get(streamIn(me, group)) : undefined;
    this.lesson.report({ camera, microphone, speaking: (this.isSpeaking && microphone === "on") || undefined, generation });
    drawControls({
      join: this.isLive || !maySpeak ? null : group > 0 ? "speak" : "teach",
      isLive: this.isLive, camera, microphone, isMuted, mayShow, isSharing: this.screen !== null,
    });
  }

  /** Shows the devices, and goes on stage if the user wants to. */
  private async ask(title: Key, takesFocus = true): Promise<void> {
    if (this.lesson.isTeacher) this.lesson.moderation.restoreSelf();
    const off = title === "offAir" ? this.wereOff : {};
    if (off.camera) this.dialog.wantsCamera = false;
    const opened = await this.dialog.open(title, null, takesFocus);
    // Otherwise the class would keep waiting for her.
    if (!opened?.media && title === "offAir" && this.lesson.isTeacher) void this.lesson.publish(schema.stage(this.lesson.me, null));
    if (!opened?.media) return;
    this.isMicOn = !off.microphone;
    const publisher = this.publish(streamIn(this.lesson.me, this.last.group), opened.media, "camera", (event) => {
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
    this.announce();
    this.events.live();
  }

  /** The teacher invites herself: so everybody sees her name, and her place on the stage. */
  private announce(): void {
    const { lesson } = this;
    if (!lesson.isTeacher || this.last.group > 0) return;
    void lesson.publish(schema.stage(lesson.me, { audio: true, video: tracksOf(this.media, "camera").length > 0, ...(lesson.name && { name: lesson.name }) }));
  }

  private async changeDevices(): Promise<void> {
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
    if (phase === "closed" && error) this.leave(describe(error));
    else if (phase === "open") note(t("live"), true);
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

  private leave(why: string): void {
    this.release(why);
    this.changed();
  }

  /** Stops sending, and releases every device, including those of an open dialog. */
  private release(why: string): void {
    const { lesson, publisher, last } = this;
    this.dialog.cancel();
    this.problems = {};
    if (!publisher) return;
    const { screen, media, screenMedia, meter } = this;
    this.publisher = this.screen = this.media = this.screenMedia = this.meter = null;
    this.isSpeaking = false;
    for (const it of [media, screenMedia]) stop(it);
    for (const it of [publisher, screen, meter]) it?.close();
    note(why, why === t("left") || why === t("removed"));
    if (lesson.isTeacher && lesson.room === last.room && last.group === 0) void lesson.publish(schema.stage(lesson.me, null));
  }

  private async toggleMic(): Promise<void> {
    const isOpen = tracksOf(this.media, "microphone").length > 0;
    this.isMicOn = !isOpen || !this.isMicOn;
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
    const screen = this.publish(screenIn(this.lesson.me, this.last.group), media, "screen", (event) => {
      if (screen !== this.screen) return;
      const error = event.type === "degraded" || (event.type === "status" && event.phase === "closed") ? event.error : null;
      if (error?.code === "unsupported_codec") this.withoutEncoder();
      else if (error) note(describe(error));
      // The browser has a button of its own that ends it.
      if (error || (event.type === "ended" && event.kind === "video")) this.stopScreen();
    });
    [this.screen, this.screenMedia] = [screen, media];
    this.changed();
  }

  private stopScreen(): void {
    const { screen, screenMedia } = this;
    if (!screen) return;
    this.screen = this.screenMedia = null;
    stop(screenMedia);
    screen.close();
    this.changed();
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
