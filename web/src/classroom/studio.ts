// What this page sends: the member's camera and microphone under the member's name, and a shared screen beside it.

import * as schema from "../../client/src/classroom";
import { publish, type LongspanError, type Publisher, type PublishEvent } from "../../client/src/index";
import { userToken } from "./api";
import type { LessonContext } from "./context";
import { DeviceDialog } from "./device-dialog";
import { icon, type Icon } from "./icons";
import { element } from "../shared/dom";
import { t, type Key } from "./text";

export interface StudioEvents {
  /** The edges, best first. */
  urls(): string[];
  /** What is sent has changed. */
  changed(): void;
  /** The user goes on stage, and has to hear the others. */
  live(): void;
}

export class Studio {
  private readonly dialog = new DeviceDialog();
  private readonly sending = document.getElementById("sending")!;
  private readonly buttons = Object.fromEntries(["teach", "mic", "camera", "share", "devices", "leave"].map((id) => (
    [id, document.getElementById(id) as HTMLButtonElement]))) as Record<"teach" | "mic" | "camera" | "share" | "devices" | "leave", HTMLButtonElement>;
  private publisher: Publisher | null = null;
  private screen: Publisher | null = null;
  /** What the publisher sends. Its tracks belong to this page, which ends them. */
  private media: MediaStream | null = null;
  private isMicOn = true;
  /** The call on stage that was answered, by its revision: each one is asked once. */
  private answered = 0;

  constructor(private readonly lesson: LessonContext, private readonly events: StudioEvents) {
    const { teach, mic, camera, share, devices, leave } = this.buttons;
    teach.addEventListener("click", () => void this.ask(lesson.isTeacher ? "teachTitle" : "invited"));
    mic.addEventListener("click", () => {
      this.isMicOn = !this.isMicOn;
      this.note(this.isMicOn ? "micOn" : "micOff");
      this.draw();
    });
    camera.addEventListener("click", () => void this.toggleCamera());
    share.addEventListener("click", () => void (this.screen ? this.stopScreen() : this.shareScreen()));
    devices.addEventListener("click", () => void this.changeDevices());
    leave.addEventListener("click", () => {
      if (lesson.isTeacher) void lesson.publish(schema.stage(lesson.me, null));
      this.leave("left");
    });
  }

  get isLive(): boolean { return this.publisher !== null; }

  /** What is sent, by stream. */
  get streams(): Map<string, MediaStream> {
    const streams = new Map<string, MediaStream>();
    const { me } = this.lesson;
    if (this.publisher && this.media) streams.set(schema.streamOf(me), this.media);
    if (this.screen?.media) streams.set(schema.screenOf(me), this.screen.media);
    return streams;
  }

  /** The edges there are now, best first. */
  use(urls: string[]): void {
    this.publisher?.use(urls);
    this.screen?.use(urls);
  }

  draw(): void {
    const { state, me, isTeacher } = this.lesson;
    const call = me === "" ? undefined : state.get(`stage/${me}`);
    const isCalled = call !== undefined;
    if (this.isLive && !isCalled && !isTeacher && me !== "") this.leave("left");
    if (isCalled && !this.isLive && !isTeacher && call.revision > this.answered) {
      this.answered = call.revision;
      void this.ask("invited");
    }
    const { teach, mic, camera, share, devices, leave } = this.buttons;
    teach.hidden = this.isLive || me === "" || !(isTeacher || isCalled);
    teach.replaceChildren(icon("camera"), element("span", isTeacher ? t("teach") : t("back")));
    for (const it of [mic, camera, leave, devices]) it.hidden = !this.isLive;
    share.hidden = !this.isLive || !navigator.mediaDevices?.getDisplayMedia;
    const isMuted = schema.isMuted(state, me);
    for (const track of this.media?.getAudioTracks() ?? []) track.enabled = this.isMicOn && !isMuted;
    const hasPicture = (this.media?.getVideoTracks().length ?? 0) > 0;
    show(mic, "mic", "mic", this.isMicOn && !isMuted);
    mic.disabled = isMuted;
    show(camera, "camera", "camera", hasPicture);
    show(share, "screen", "shareScreen", this.screen !== null);
    show(devices, "settings", "devices", true);
    show(leave, "leave", "leave", true);
  }

  /** Shows the devices, and goes on stage if the user wants to. */
  private async ask(title: Key): Promise<void> {
    const media = await this.dialog.open(t(title), null);
    if (media && !this.isLive) this.goLive(media);
    this.draw();
  }

  private async changeDevices(): Promise<void> {
    const media = await this.dialog.open(t("devices"), this.media);
    if (media && media !== this.media) await this.send(media);
    this.draw();
  }

  private goLive(media: MediaStream): void {
    const { lesson } = this;
    this.media = media;
    this.isMicOn = true;
    const publisher = this.publisher = this.publish(schema.streamOf(lesson.me), media, (event) => {
      if (publisher !== this.publisher) return;
      if (event.type === "status") this.report(event.phase, event.error);
      if (event.type === "ended") this.note("deviceEnded", t(event.kind === "audio" ? "mic" : "camera"));
    });
    // The teacher calls herself: so everybody sees her name, and her place on the stage.
    if (lesson.isTeacher) {
      void lesson.publish(schema.stage(lesson.me, { audio: true, video: media.getVideoTracks().length > 0, ...(lesson.name && { name: lesson.name }) }));
    }
    this.events.live();
    this.events.changed();
  }

  private publish(stream: string, media: MediaStream, onEvent: (event: PublishEvent) => void): Publisher {
    return publish({ urls: this.events.urls(), room: this.lesson.room, stream, media, onEvent, ...(userToken && { token: userToken }) });
  }

  private report(phase: Publisher["phase"], error: LongspanError | null): void {
    if (phase === "closed" && error) {
      this.leave(null);
      this.sending.textContent = describe(error);
    } else if (phase === "open") this.note("live");
    else if (error) this.sending.textContent = describe(error);
    else if (phase === "reconnecting") this.note("reconnecting");
  }

  private leave(why: Key | null): void {
    this.stopScreen();
    this.publisher?.close();
    stop(this.media);
    this.publisher = this.media = null;
    if (why) this.note(why);
    this.draw();
    this.events.changed();
  }

  /** A camera that is off is released, so that its light goes out. */
  private async toggleCamera(): Promise<void> {
    const { media } = this;
    if (!media) return;
    const [picture] = media.getVideoTracks();
    if (picture) {
      await this.send(new MediaStream(media.getAudioTracks()));
      this.note("cameraOff");
    } else {
      const camera = await this.dialog.camera().catch((error: LongspanError) => {
        this.sending.textContent = describe(error);
        return null;
      });
      if (!camera) return;
      if (media !== this.media) return stop(camera);
      await this.send(new MediaStream([...media.getAudioTracks(), ...camera.getVideoTracks()]));
      this.note("cameraOn");
    }
    this.draw();
  }

  /** Sends something else, and ends the tracks that are not sent any more. */
  private async send(media: MediaStream): Promise<void> {
    const before = this.media?.getTracks() ?? [];
    this.media = media;
    await this.publisher?.replace(media);
    for (const track of before) if (!media.getTracks().includes(track)) track.stop();
    this.events.changed();
  }

  private async shareScreen(): Promise<void> {
    // The user may change their mind: that is no error.
    const media = await navigator.mediaDevices.getDisplayMedia({ video: { frameRate: { max: 15 } }, audio: true }).catch(() => null);
    if (!media || !this.isLive) return stop(media);
    // Text stays sharp, and moves less smoothly.
    for (const track of media.getVideoTracks()) track.contentHint = "detail";
    const screen = this.screen = this.publish(schema.screenOf(this.lesson.me), media, (event) => {
      if (screen !== this.screen) return;
      if (event.type === "media") this.events.changed();
      if (event.type === "status" && event.phase === "closed" && event.error) {
        this.sending.textContent = describe(event.error);
        this.stopScreen();
      }
      // The browser has a button of its own that ends it.
      if (event.type === "ended" && event.kind === "video") this.stopScreen();
    });
    this.draw();
    this.events.changed();
  }

  private stopScreen(): void {
    const { screen } = this;
    if (!screen) return;
    this.screen = null;
    stop(screen.media);
    screen.close();
    this.draw();
    this.events.changed();
  }

  private note(key: Key, ...values: string[]): void { this.sending.textContent = t(key, ...values); }
}

function stop(media: MediaStream | null): void { for (const track of media?.getTracks() ?? []) track.stop(); }

function show(button: HTMLButtonElement, name: Icon, label: Key, isOn: boolean): void {
  button.classList.toggle("is-off", !isOn);
  button.ariaPressed = button.id === "leave" || button.id === "devices" ? null : String(isOn);
  button.title = button.ariaLabel = t(label);
  if (button.childElementCount === 0) button.append(icon(name));
}

/** A publishing error, with advice where there is any. */
function describe({ code, message }: LongspanError): string {
  if (/^(token_|forbidden|webhook_denied)/.test(code)) return t("error.denied");
  if (code === "blocked") return t("error.blocked");
  if (code === "unsupported_codec") return t("error.unsupported");
  if (code === "held") return t("error.conflict");
  return t("error.other", message);
}
