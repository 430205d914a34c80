// Texts in the chosen language.

import { Texts, type Language } from "../shared/texts";
import { chinese } from "./chinese";
import { english, type Key } from "./english";

export type { Key } from "./english";

const texts = new Texts<Key>({ en: english, zh: chinese });

/** A text with its {places} filled in. */
export const t = (key: Key, ...values: (string | number)[]) => texts.fill(key, Object.fromEntries(values.entries()));
export const hasText = (key: string): key is Key => Object.keys(english).includes(key);

/** Writes all fixed texts of the page: `data-text`, and attributes as `data-label` and `data-hint`. */
export function translate(to: Language): void {
  texts.language = to;
  for (const it of document.querySelectorAll<HTMLElement>("[data-text]")) it.textContent = t(it.dataset.text as Key);
  for (const it of document.querySelectorAll<HTMLElement>("[data-label]")) it.ariaLabel = t(it.dataset.label as Key);
  for (const it of document.querySelectorAll<HTMLElement>("button[data-label]")) it.title = t(it.dataset.label as Key);
  for (const it of document.querySelectorAll<HTMLInputElement>("[data-hint]")) it.placeholder = t(it.dataset.hint as Key);
}

/** Cities of the default regions, for readers of Chinese. Others keep the name that their edge has. */
const CITIES: Record<string, string> = {
  Beijing: "北京", Shanghai: "上海", Guangzhou: "广州", Shenzhen: "深圳", "Hong Kong": "香港", Singapore: "新加坡", Tokyo: "东京", Seoul: "首尔",
  Frankfurt: "法兰克福", London: "伦敦", Virginia: "弗吉尼亚", Ashburn: "阿什本", "San Jose": "圣何塞", Sydney: "悉尼", Mumbai: "孟买",
};
export const city = (name: string) => texts.language === "zh" ? CITIES[name] ?? name : name;
