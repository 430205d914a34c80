// Captions in the language that the user has chosen, and the field in which somebody with the grant types them.

import * as schema from "../../client/src/classroom";
import type { Ev } from "../../client/src/index";
import { byId, h, update } from "../shared/dom";
import { setControl } from "../shared/focus";
import { userToken } from "./api";
import type { LessonContext } from "./context";
import { expand } from "./layout";
import { canCaption } from "./role";
import { t } from "./text";

const STORAGE_KEY = "longspan-captions";
const OFF = "off";
/** As in HLS and recordings. */
const MAX_LANGUAGES = 16;
const MAX_TEXT = 500;
/** The newest captions are shown for this long. */
const SHOWN = 2;
const SHOWN_MS = 8_000;
const INTERIM_INTERVAL_MS = 200;

interface Line extends schema.Caption { at: number; isFinal: boolean }

export class Captions {
  private readonly select = byId<HTMLSelectElement>("caption-language");
  private readonly box = byId("captions");
  private readonly typed = byId<HTMLInputElement>("caption-text");
  private readonly typedLanguage = byId<HTMLInputElement>("typed-language");
  /** By language. Only the last may be interim. */
  private readonly lines = new Map<string, Line[]>();
  /** A language, or `OFF`; null: the browser's. */
  private chosen: string | null = null;
  /** When the first letter of the typed caption was typed. */
  private start = 0;
  private composed = "";
  private sending: ReturnType<typeof setTimeout> | undefined;

  constructor(private readonly lesson: LessonContext) {
    // Where storage is forbidden, using it is an error.
    try { this.chosen = localStorage.getItem(STORAGE_KEY); } catch { /* the default */ }
    this.select.addEventListener("change", () => {
      this.chosen = this.select.value;
      try { localStorage.setItem(STORAGE_KEY, this.chosen); } catch { /* until the page is closed */ }
      this.draw();
    });
    this.typedLanguage.value = navigator.language.split("-")[0] ?? "en";
    // What an input method is composing, such as pinyin, is not text yet.
    let isComposing = false;
    for (const type of ["compositionstart", "compositionend", "input"]) {
      this.typed.addEventListener(type, () => {
        this.start ||= Date.now();
        if (type !== "input") isComposing = type === "compositionstart";
        if (isComposing) return;
        this.composed = this.typed.value;
        this.sending ??= setTimeout(() => this.send(false), INTERIM_INTERVAL_MS);
      });
    }
    byId("caption-form").addEventListener("submit", (event) => {
      event.preventDefault();
      void this.send(true);
    });
  }

  receive({ key = "", class: kind, at, body }: Ev): void {
    const language = key.slice("caption/".length);
    if (!schema.isCaption(body) || (!this.lines.has(language) && this.lines.size >= MAX_LANGUAGES)) return;
    const line = { ...body, at: this.lesson.replay ? at : Date.now(), isFinal: kind === "state" };
    this.lines.set(language, [...this.lines.get(language)?.filter(({ isFinal }) => isFinal) ?? [], line].filter(({ text }) => text !== "").slice(-SHOWN));
    setTimeout(() => this.draw(), SHOWN_MS / (this.lesson.replay?.rate ?? 1) + 50);
    this.draw();
  }

  /** Another moment is shown. */
  reset(): void { this.lines.clear(); }

  draw(): void {
    const { state, now, replay, isTeacher } = this.lesson;
    const languages = [...new Set([...schema.captionLanguages(state), ...this.lines.keys()])].filter(schema.isLanguage).sort().slice(0, MAX_LANGUAGES);
    const isLike = (wanted: string) => (language: string) => language.split("-")[0] === wanted.split("-")[0];
    const preferred = [this.chosen ?? "", document.documentElement.lang, ...navigator.languages].flatMap((wanted) => languages.find((language) => language === wanted) ?? languages.filter(isLike(wanted)));
    const shown = this.chosen === OFF ? OFF : preferred[0] ?? languages[0] ?? OFF;
    setControl(this.select, { hidden: languages.length === 0 });
    update(this.select, [OFF, ...languages].map((value) => h("option", { value }, t("captionsIn", value === OFF ? t("captionsOff") : nameOf(value)))));
    if (this.select.value !== shown) this.select.value = shown;
    if (shown !== OFF) this.box.lang = shown;
    const lines = this.lines.get(shown)?.filter(({ at }) => now - at < SHOWN_MS) ?? [];
    this.box.hidden = lines.length === 0;
    update(this.box, lines.map(({ speaker, text, isFinal }) => (
      h("p", { dir: "auto", class: !isFinal && "interim" }, typeof speaker === "string" && speaker !== "" && h("b", {}, `${speaker}: `), text.slice(0, MAX_TEXT)))));
    byId("type-captions").hidden = replay !== null || !(userToken === null ? isTeacher : canCaption(userToken));
    if (byId("type-captions").hidden) expand("type-captions", false);
  }

  private async send(isFinal: boolean): Promise<void> {
    clearTimeout(this.sending);
    this.sending = undefined;
    const [text, language] = [(isFinal ? this.typed.value : this.composed).trim(), this.typedLanguage.value.trim()];
    const body = { text, start: this.start, end: Date.now() };
    if (!schema.isLanguage(language) || (isFinal && text === "")) return;
    if (!isFinal) {
      await this.lesson.publish(schema.interimCaption(language, body));
      return;
    }
    [this.typed.value, this.start] = ["", 0];
    // One that was refused returns to the field, unless another one was started.
    if (!await this.lesson.publish(schema.caption(language, body))) this.typed.value ||= text;
  }
}

/** In that language. */
function nameOf(language: string): string {
  try {
    return new Intl.DisplayNames([language], { type: "language" }).of(language) ?? language;
  } catch {
    return language;
  }
}
