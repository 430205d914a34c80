// Whether the room is being recorded, the teacher's button for it, and the list of the room's recordings.

import { listRecordings, type Recording, type RecordingsOptions } from "../../client/src/index";
import { after } from "../../client/src/timers";
import { byId, element, update } from "../shared/dom";
import { userToken } from "./api";
import { offer } from "./choice-dialog";
import { clock } from "./clock";
import type { LessonContext } from "./context";
import { dateOf, type FileLink, listOf, showFiles } from "./files-dialog";
import { icon } from "./icons";
import { canReplay, roleIn } from "./role";
import { t } from "./text";

/** After the class, a list that failed is requested again this often, after pauses of one to two times `RETRY_MS`. */
const MAX_RETRIES = 5;
const RETRY_MS = 1_000;

export const mayReplay = userToken === null || canReplay(userToken);

export class Recordings {
  private readonly button = byId<HTMLButtonElement>("record");
  private isRecording = false;
  /** The recordings that are offered once the class has ended; null: not requested yet. */
  private final: Recording[] | null = null;

  constructor(private readonly lesson: LessonContext, private readonly source: () => RecordingsOptions) {
    this.button.addEventListener("click", () => {
      if (!this.isRecording) return void this.record(true);
      offer(t("stopRecordingTitle"), t("stopRecordingHint"), [{ id: "stop-recording", text: t("stopRecordingNow"), isDangerous: true, run: () => this.record(false) }]);
    });
    byId("list").addEventListener("click", () => this.showList());
  }

  showList(): void {
    void showFiles(t("recordings"), listRecordings(this.source()).then((all) => all.map((it) => this.linkTo(it))));
  }

  /** `recording`: the ID of the one in progress; undefined while the room is not known. */
  draw(recording: string | null | undefined, isInterrupted: boolean): void {
    const { lesson, button } = this;
    if (recording && !this.isRecording) lesson.announce(t("recordedNews"));
    this.isRecording = Boolean(recording);
    const indicator = byId("recorded");
    if (isInterrupted && !indicator.classList.contains("interrupted")) lesson.announce(t("recordingInterrupted"));
    indicator.hidden = !recording;
    indicator.classList.toggle("interrupted", isInterrupted);
    update(indicator, [t(isInterrupted ? "recordingInterrupted" : "recorded")]);
    button.hidden = recording === undefined || !lesson.moderation.admin || roleIn(userToken ?? "") === "assistant";
    button.classList.toggle("stop", this.isRecording);
    button.ariaLabel = t(recording ? "stopRecordingNow" : "record");
    update(button, [t(recording ? "stopRecording" : "record")]);
    byId("list").hidden = !mayReplay || (recording === undefined && !lesson.replay);
    update(byId("list"), [icon("recordings"), " ", element("span", t("recordings"))]);

    const hasEnded = lesson.refusal === "room_ended" && mayReplay;
    if (hasEnded && this.final === null) void this.loadFinal(MAX_RETRIES);
    const links = hasEnded && !lesson.replay ? this.final?.map((it) => this.linkTo(it)) ?? [] : [];
    byId("after").hidden = links.length === 0;
    update(byId("after"), links.length === 0 ? [] : [element("h2", t("recordings")), listOf(links)]);
  }

  private async record(isOn: boolean): Promise<void> {
    this.button.disabled = true;
    await this.lesson.moderation.record(isOn);
    this.button.disabled = false;
  }

  private async loadFinal(retries: number): Promise<void> {
    this.final = [];
    try {
      this.final = await listRecordings(this.source());
      this.draw(undefined, false);
    } catch (error) {
      const isPassing = ["no_answer", "unavailable"].includes((error as { code: string }).code);
      if (isPassing && retries > 0) after(RETRY_MS * (1 + Math.random()), () => void this.loadFinal(retries - 1));
    }
  }

  private linkTo({ id, state, started_ms, ended_ms }: Recording): FileLink {
    const url = new URL(location.href);
    for (const name of ["group", "t"]) url.searchParams.delete(name);
    url.searchParams.set("replay", id);
    const length = ended_ms !== null ? clock(ended_ms - started_ms) : this.lesson.refusal === null ? t("inProgress") : "";
    return { text: dateOf(started_ms), detail: state === "failed" ? t("incomplete") : length, href: url.href };
  }
}
