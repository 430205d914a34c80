// Lists of links: a room's recordings, and a recording's downloads.

import type { LongspanError } from "../../client/src/index";
import { byId, h } from "../shared/dom";
import { dialogById } from "./dialog";
import { failureText } from "./failure";
import { t } from "./text";

export interface FileLink { text: string; detail: string; href: string; isDownload?: boolean }

export const dateOf = (time: number) => new Date(time).toLocaleString(document.documentElement.lang, { dateStyle: "medium", timeStyle: "short" });

export const listOf = (links: FileLink[]) => h("ul", { class: "people" }, ...links.map(({ text, detail, href, isDownload }) => (
  h("li", {}, h("a", { href, ...(isDownload && { download: true, target: "_blank" }) }, text), h("span", { class: "dim" }, detail)))));

/** Why a recording cannot be listed or played. */
export function replayProblem({ code, message }: LongspanError): string {
  if (code === "unknown_recording") return t("replay.unknown");
  return /^(forbidden$|token_|link_)/.test(code) ? t("replay.denied") : t("replay.failed", failureText({ code, message }));
}

/** Opens the dialog at once, and fills it when the links have arrived. */
export async function showFiles(title: string, links: Promise<FileLink[]>): Promise<void> {
  const waiting = h("p", { class: "dim" }, t("loading"));
  byId("files-title").textContent = title;
  byId("files-list").replaceChildren(waiting);
  dialogById("files").showModal();
  waiting.replaceWith(await links.then(
    (it) => (it.length > 0 ? listOf(it) : h("p", {}, t("noRecordings"))),
    (error: LongspanError) => h("p", { class: "problem" }, replayProblem(error))));
}
