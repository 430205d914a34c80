// Texts in the chosen language, and numbers and times as people read them.

import { Texts, type Language } from "../shared/texts";
import { chinese } from "./chinese";
import { english, type Key } from "./english";

export type { Key } from "./english";
export { preferred, type Language } from "../shared/texts";

const texts = new Texts<Key>({ en: english, zh: chinese });

export function setLanguage(to: Language): void { texts.language = to; }
export const t = (key: Key, ...values: (string | number)[]) => texts.fill(key, Object.fromEntries(values.entries()));
export const fill = (key: Key, values: Record<string, unknown>) => texts.fill(key, values);
export const hasText = (key: string): key is Key => Object.hasOwn(english, key);

/** Such as "88 ms". */
export const ms = (value: number | null) => value === null ? "–" : `${value < 10 ? value.toFixed(1) : Math.round(value)} ms`;
export const minutes = (count: number) => (count < 60 ? t("minutes", count) : t("hours", count / 60));
export const percent = (share: number | null) => share === null ? "–" : `${(share * 100).toFixed(share > 0 && share < 0.1 ? 1 : 0)} %`;

/** The time of day; with the date if it is another day. */
export function clock(at: number, now: number): string {
  const date = new Date(at);
  const time = date.toLocaleTimeString(texts.language === "zh" ? "zh-CN" : "en-GB", { hour12: false });
  if (date.toDateString() === new Date(now).toDateString()) return time;
  return `${date.toLocaleDateString(texts.language === "zh" ? "zh-CN" : "en-GB", { month: "short", day: "numeric" })} ${time.slice(0, 5)}`;
}
