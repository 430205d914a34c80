// Texts in the languages of the pages.

export type Language = "en" | "zh";

const KEY = "longspan-language";

/** The first language of the browser's that there is. */
export const preferred = (languages: readonly string[]): Language =>
  (languages.map((it) => it.slice(0, 2).toLowerCase()).find((it) => it === "en" || it === "zh") ?? "en") as Language;

export class Texts<Key extends string> {
  language: Language = "en";

  constructor(private readonly texts: Record<Language, Record<Key, string>>) {}

  /** A text with its {places} filled in. What is filled in is never searched for places. */
  fill(key: Key, values: Record<string, unknown>): string {
    return this.texts[this.language][key].replace(/\{(\w+)\}/g, (_, name: string) => String(values[name] ?? "–"));
  }
}

/** Lets the user choose the language; the choice stays in this browser. `changed` writes the texts. */
export function chooseLanguage(select: HTMLSelectElement, changed: (to: Language) => void): void {
  const apply = () => {
    document.documentElement.lang = select.value === "zh" ? "zh-CN" : "en";
    changed(select.value as Language);
  };
  let stored: string | null = null;
  // Where storage is forbidden, reading it is an error.
  try { stored = localStorage.getItem(KEY); } catch { /* the browser's language */ }
  select.value = stored === "en" || stored === "zh" ? stored : preferred(navigator.languages);
  select.addEventListener("change", () => {
    try { localStorage.setItem(KEY, select.value); } catch { /* for this page only */ }
    apply();
  });
  apply();
}
