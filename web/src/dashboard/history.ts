// The lists that may be long or come from the database: what each requests for a page, and how it shows the response.

import { h, type Child } from "../shared/dom";
import type { Api, Class, Quotas, Recording, Tenant } from "./api";
import type { Level } from "./health";
import { amount } from "./spending";
import { bytes, count, dateTime, elapsed, named, t, type Key } from "./text";
import { figures, mark, roomName, table, time } from "./view";
import { describe } from "./words";

export const PAGE_ROWS = 50;
const DAY_MS = 86_400_000;

export type HistoryName = "classes" | "recordings" | "tenants" | "usage" | "audit";

/** The fields of the form; each may be empty. Days are `2026-12-31`. */
export interface Filter { tenant: string; room: string; actor: string; from: string; to: string; by: string }

/** Its texts are written when it is drawn, since the language may change. */
export interface Page {
  draw(): Child[];
  next: (() => Promise<Page>) | null;
}

interface List { fields: (keyof Filter)[]; load(api: Api, filter: Filter, after?: string): Promise<Page> }

export const HISTORY: Record<HistoryName, List> = {
  classes: {
    fields: ["tenant", "room", "from", "to"],
    async load(api, filter, after) {
      const { tenant, room } = filter;
      const { classes, next } = await api.classes({ tenant, room, ...period(filter, "local"), after, limit: PAGE_ROWS });
      return { draw: () => [classTable(classes)], next: next === null ? null : () => this.load(api, filter, next) };
    },
  },
  recordings: {
    fields: ["tenant", "room"],
    async load(api, filter, after) {
      const { recordings, next } = await api.recordings({ tenant: filter.tenant, room: filter.room, after, limit: PAGE_ROWS });
      return { draw: () => [recordingTable(recordings)], next: next === null ? null : () => this.load(api, filter, next) };
    },
  },
  tenants: {
    fields: ["tenant"],
    async load(api, filter, after) {
      const tenants = filter.tenant ? [await api.tenant(filter.tenant)] : await api.tenants({ after, limit: PAGE_ROWS });
      const last = tenants[PAGE_ROWS - 1];
      return { draw: () => [tenantTable(tenants)], next: last ? () => this.load(api, filter, last.tenant) : null };
    },
  },
  usage: {
    fields: ["tenant", "room", "from", "to", "by"],
    async load(api, filter) {
      const by = filter.room ? "room" : filter.by;
      const report = await api.usage({ tenant: filter.tenant, by, ...period(filter, "utc") });
      const utc = (at: number) => new Date(at).toISOString().slice(0, 16).replace("T", " ");
      return cut(report.rows.filter(({ room }) => !filter.room || room === filter.room), (rows) => [
        h("p", { class: "dim" }, t("usagePeriod", utc(report.from_ms), utc(report.to_ms))),
        ...report.incomplete.map(({ node, reason }) => h("p", {}, mark("warn", t("missingUsage", node, reason)))),
        table([by === "room" ? "room" : "tenant", "participantMinutes", "toUsers", "backbone", "recordings", "cost"], rows.map((row) => [
          row.room === null ? row.tenant : roomName(row.tenant, row.room), count(row.participant_minutes), bytes(row.user_bytes),
          bytes(row.backbone_bytes + row.fec_bytes), bytes(row.recording_bytes), amount(row.cost),
        ])),
      ]);
    },
  },
  audit: {
    fields: ["tenant", "actor", "from", "to"],
    async load(api, filter, after) {
      const records = await api.audit({ tenant: filter.tenant, actor: filter.actor, ...period(filter, "local"), after, limit: PAGE_ROWS });
      const last = records[PAGE_ROWS - 1]?.seq;
      return {
        draw: () => [table(["when", "who", "what"], records.map(({ at_ms, actor, what }) => [time(at_ms, Date.now()), actor, describe(what)]))],
        next: last ? () => this.load(api, filter, String(last)) : null,
      };
    },
  },
};

/** One class with its usage, recordings and attendance. */
export async function loadClass(api: Api, id: string): Promise<Page> {
  // A residency may keep the attendance from being stored.
  const [{ class: shown, recordings, usage }, attendance] = await Promise.all([api.class(id), api.attendance(id).catch((error: Error) => error)]);
  return cut(attendance instanceof Error ? [] : attendance.participants, (participants) => [
    h("h2", {}, roomName(shown.tenant, shown.room), " ", classMark(shown)),
    h("p", { class: "dim" }, shown.id),
    figures([
      [t("started"), dateTime(shown.started_ms)], [t("duration"), elapsed(shown)], [t("endReason"), shown.end_reason],
      [t("participants"), count(shown.participants)], [t("participantMinutes"), count(shown.participant_minutes)],
      [t("toUsers"), usage && bytes(usage.user_bytes)], [t("backbone"), usage && bytes(usage.backbone_bytes + usage.fec_bytes)],
      [t("cost"), usage && amount(usage.cost)],
    ]),
    !usage?.is_complete && h("p", { class: "dim" }, t(usage ? "partialUsage" : "noUsage")),
    recordings.length > 0 && h("h3", {}, t("recordings")),
    recordings.length > 0 && recordingTable(recordings),
    h("h3", {}, t("attendance")),
    attendance instanceof Error ? h("p", { role: "alert" }, mark("warn", attendance.message))
      : table(["identity", "name", "firstJoined", "lastLeft", "joins", "duration"], participants.map((attendee) => [
        attendee.identity, attendee.name, time(attendee.first_joined_ms, Date.now()), attendee.last_left_ms === null ? "–" : time(attendee.last_left_ms, Date.now()),
        count(attendee.joins), elapsed({ started_ms: 0, ended_ms: attendee.duration_s * 1_000 }),
      ])),
  ]);
}

/** Pages of a response that has all rows. */
export function cut<T>(rows: T[], draw: (rows: T[]) => Child[], start = 0): Page {
  const end = start + PAGE_ROWS;
  return { draw: () => draw(rows.slice(start, end)), next: end < rows.length ? async () => cut(rows, draw, end) : null };
}

/** Both days are included. Usage is kept by days in UTC. */
export function period({ from, to }: Pick<Filter, "from" | "to">, zone: "local" | "utc"): { from_ms?: number; to_ms?: number } {
  const start = (day: string) => Date.parse(`${day}T00:00${zone === "utc" ? "Z" : ""}`);
  const following = (day: string) => new Date(Date.parse(day) + DAY_MS).toISOString().slice(0, 10);
  return { ...(from && { from_ms: start(from) }), ...(to && { to_ms: start(following(to)) }) };
}

const link = (data: Record<string, string>, label: string) => h("button", { type: "button", class: "choose", ...data }, label);

function classMark({ attendance }: Class): HTMLElement {
  return mark(attendance === "incomplete" ? "warn" : "ok", named(`class.${attendance}`, attendance));
}

const classTable = (classes: Class[]) => table(["room", "started", "duration", "participants", "participantMinutes", "state"], classes.map((shown) => [
  link({ "data-class": shown.id }, roomName(shown.tenant, shown.room)), h("time", {}, dateTime(shown.started_ms)), elapsed(shown),
  count(shown.participants), count(shown.participant_minutes), classMark(shown),
]));

function recordingMark({ state, problems, gaps }: Recording): HTMLElement {
  const level: Level = state === "failed" ? "bad" : problems.length > 0 || gaps > 0 ? "warn" : "ok";
  const notes = [...problems, ...(gaps > 0 ? [t("gaps", gaps)] : [])];
  return h("span", {}, mark(level, named(`recording.${state}`, state)), notes.length > 0 && h("small", {}, ` ${notes.join("; ")}`));
}

const recordingTable = (recordings: Recording[]) => table(["room", "started", "duration", "state", "size", "expires"], recordings.map((recording) => [
  h("span", {}, roomName(recording.tenant, recording.room), h("br"), h("small", {}, recording.id)), h("time", {}, dateTime(recording.started_ms)), elapsed(recording),
  recordingMark(recording), bytes(recording.bytes || null), recording.expires_ms === null ? t("never") : h("time", {}, dateTime(recording.expires_ms)),
]));

const QUOTAS: [keyof Quotas, Key][] = [["rooms", "rooms"], ["publishers", "publishers"], ["viewers", "viewers"], ["mbps", "mbps"]];

/** Only a single tenant has its present use. */
function quota({ quotas, usage }: Tenant, name: keyof Quotas): string {
  const limit = quotas[name] === null ? t("unlimited") : String(quotas[name]);
  return usage ? t("used", Number(usage[name].toFixed(1)), limit) : limit;
}

const tenantTable = (tenants: Tenant[]) => table(["tenant", ...QUOTAS.map(([, key]) => key), "residency", ""], tenants.map((tenant) => {
  const open = (list: HistoryName, label: string) => link({ "data-list": list, "data-tenant": tenant.tenant }, label);
  return [
    open("tenants", tenant.tenant), ...QUOTAS.map(([name]) => quota(tenant, name)), tenant.policy?.ways?.residency?.join(", ") || "–",
    h("span", { class: "links" }, ...(["classes", "recordings", "usage"] as const).map((list) => open(list, t(list)))),
  ];
}));
