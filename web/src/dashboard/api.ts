// The controller's operator API (/api/v1/openapi.json), as far as the dashboard uses it.

import { followEvents, request } from "../shared/http";

/** `tenant` is null for a token that reaches all. */
export interface Identity { role: string; tenant: string | null }

export interface Override {
  kind: "cordon" | "drain" | "cost_added" | "cost_factor" | "price" | "pin";
  reason: string; owner: string; since_ms: number; until_ms: number | null;
  deadline_ms?: number; added_us?: number; factor?: number; price?: number; nodes?: string[];
}
/** What an override applies to, in words. */
export type ListedOverride = Override & { target: string };

export interface NodeInfo {
  id: string; role: "relay" | "edge"; region: string; country: string; city: string; lat: number; lon: number;
  version: string; attached: string[]; quic: string[]; http: string; rtmp: string;
  override: Override | null;
}
export interface Node extends NodeInfo {
  state: "up" | "down" | "cordoned" | "draining" | "drained" | "revoked";
  /** Since when it is gone, Unix ms; null: it is here, or nobody saw it. */
  down_ms: number | null;
  status: {
    subscriptions: number; tracks: number; relays: number; edges: number;
    cpu_percent: number | null; load: { bps: number } | null;
    views: { transport: string; views: number; fast_starts: number; stalled: number }[];
  } | null;
  edges: number; rooms: number; members: number; viewers: number; publishers: number;
  groups: { group: string; role: string }[]; leads: number;
  table_sent: string | null; table_refused: [string, string] | null;
}

/** One direction of a link, measured by its receiving end. */
export interface Link {
  from: string; to: string; net: string; up: boolean; neighbours: boolean; since_ms: number;
  rtt_ms: number | null; usual_rtt_ms: number | null; jitter_ms: number | null; loss: number | null;
  rate_mbps: number; capacity_mbps: number; full: boolean; overrides: Override[];
  /** `state` and `transport` are null while it is down. */
  state: string | null; estimated_mbps: number | null; transport: string | null; overloaded: boolean;
}

export interface Room {
  room: string; tenant: string; created_ms: number; closed: boolean;
  streams: { stream: string; origin: string; claimed_ms: number }[];
  edges: { edge: string; viewers: number; members: number }[];
}
/** The net on which each node of a path sends, unless it is `internet`. */
export type HopNets = Record<string, string>;
export interface Trace {
  streams: {
    stream: string; origin: string;
    edges: { edge: string; table: string[]; table_nets: HopNets; verdict: string; actual: { nodes: string[]; tracks: string[] }[] }[];
  }[];
}
export interface Problem {
  id: string; severity: string; cause: string; object: string; message: string; since_ms: number; ended_ms: number | null;
  classes: number; people: number; rooms: string[]; is_last_known: boolean; nodes: string[]; links: { from: string; to: string; net: string }[];
  response: string | null; next_step: string | null; command: string | null;
}

export interface NetSpending {
  net: string; price: number | null; committed_mbps: number | null; budget: number | null;
  priced_bytes: number; spent: number; projected: number; state: string;
}
export interface Spending { nets: NetSpending[]; spent: number; premium_net: string | null; premium_only: number | null }

/** An event; its fields depend on its kind `t`. */
export type Event = { t: string; at_ms: number } & Record<string, unknown>;
export interface AuditRecord { seq?: number; at_ms: number; actor: string; what: { t: string } & Record<string, unknown> }

export interface PathChange { from: string; to: string; before: string[]; after: string[]; before_nets: HopNets; after_nets: HopNets }
export interface StreamChange { room: string; tenant: string; stream: string; edge: string; before: string[]; after: string[] }
/** The answer to a dry run. Which fields there are depends on what is asked. */
export interface Preview {
  paths?: PathChange[]; stay?: PathChange[]; streams?: StreamChange[] | string[]; more_streams?: number;
  edges?: string[]; groups?: unknown[]; warnings?: string[];
  takers?: string[]; members?: number; viewers?: number; publishers?: number; refused?: string | null;
  impact?: { warning: string };
}

export interface MissingRecords { node: string; reason: string }
export type Cause = "none" | "publisher" | "link" | "failover" | "overload" | "stopped" | "viewer" | "unknown" | "no_records";
export interface LaneSpan { from_ms: number; to_ms: number; level: "ok" | "degraded" | "failed"; text: string }
export interface Lane { kind: string; name: string; spans: LaneSpan[] }
export interface Diagnosis {
  from_ms: number; to_ms: number; member: string | null; cause: Cause; culprit: string | null; summary: string;
  evidence: { from_ms: number; node: string; text: string }[]; timeline: Lane[]; viewers: number; missing: MissingRecords[];
  members: { member: string; edges: string[]; protocols: string[]; watched_ms: number; interrupted_ms: number; cause: Cause; culprit: string | null }[];
}

export interface LinkPoint { at_ms: number; rtt_ms: number | null; loss: number; mbps: number; down_ms: number }
export interface LinkMark { at_ms: number; kind: "down" | "up" | "reroute" | "change"; text: string }
export interface LinkHistory { from_ms: number; to_ms: number; step_ms: number; points: LinkPoint[]; marks: LinkMark[]; missing: MissingRecords[] }

export interface Quotas { rooms: number | null; publishers: number | null; viewers: number | null; mbps: number | null }
export interface Tenant { tenant: string; quotas: Quotas; policy: { ways?: { residency?: string[] } } | null; usage?: Record<keyof Quotas, number> }
export interface Class {
  id: string; tenant: string; room: string; started_ms: number; ended_ms: number | null; end_reason: string | null;
  participants: number | null; participant_minutes: number | null; attendance: string; title?: string;
  quality?: { impaired_participants: number; cause: Cause; culprit: string | null; is_complete: boolean };
}
export interface Attendee { identity: string; name: string; first_joined_ms: number; last_left_ms: number | null; joins: number; duration_s: number }
export interface Recording {
  id: string; tenant: string; room: string; state: string; started_ms: number; ended_ms: number | null; expires_ms: number | null;
  bytes: number; gaps: number; problems: string[];
}
interface Traffic { user_bytes: number | null; backbone_bytes: number; fec_bytes: number; cost: number }
export interface ClassDetails { class: Class; recordings: Recording[]; usage: Traffic & { is_complete: boolean } | null; missing_usage?: MissingRecords[] }
export interface UsageReport {
  from_ms: number; to_ms: number; incomplete: MissingRecords[];
  rows: (Traffic & { tenant: string; room: string | null; participant_minutes: number | null; recording_bytes: number | null })[];
}

/** Empty values are not sent. */
type Query = Record<string, string | number | undefined>;

const escape = encodeURIComponent;

export class Api {
  constructor(readonly token: string) {}

  /** Whether it is an API token, whose name the audit log records. */
  get isNamed(): boolean { return this.token.startsWith("lsa_"); }

  private get<T>(path: string, query: Query = {}): Promise<T> {
    const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== "");
    const search = given.map(([name, value]) => `${name}=${escape(value!)}`).join("&");
    return request<T>(`api/v1${path}${search && `?${search}`}`, this.token);
  }

  identity = () => this.get<Identity>("/me");
  nodes = () => this.get<Node[]>("/nodes");
  links = () => this.get<Link[]>("/links");
  rooms = () => this.get<Room[]>("/rooms");
  trace = (tenant: string, room: string) => this.get<Trace>(`/rooms/${escape(room)}/trace?tenant=${escape(tenant)}`);
  why = (room: string, query: Record<string, string>) => this.get<Diagnosis>(`/rooms/${escape(room)}/why?${new URLSearchParams(query)}`);
  linkHistory = ({ from, to, net }: Link, windowMs: number) =>
    this.get<LinkHistory>(`/links/${escape(from)}/${escape(to)}/history?net=${escape(net)}&window_ms=${windowMs}`);
  problems = () => this.get<Problem[]>("/problems");
  pastProblems = (query: Query) => this.get<Problem[]>("/problems/history", query);
  overrides = () => this.get<ListedOverride[]>("/overrides");
  spending = () => this.get<Spending>("/tariffs");
  audit = (query: Query) => this.get<AuditRecord[]>("/audit", query);
  tenants = (query: Query) => this.get<Tenant[]>("/tenants", query);
  tenant = (name: string) => this.get<Tenant>(`/tenants/${escape(name)}`);
  classes = (query: Query) => this.get<{ classes: Class[]; next: string | null; missing?: MissingRecords[] }>("/classes", query);
  class = (id: string) => this.get<ClassDetails>(`/classes/${escape(id)}`);
  attendance = (id: string) => this.get<{ participants: Attendee[]; missing?: MissingRecords[] }>(`/classes/${escape(id)}/attendance`);
  recordings = (query: Query) => this.get<{ recordings: Recording[]; next: string | null }>("/recordings", query);
  usage = (query: Query) => this.get<UsageReport>("/usage", query);

  /** Asks for a change, or for its dry run. */
  post = <T>(path: string[], body: object) =>
    request<T>(`api/v1/${path.map(escape).join("/")}`, this.token, body);

  /** The latest events, and each that follows, until the connection ends. */
  events = (recent: number, onEvent: (event: Event) => void) =>
    followEvents<Event>(`api/v1/events?recent=${recent}`, this.token, onEvent);
}
