// Camera and microphone: which ones, how they look and sound. Nothing is sent before the user says so.

import type { DeviceState } from "../../client/src/classroom";
import { CAMERA, type LongspanError, openAvailableMedia } from "../../client/src/index";
import { byId } from "../shared/dom";
import { deviceProblems } from "./context";
import { dialogById } from "./dialog";
import { Meter } from "./meter";
import { acrossReload } from "./reload";
import { type Key, t } from "./text";

export type Device = "camera" | "microphone";
/** Why a device that is wanted cannot be used. */
export type Problems = Partial<Record<Device, DeviceState>>;
export interface Opened { media: MediaStream | null; problems: Problems }

/** The choice of no camera. */
const NONE = "none";
const SPEECH = { echoCancellation: true, noiseSuppression: true, autoGainControl: true };
/** The filters for speech take a held note for noise. */
export const MUSIC = { channelCount: 2, echoCancellation: false, noiseSuppression: false, autoGainControl: false };
const STATES: Record<string, DeviceState> = { media_busy: "busy", media_missing: "missing", media_denied: "denied" };

export const tracksOf = (media: MediaStream | null, device: Device) => (device === "camera" ? media?.getVideoTracks() : media?.getAudioTracks()) ?? [];
export function stop(media: MediaStream | null): void { for (const track of media?.getTracks() ?? []) track.stop(); }

export class DeviceDialog {
  private readonly dialog = dialogById("studio");
  private readonly preview = byId<HTMLVideoElement>("preview");
  private readonly problem = byId("studio-problem");
  private readonly selects = { camera: byId<HTMLSelectElement>("cameras"), microphone: byId<HTMLSelectElement>("mics") };
  private readonly go = byId<HTMLButtonElement>("go");
  private readonly again = byId("try-again");
  /** The devices that the user chose, by ID; "": the default. */
  private readonly chosen = { camera: "", microphone: "" };
  private readonly music = byId<HTMLInputElement>("music");
  wantsCamera = true;
  private shown: Opened | null = null;
  /** What the page sends meanwhile: its tracks are not ended here. */
  private sent: MediaStream | null = null;
  private meter: Meter | null = null;
  private answer: ((opened: Opened | null) => void) | null = null;
  private asked = 0;
  private isModal = true;

  /** `onProblems` is called after each attempt to open the devices. */
  constructor(private readonly onProblems: (problems: Problems) => void) {
    for (const device of ["camera", "microphone"] as const) {
      this.selects[device].addEventListener("change", () => {
        const { value } = this.selects[device];
        if (device === "camera") this.wantsCamera = value !== NONE;
        if (value !== NONE) this.chosen[device] = value;
        void this.acquire();
      });
    }
    this.music.checked = acrossReload("music", () => this.music.checked) ?? false;
    this.music.addEventListener("change", () => void this.acquire());
    this.go.addEventListener("click", () => this.close(this.shown));
    this.again.addEventListener("click", () => void this.acquire());
    byId("not-now").addEventListener("click", () => this.cancel());
    // The Escape key.
    this.dialog.addEventListener("cancel", (event) => {
      event.preventDefault();
      this.cancel();
    });
    document.addEventListener("keydown", ({ key }) => { if (key === "Escape" && !this.isModal) this.cancel(); });
    navigator.mediaDevices?.addEventListener("devicechange", () => { if (this.shown) void this.listDevices(); });
  }

  get isOpen(): boolean { return this.answer !== null; }
  focus(): void { this.dialog.focus(); }

  /** Says what the others will get. A second camera has no microphone. */
  explain(hint: "studioHint" | "mutedHint" | "secondHint"): void {
    Object.assign(byId("studio-hint"), { textContent: t(hint) }).dataset.text = hint;
    for (const id of ["mics", "music", "level"]) byId(id).parentElement?.toggleAttribute("hidden", hint === "secondHint");
  }

  /** What the user chose; null: nothing. `sent` is what the page sends already. Only the user's own action `takesFocus`. */
  async open(title: Key, sent: Opened | null, takesFocus = true): Promise<Opened | null> {
    Object.assign(byId("studio-title"), { textContent: t(title) }).dataset.text = title;
    this.go.textContent = t(sent ? "use" : "start");
    this.sent = sent?.media ?? null;
    if (sent) this.wantsCamera = tracksOf(sent.media, "camera").length > 0 || sent.problems.camera !== undefined;
    this.isModal = takesFocus;
    const answer = new Promise<Opened | null>((resolve) => { this.answer = resolve; });
    // Browsers older than the element's methods show it in the page.
    if (takesFocus) this.dialog.showModal();
    else this.dialog.setAttribute("open", "");
    this.meter = new Meter((level) => { byId<HTMLMeterElement>("level").value = level; });
    void (sent && !sent.problems.microphone ? this.show(sent) : this.acquire());
    return answer;
  }

  /** Closes the dialog and releases the devices, also those that the browser grants later. */
  cancel(): void { if (this.answer) this.close(null); }

  /** Opens the chosen devices, or the default ones in place of those that were unplugged. */
  async openDevices(...devices: Device[]): Promise<Opened> {
    const isChosen = devices.some((device) => this.chosen[device]);
    const present = isChosen ? (await navigator.mediaDevices.enumerateDevices()).map(({ deviceId }) => deviceId) : [];
    const constraints = (device: Device, defaults: MediaTrackConstraints) => (
      devices.includes(device) && { ...defaults, ...(this.chosen[device] && present.includes(this.chosen[device]) && { deviceId: { exact: this.chosen[device] } }) });
    const isMusic = this.music.checked;
    const { media, errors } = await openAvailableMedia({ audio: constraints("microphone", isMusic ? MUSIC : SPEECH), video: constraints("camera", CAMERA) });
    if (isMusic) for (const track of tracksOf(media, "microphone")) track.contentHint = "music";
    const stateOf = ({ code }: LongspanError) => STATES[code] ?? "failed";
    return { media, problems: { ...(errors.audio && { microphone: stateOf(errors.audio) }), ...(errors.video && { camera: stateOf(errors.video) }) } };
  }

  private async acquire(): Promise<void> {
    const asked = ++this.asked;
    this.go.disabled = true;
    this.again.hidden = true;
    this.problem.textContent = t("asking");
    // Phones open one camera at a time.
    this.release(null);
    const opened = await (this.wantsCamera ? this.openDevices("microphone", "camera") : this.openDevices("microphone"));
    if (asked !== this.asked) return stop(opened.media);
    for (const track of opened.media?.getTracks() ?? []) track.addEventListener("ended", () => { if (opened === this.shown) void this.acquire(); });
    this.onProblems(opened.problems);
    await this.show(opened);
  }

  private async show(opened: Opened): Promise<void> {
    const { media, problems } = opened;
    this.shown = opened;
    this.preview.srcObject = media;
    this.meter?.listen(media);
    await this.listDevices();
    if (opened !== this.shown) return;
    const sentences = deviceProblems(problems);
    if (Object.values(problems).includes("denied")) sentences.push(t("allowDevices"));
    if (sentences.length > 0 && media) sentences.push(t(problems.microphone ? "joinWithCamera" : "joinWithMic"));
    this.problem.textContent = navigator.mediaDevices ? sentences.join(" ") : t("error.insecure_page");
    this.again.hidden = sentences.length === 0;
    this.go.disabled = !media;
    if (this.dialog.contains(document.activeElement) || this.isModal) (media ? this.go : this.again).focus();
  }

  /** The names of devices are known once the browser allowed their use. */
  private async listDevices(): Promise<void> {
    const devices = await navigator.mediaDevices?.enumerateDevices() ?? [];
    for (const [device, kind] of [["camera", "videoinput"], ["microphone", "audioinput"]] as const) {
      const options = devices.filter((it) => it.kind === kind && it.deviceId).map(({ label, deviceId }, i) => new Option(label || `${i + 1}`, deviceId));
      const [track] = tracksOf(this.shown?.media ?? null, device);
      const used = track ? track.getSettings().deviceId ?? "" : NONE;
      // Browsers list no devices if the permission was for one use only.
      if (track && !options.some(({ value }) => value === used)) options.push(new Option(track.label, used));
      if (device === "camera") options.push(new Option(t("noCamera"), NONE));
      this.selects[device].replaceChildren(...options);
      this.selects[device].value = used;
    }
  }

  private close(opened: Opened | null): void {
    this.asked += 1;
    this.meter?.close();
    this.meter = null;
    this.release(opened?.media ?? null);
    this.dialog.close();
    this.answer?.(opened);
    this.answer = null;
  }

  /** Ends what was shown, but for what is used on. */
  private release(kept: MediaStream | null): void {
    const media = this.shown?.media ?? null;
    if (media !== kept && media !== this.sent) stop(media);
    this.shown = null;
    this.preview.srcObject = null;
  }
}
