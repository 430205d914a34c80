// The Download dialog of a replay: the whole class as one file, its captions, each stream and the chat.

import { streamOf } from "../../client/src/classroom";
import { listRecordings, type Recording, type RecordingsOptions, type Replay } from "../../client/src/index";
import { after, type Cancel } from "../../client/src/timers";
import { byId, h } from "../shared/dom";
import { updateKeyed } from "../shared/keyed";
import { share, userToken, withToken } from "./api";
import { isOfGroup } from "./breakout";
import { clock } from "./clock";
import type { LessonContext } from "./context";
import { dialogById } from "./dialog";
import { type FileLink, showFiles } from "./files-dialog";
import { isRoomAdmin } from "./role";
import { t } from "./text";

const POLL_MS = 2_000;

export class Downloads {
  private readonly dialog = dialogById("files");
  private readonly row = byId("export");
  private cancelPoll: Cancel | undefined;

  constructor(private readonly lesson: LessonContext, private readonly source: () => RecordingsOptions) {
    this.dialog.addEventListener("close", () => {
      this.cancelPoll?.();
      this.row.replaceChildren();
    });
    this.row.addEventListener("click", ({ target }) => { if ((target as Element).closest("button")) void this.export(); });
    this.dialog.addEventListener("click", (event) => {
      const link = (event.target as Element).closest<HTMLAnchorElement>("a[href*='/compatible.mp4']:not([data-state=ready])");
      if (!link) return;
      event.preventDefault();
      if (link.dataset.state !== "converting") void this.convert(link);
    });
  }

  show(replay: Replay): void {
    void showFiles(t("download"), this.links(replay));
    void this.poll();
  }

  private async links(replay: Replay): Promise<FileLink[]> {
    const [files, outline] = await Promise.all([replay.downloads(), replay.outline().catch(() => null)]);
    const members = [...replay.state.keys()].flatMap((key) => /^longspan\.name\/(.*)/.exec(key)?.[1] ?? []);
    const nameOf = (stream: string) => this.lesson.nameOf(members.find((member) => streamOf(member) === stream) ?? stream);
    const links = files.filter(({ stream }) => (stream === null ? this.lesson.share?.chat !== false : !isOfGroup(stream))).flatMap(({ stream, start, end, url, track, compatible }) => {
      const text = stream === null ? t("chatText") : track ? t("audioOf", nameOf(stream), track) : t("videoOf", nameOf(stream));
      const link = { text, detail: `${clock(start - replay.start)}–${clock(end - replay.start)}`, href: url, isDownload: true };
      if (!compatible) return link;
      const published = { ...link, text: t("asPublished", text) };
      return compatible.problem ? { ...published, detail: t("notConverted", compatible.problem) } : [{ ...link, href: compatible.url }, published];
    });
    const chat = files.find(({ stream }) => stream === null)?.url;
    const captions = outline?.languages.map((language) => ({ text: t("captionsFile", language), detail: "", href: new URL(`captions/${language}.vtt`, chat).href, isDownload: true }));
    return [...links, ...captions ?? []];
  }

  /** Each request has the edge convert more of the file. It is saved when it is ready. */
  private async convert(link: HTMLAnchorElement): Promise<void> {
    const status = link.nextElementSibling ?? link;
    link.dataset.detail ??= status.textContent ?? "";
    const { detail } = link.dataset;
    status.setAttribute("role", "status");
    let [state, text] = ["converting", t("converting", "0 %")];
    while (state === "converting" && this.dialog.open && link.isConnected) {
      [link.dataset.state, status.textContent] = [state, text];
      try {
        const response = await fetch(link.href, { cache: "no-store" });
        if (response.ok) void response.body?.cancel();
        const { error = "ready", message = "" } = response.ok ? {} : await response.json() as { error: string; message: string };
        state = error;
        text = response.ok ? detail : state === "converting" ? t("converting", /\d+ %/.exec(message)?.[0] ?? "") : t("notConverted", message);
      } catch (error) {
        [state, text] = ["failed", t("notConverted", (error as Error).message)];
      }
    }
    [link.dataset.state, status.textContent] = [state, text];
    if (state !== "ready" || !this.dialog.open) return;
    // A browser would block a new window this long after the click.
    link.removeAttribute("target");
    link.click();
  }

  private async poll(): Promise<void> {
    const id = this.lesson.replay?.id;
    const [recording] = id === undefined ? [] : await listRecordings({ ...this.source(), id }).catch(() => []);
    if (!this.dialog.open) return;
    if (recording) this.draw(recording);
    this.cancelPoll?.();
    if (!recording || ["waiting", "running"].includes(recording.export?.state ?? "")) this.cancelPoll = after(POLL_MS, () => void this.poll());
  }

  private async export(): Promise<void> {
    const { urls: [edge], room } = this.source();
    try {
      const response = await fetch(withToken(`${edge}/recordings/${encodeURIComponent(room)}/${this.lesson.replay?.id}/export`), { method: "POST" });
      if (!response.ok) throw new Error((await response.json() as { message: string }).message);
      await this.poll();
    } catch (error) {
      this.draw({ url: "", export: { state: "failed", percent: 0, bytes: 0, problem: (error as Error).message } });
    }
  }

  private draw({ url, export: status }: Pick<Recording, "url" | "export">): void {
    const { state = "none", percent = 0, bytes = 0, problem = null } = status ?? {};
    const mayExport = userToken === null ? share === null : isRoomAdmin(userToken);
    const isUnderWay = state === "waiting" || state === "running";
    updateKeyed(this.row, !status && !mayExport ? [] : [
      state === "ready" ? h("a", { href: new URL("lesson.mp4", url).href, download: true, target: "_blank" }, t("wholeClass")) : h("span", { class: "name" }, t("wholeClass")),
      h("span", { class: "dim", role: "status" }, state === "ready" ? `${(bytes / 1e6).toFixed(1)} MB` : state === "running" ? `${percent} %` : state === "waiting" ? t("exportWaits") : ""),
      mayExport && state !== "ready" && !isUnderWay && h("button", { type: "button", "data-action": "export" }, t("createFile")),
      problem !== null && h("p", { class: "problem", role: "alert" }, t(state === "ready" ? "exportLacks" : "notDone", problem)),
    ]);
  }
}
