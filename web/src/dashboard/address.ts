// The pages of the dashboard, and their addresses. Everything that is shown follows from the address. Pure.

import type { Identity } from "./api";

/** The sections of the navigation, each with its pages. */
export const SECTIONS = {
  overview: ["overview"],
  classes: ["running", "classes", "recordings"],
  network: ["nodes", "links", "overrides"],
  history: ["problems", "events", "audit"],
  tenants: ["tenants", "usage", "costs"],
} as const;

export type Section = keyof typeof SECTIONS;
/** One class, and a room's diagnosis, are reached from the lists. */
export type PageName = (typeof SECTIONS)[Section][number] | "class" | "why";
export type Parameters = Partial<Record<string, string>>;
export interface Address { page: PageName; parameters: Parameters }

const OF_TENANT: PageName[] = ["running", "classes", "recordings", "class", "why", "tenants", "usage"];
const ALL: PageName[] = [...Object.values(SECTIONS).flat(), "class", "why"];

/** The pages that a token may open, its first page first. */
export const pagesOf = ({ tenant }: Identity): PageName[] => (tenant === null ? ALL : OF_TENANT);

export const sectionOf = (page: PageName): Section =>
  (Object.keys(SECTIONS) as Section[]).find((section) => (SECTIONS[section] as readonly string[]).includes(page)) ?? "classes";

/** Such as `#/classes?search=ann`. Empty parameters are left out. */
export function href(page: PageName, parameters: Parameters = {}): string {
  const query = new URLSearchParams(Object.entries(parameters).filter((entry): entry is [string, string] => Boolean(entry[1]))).toString();
  return `#/${page}${query && `?${query}`}`;
}

/** Any other fragment leads to the token's first page. */
export function parse(fragment: string, identity: Identity): Address {
  const [, name, query] = /^#\/(\w+)\??(.*)$/.exec(fragment) ?? [];
  const allowed = pagesOf(identity);
  const page = allowed.find((it) => it === name);
  return { page: page ?? allowed[0] ?? "running", parameters: page ? Object.fromEntries(new URLSearchParams(query)) : {} };
}
