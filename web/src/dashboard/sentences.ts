// The controller's sentences in the reader's language and time zone. Pure.
//
// In a pattern `{a}` stands for a name or a figure, and `{A}` for a phrase that is translated in turn. What matches no
// pattern, such as the error of a database, stays English.

import { PATTERNS } from "./chinese-sentences";
import { clock, language } from "./text";

const PLACE = /\{([a-dA-D])\}/g;
const UTC = /\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?Z/g;
/** Longer texts quote something, and would take long to match. */
const MAX_LENGTH = 1_000;

const compiled = PATTERNS.map(([english, chinese]): [RegExp, string] => {
  const literal = english.replace(/[.*+?^$()[\]\\|]/g, "\\$&");
  const source = literal.replace(PLACE, (_, name: string) => `(?<${name}>${name < "a" ? ".+?" : "[^\\s,;]+(?: m?s)?"})`);
  return [new RegExp(`^${source}$`), chinese];
});

/** `depth` bounds the work for a text that is made to nest. */
export function inChinese(text: string, depth = 0): string {
  if (text.length > MAX_LENGTH || depth > 8) return text;
  for (const [pattern, chinese] of compiled) {
    const match = pattern.exec(text);
    const filled = (name: string): string => match?.groups?.[name] ?? "";
    if (match) return chinese.replace(PLACE, (_, name: string) => (name < "a" ? inChinese(filled(name), depth + 1) : filled(name)));
  }
  const [separator, chinese] = text.includes("; ") ? ["; ", "；"] : [", ", "，"];
  return text.includes(separator) ? text.split(separator).map((part) => inChinese(part, depth + 1)).join(chinese) : text;
}

export function said(text: string, now = Date.now()): string {
  return (language() === "zh" ? inChinese(text) : text).replace(UTC, (time) => clock(Date.parse(time), now));
}

/** A diagnosis names times of day in UTC. Gives each the date that is nearest to `near`. */
export function withDates(text: string, near: number): string {
  const DAY_MS = 86_400_000;
  const dated = (time: string): string => {
    const at = Date.parse(`1970-01-01T${time}Z`);
    return new Date(at + Math.round((near - at) / DAY_MS) * DAY_MS).toISOString();
  };
  return text.replace(/between (\d\d:\d\d:\d\d) and (\d\d:\d\d:\d\d) UTC/g, (_, from: string, to: string) => `between ${dated(from)} and ${dated(to)}`);
}
