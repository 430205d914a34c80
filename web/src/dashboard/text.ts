// Texts in the chosen language, and numbers and times as people read them.

import { Texts, type Language } from "../shared/texts";
import { chinese } from "./chinese";
import { english, type Key } from "./english";

export type { Key } from "./english";
export { chooseLanguage } from "../shared/texts";

const texts = new Texts<Key>({ en: english, zh: chinese });

export const language = (): Language => texts.language;
export function setLanguage(to: Language): void { texts.language = to; }
export const t = (key: Key, ...values: (string | number)[]) => texts.fill(key, Object.fromEntries(values.entries()));
export const fill = (key: Key, values: Record<string, unknown>) => texts.fill(key, values);
export const hasText = (key: string): key is Key => Object.hasOwn(english, key);
/** For values of which a newer controller may know more. */
export const named = (key: string, fallback: string) => (hasText(key) ? t(key) : fallback);

/** Such as "88 ms". */
export const ms = (value: number | null) => value === null ? "–" : `${value < 10 ? value.toFixed(1) : Math.round(value)} ms`;
export const minutes = (count: number) => (count < 60 ? t("minutes", count) : t("hours", count / 60));
export const percent = (share: number | null) => share === null ? "–" : `${(share * 100).toFixed(share > 0 && share < 0.1 ? 1 : 0)} %`;
export const count = (value: number | null) => value === null ? "–" : Math.round(value).toLocaleString("en");
export const wholePercent = (value: number | null) => value === null ? "–" : `${value} %`;
export const bitrate = (mbps: number | null) => mbps === null ? "–" : `${mbps.toFixed(1)} Mbit/s`;

/** Such as "1.5 GB", in powers of 1,000. */
export function bytes(value: number | null): string {
  if (value === null) return "–";
  const power = Math.min(Math.floor(Math.log10(Math.max(value, 1)) / 3), 5);
  return `${(value / 1_000 ** power).toFixed(power > 0 ? 1 : 0)} ${["B", "kB", "MB", "GB", "TB", "PB"][power]}`;
}

/** Such as "1:05:00"; until now if it has not ended. */
export function elapsed({ started_ms, ended_ms }: { started_ms: number; ended_ms: number | null }): string {
  const seconds = Math.max(0, Math.round(((ended_ms ?? Date.now()) - started_ms) / 1_000));
  return `${Math.floor(seconds / 3_600)}:${new Date(seconds * 1_000).toISOString().slice(14, 19)}`;
}

/** "2026-12-31 08:00" in local time. */
export const dateTime = (at: number) => new Date(at - new Date(at).getTimezoneOffset() * 60_000).toISOString().slice(0, 16).replace("T", " ");

/** The time of day; with the date if it is another day. */
export function clock(at: number, now: number): string {
  const date = new Date(at);
  const time = date.toLocaleTimeString(texts.language === "zh" ? "zh-CN" : "en-GB", { hour12: false });
  if (date.toDateString() === new Date(now).toDateString()) return time;
  return `${date.toLocaleDateString(texts.language === "zh" ? "zh-CN" : "en-GB", { month: "short", day: "numeric" })} ${time.slice(0, 5)}`;
}
