// The lists that may be long or come from the database: what each requests for a page, and how it shows the response.

import { h, type Child } from "../shared/dom";
import { mayReplay } from "./access";
import { href, type Parameters } from "./address";
import type { Api, Class, Quotas, Recording, Tenant } from "./api";
import { missingRecords } from "./axis";
import { causeMark, windowOf } from "./diagnosis";
import type { Level } from "./health";
import { problemItem } from "./problems";
import { said } from "./sentences";
import { amount } from "./spending";
import { bytes, count, dateTime, elapsed, named, t, type Key } from "./text";
import { figures, mark, roomName, table, time } from "./view";
import { describe } from "./words";

export const PAGE_ROWS = 50;
const DAY_MS = 86_400_000;

export type HistoryName = "classes" | "class" | "recordings" | "tenants" | "usage" | "audit" | "problems";

/** Its texts are written when it is drawn, since the language may change. */
export interface Page {
  draw(): Child[];
  /** The parameter `after` of the next page. */
  next: string | null;
}

/** Its fields in the form are parameters of its address. Days are `2026-12-31`. */
interface List { fields: string[]; load(api: Api, parameters: Parameters): Promise<Page> }

export const HISTORY: Record<HistoryName, List> = {
  classes: {
    fields: ["search", "tenant", "room", "from", "to"],
    async load(api, { search, tenant, room, after, from, to }) {
      const { classes, next, missing = [] } = await api.classes({ search, tenant, room, ...period({ from, to }, "local"), after, limit: PAGE_ROWS });
      return { draw: () => [...missingRecords(missing), classTable(classes)], next };
    },
  },
  class: { fields: [], load: loadClass },
  recordings: {
    fields: ["tenant", "room"],
    async load(api, { tenant, room, after }) {
      const { recordings, next } = await api.recordings({ tenant, room, after, limit: PAGE_ROWS });
      return { draw: () => [recordingTable(recordings)], next };
    },
  },
  tenants: {
    fields: ["tenant"],
    async load(api, { tenant, after }) {
      const tenants = tenant ? [await api.tenant(tenant)] : await api.tenants({ after, limit: PAGE_ROWS });
      return { draw: () => [tenantTable(tenants)], next: tenants[PAGE_ROWS - 1]?.tenant ?? null };
    },
  },
  usage: {
    fields: ["tenant", "room", "from", "to", "by"],
    async load(api, filter) {
      const by = filter.room ? "room" : filter.by;
      const report = await api.usage({ tenant: filter.tenant, by, ...period(filter, "utc") });
      return cut(report.rows.filter(({ room }) => !filter.room || room === filter.room), filter.after, (rows) => [
        h("p", { class: "dim" }, t("usagePeriod", dateTime(report.from_ms), dateTime(report.to_ms))),
        ...report.incomplete.map(({ node, reason }) => h("p", {}, mark("warn", t("missingUsage", node, said(reason))))),
        table([by === "room" ? "room" : "tenant", "participantMinutes", "toUsers", "backbone", "recordings", "cost"], rows.map((row) => [
          row.room === null ? row.tenant : roomName(row.tenant, row.room), count(row.participant_minutes), bytes(row.user_bytes),
          bytes(row.backbone_bytes + row.fec_bytes), bytes(row.recording_bytes), amount(row.cost),
        ])),
      ]);
    },
  },
  audit: {
    fields: ["tenant", "actor", "from", "to"],
    async load(api, { tenant, actor, after, from, to }) {
      const records = await api.audit({ tenant, actor, ...period({ from, to }, "local"), after, limit: PAGE_ROWS });
      return {
        draw: () => [table(["when", "who", "what"], records.map(({ at_ms, actor, what }) => [time(at_ms, Date.now()), said(actor), describe(what)]))],
        next: records[PAGE_ROWS - 1]?.seq?.toString() ?? null,
      };
    },
  },
  problems: {
    fields: ["from", "to"],
    async load(api, { after, from, to }) {
      const problems = await api.pastProblems({ ...period({ from, to }, "local"), after, limit: PAGE_ROWS });
      const draw = (): Child[] => [problems.length === 0 ? h("p", { class: "dim" }, t("none")) : h("ul", {}, ...problems.map((it) => problemItem(it, Date.now())))];
      return { draw, next: problems[PAGE_ROWS - 1]?.id ?? null };
    },
  },
};

/** One class with its usage, recordings and attendance. */
async function loadClass(api: Api, { id = "", after }: Parameters): Promise<Page> {
  // A residency may keep the attendance from being stored.
  const [{ class: shown, recordings, usage, missing_usage = [] }, attendance] = await Promise.all([api.class(id), api.attendance(id).catch((error: Error) => error)]);
  return cut(attendance instanceof Error ? [] : attendance.participants, after, (participants) => [
    h("h2", {}, className(shown), " ", classMark(shown)),
    h("p", { class: "dim" }, shown.id),
    h("p", { class: "links" }, qualityMark(shown), diagnosisLink(shown, t("diagnose"))),
    figures([
      [t("started"), dateTime(shown.started_ms)], [t("duration"), elapsed(shown)], [t("endReason"), shown.end_reason && named(`end.${shown.end_reason}`, shown.end_reason)],
      [t("participants"), count(shown.participants)], [t("participantMinutes"), count(shown.participant_minutes)],
      [t("toUsers"), usage && bytes(usage.user_bytes)], [t("backbone"), usage && bytes(usage.backbone_bytes + usage.fec_bytes)],
      [t("cost"), usage && amount(usage.cost)],
    ]),
    !usage?.is_complete && h("p", { class: "dim" }, t(usage ? "partialUsage" : "noUsage")),
    ...missingRecords(missing_usage),
    recordings.length > 0 && h("h3", {}, t("recordings")),
    recordings.length > 0 && recordingTable(recordings),
    h("h3", {}, t("attendance")),
    ...missingRecords(attendance instanceof Error ? [] : attendance.missing ?? []),
    attendance instanceof Error ? h("p", { role: "alert" }, mark("warn", attendance.message))
      : table(["identity", "name", "firstJoined", "lastLeft", "joins", "duration"], participants.map((attendee) => [
        diagnosisLink(shown, attendee.identity, attendee.identity), attendee.name, time(attendee.first_joined_ms, Date.now()), attendee.last_left_ms === null ? "–" : time(attendee.last_left_ms, Date.now()),
        count(attendee.joins), elapsed({ started_ms: 0, ended_ms: attendee.duration_s * 1_000 }),
      ])),
  ]);
}

/** Pages of a response that has all rows. */
export function cut<T>(rows: T[], after: string | undefined, draw: (rows: T[]) => Child[]): Page {
  const start = Number(after) || 0;
  const end = start + PAGE_ROWS;
  return { draw: () => draw(rows.slice(start, end)), next: end < rows.length ? String(end) : null };
}

/** Both days are included. Usage is kept by days in UTC. */
export function period({ from, to }: Parameters, zone: "local" | "utc"): { from_ms?: number; to_ms?: number } {
  const start = (day: string) => Date.parse(`${day}T00:00${zone === "utc" ? "Z" : ""}`);
  const following = (day: string) => new Date(Date.parse(day) + DAY_MS).toISOString().slice(0, 10);
  return { ...(from && { from_ms: start(from) }), ...(to && { to_ms: start(following(to)) }) };
}

const className = ({ title, tenant, room }: Class): string => (title ? `${title} (${roomName(tenant, room)})` : roomName(tenant, room));

/** To the diagnosis of the whole class, or of its last three hours. */
function diagnosisLink({ tenant, room, started_ms, ended_ms }: Class, label: string, member?: string): HTMLElement {
  const window = windowOf((ended_ms ?? Date.now()) - started_ms);
  const at = ended_ms === null ? undefined : String(Math.round(Math.max((started_ms + ended_ms) / 2, ended_ms - window / 2)));
  return h("a", { href: href("why", { room: roomName(tenant, room), member, at, window: String(window) }) }, label);
}

function qualityMark({ quality }: Class): Child {
  if (!quality) return null;
  const { impaired_participants, cause, culprit, is_complete } = quality;
  if (impaired_participants > 0) return h("span", {}, causeMark(cause, culprit), " ", t("impaired", impaired_participants));
  return is_complete ? causeMark("none", null) : mark("warn", t("qualityUnknown"));
}

function classMark({ attendance }: Class): HTMLElement {
  const text = named(`class.${attendance}`, attendance);
  return attendance === "incomplete" ? mark("warn", text) : h("span", {}, text);
}

const classTable = (classes: Class[]) => table(["room", "started", "duration", "participants", "state", "quality"], classes.map((shown) => [
  h("a", { href: href("class", { id: shown.id }) }, className(shown)), h("time", {}, dateTime(shown.started_ms)), elapsed(shown),
  count(shown.participants), classMark(shown), qualityMark(shown),
]));

function recordingMark({ state, problems, gaps }: Recording): HTMLElement {
  const level: Level = state === "failed" ? "bad" : problems.length > 0 || gaps > 0 ? "warn" : "ok";
  const notes = [...problems.map((it) => said(it)), ...(gaps > 0 ? [t("gaps", gaps)] : [])];
  return h("span", {}, mark(level, named(`recording.${state}`, state)), notes.length > 0 && h("small", {}, ` ${notes.join("; ")}`));
}

const recordingTable = (recordings: Recording[]) => table(["room", "started", "duration", "state", "size", "expires", ""], recordings.map((recording) => [
  h("span", {}, roomName(recording.tenant, recording.room), h("br"), h("small", {}, recording.id)), h("time", {}, dateTime(recording.started_ms)), elapsed(recording),
  recordingMark(recording), bytes(recording.bytes || null), recording.expires_ms === null ? t("never") : h("time", {}, dateTime(recording.expires_ms)),
  recording.state === "ready" && mayReplay() && h("button", { type: "button", "data-replay": recording.id }, t("replay")),
]));

const QUOTAS: [keyof Quotas, Key][] = [["rooms", "rooms"], ["publishers", "publishers"], ["viewers", "viewers"], ["mbps", "mbps"]];

/** Only a single tenant has its present use. */
function quota({ quotas, usage }: Tenant, name: keyof Quotas): string {
  const limit = quotas[name] === null ? t("unlimited") : String(quotas[name]);
  return usage ? t("used", Number(usage[name].toFixed(1)), limit) : limit;
}

const tenantTable = (tenants: Tenant[]) => table(["tenant", ...QUOTAS.map(([, key]) => key), "residency", ""], tenants.map((tenant) => {
  const open = (list: HistoryName, label: string) => h("a", { href: href(list, { tenant: tenant.tenant }) }, label);
  return [
    open("tenants", tenant.tenant), ...QUOTAS.map(([name]) => quota(tenant, name)), tenant.policy?.ways?.residency?.join(", ") || "–",
    h("span", { class: "links" }, ...(["classes", "recordings", "usage"] as const).map((list) => open(list, t(list)))),
  ];
}));
