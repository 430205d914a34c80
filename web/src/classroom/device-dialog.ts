// Camera and microphone: which ones, how they look and sound. Nothing is sent before the user says so.

import { CAMERA, LongspanError, openMedia } from "../../client/src/index";
import { Meter } from "./meter";
import { hasText, t } from "./text";

const el = <T extends HTMLElement>(id: string) => document.getElementById(id) as T;
/** The choice of no camera. */
const NONE = "none";

export class DeviceDialog {
  private readonly dialog = el<HTMLDialogElement>("studio");
  private readonly preview = el<HTMLVideoElement>("preview");
  private readonly problem = el("studio-problem");
  private readonly cameras = el<HTMLSelectElement>("cameras");
  private readonly mics = el<HTMLSelectElement>("mics");
  private readonly go = el<HTMLButtonElement>("go");
  private readonly again = el<HTMLButtonElement>("try-again");
  private media: MediaStream | null = null;
  /** What the page sends meanwhile: its tracks are not ended here. */
  private sent: MediaStream | null = null;
  private meter: Meter | null = null;
  private answer: ((media: MediaStream | null) => void) | null = null;
  private asked = 0;

  constructor() {
    for (const select of [this.cameras, this.mics]) select.addEventListener("change", () => void this.acquire());
    this.go.addEventListener("click", () => this.close(this.media));
    this.again.addEventListener("click", () => void this.acquire());
    el("not-now").addEventListener("click", () => this.close(null));
    // The Escape key.
    this.dialog.addEventListener("cancel", (event) => {
      event.preventDefault();
      this.close(null);
    });
  }

  /** What the user chose; null: nothing. `sent` is what the page sends already. */
  async open(title: string, sent: MediaStream | null): Promise<MediaStream | null> {
    if (this.answer) return null;
    el("studio-title").textContent = title;
    this.go.textContent = t(sent ? "use" : "start");
    this.sent = sent;
    const answer = new Promise<MediaStream | null>((resolve) => { this.answer = resolve; });
    // Browsers older than the element's methods show it in the page.
    if (this.dialog.showModal) this.dialog.showModal();
    else this.dialog.setAttribute("open", "");
    this.meter = new Meter((level) => { el<HTMLMeterElement>("level").value = level; });
    if (sent) await this.show(sent);
    else await this.acquire();
    return answer;
  }

  /** The chosen camera alone. */
  camera(): Promise<MediaStream> { return openMedia({ video: { ...CAMERA, ...chosen(this.cameras) } }); }

  private async acquire(): Promise<void> {
    const asked = ++this.asked;
    this.go.disabled = true;
    this.again.hidden = true;
    this.problem.textContent = t("asking");
    // Phones open one camera at a time.
    this.release(null);
    const audio = { echoCancellation: true, noiseSuppression: true, autoGainControl: true, ...chosen(this.mics) };
    const video = this.cameras.value === NONE ? false : { ...CAMERA, ...chosen(this.cameras) };
    try {
      const media = await openMedia({ audio, video }).catch((error: LongspanError) => {
        // Without a camera one can still speak.
        if (error.code !== "media_missing" || !video) throw error;
        return openMedia({ audio });
      });
      if (asked !== this.asked || !this.answer) return stop(media);
      await this.show(media);
    } catch (error) {
      if (asked !== this.asked) return;
      const { code, message } = error as LongspanError;
      const key = `error.${code}`;
      this.problem.textContent = hasText(key) ? t(key) : t("error.other", message);
      this.again.hidden = false;
      this.again.focus();
    }
  }

  private async show(media: MediaStream): Promise<void> {
    this.media = media;
    this.preview.srcObject = media;
    this.meter?.listen(media);
    // The names of devices are known once the browser allowed their use.
    const devices = await navigator.mediaDevices.enumerateDevices();
    fill(this.cameras, devices, "videoinput", media.getVideoTracks()[0]);
    fill(this.mics, devices, "audioinput", media.getAudioTracks()[0]);
    this.problem.textContent = "";
    this.go.disabled = false;
    this.go.focus();
  }

  private close(media: MediaStream | null): void {
    this.asked += 1;
    this.meter?.close();
    this.meter = null;
    this.release(media);
    if (this.dialog.close) this.dialog.close();
    else this.dialog.removeAttribute("open");
    this.answer?.(media);
    this.answer = null;
  }

  /** Ends what was shown, but for what is used on. */
  private release(kept: MediaStream | null): void {
    if (this.media !== kept && this.media !== this.sent) stop(this.media);
    this.media = null;
    this.preview.srcObject = null;
  }
}

const chosen = ({ value }: HTMLSelectElement) => (value && value !== NONE ? { deviceId: { exact: value } } : {});

function fill(select: HTMLSelectElement, devices: MediaDeviceInfo[], kind: MediaDeviceKind, used: MediaStreamTrack | undefined): void {
  const options = devices.filter((device) => device.kind === kind && device.deviceId).map(({ label, deviceId }, i) => new Option(label || `${i + 1}`, deviceId));
  if (kind === "videoinput") options.push(new Option(t("noCamera"), NONE));
  select.replaceChildren(...options);
  select.value = used?.getSettings().deviceId ?? NONE;
}

function stop(media: MediaStream | null): void { for (const track of media?.getTracks() ?? []) track.stop(); }
