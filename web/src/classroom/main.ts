// The page: one room, from one edge. Served by an edge (/classroom/ROOM) it knows that edge
// and the others; served by the controller (/lesson, with the admin token) it also knows all rooms, the
// measured links, and why routes were switched.

import * as schema from "../../client/src/classroom";
import { EdgeSelector } from "../../client/src/edge-selector";
import { isEarly, isFinal, type Transport, type WatchEvent } from "../../client/src/index";
import { after, type Cancel } from "../../client/src/timers";
import { byId, update } from "../shared/dom";
import { setControl } from "../shared/focus";
import { chooseLanguage } from "../shared/texts";
import * as tokens from "../shared/token";
import { addressOf } from "./address";
import { alertHere } from "./alert";
import * as api from "./api";
import { canShare } from "../../client/src/media/p2p";
import { audienceTransport, LARGE_CLASS } from "./audience";
import { keepAwake } from "./awake";
import { streamIn } from "./breakout";
import { Connection } from "./connection";
import { fallbackReason } from "./context";
import { Edges } from "./edges";
import { OwnConnection } from "./indicator";
import { expand, setUpLayout } from "./layout";
import { Lesson } from "./lesson";
import { LocalEdge } from "./local-edge";
import { Recordings } from "./recordings";
import { Replays } from "./replays";
import { titleIn } from "./role";
import { mediaOf, recordedStreams } from "./roster";
import { Stage, type StageTile } from "./stage";
import { codecLimits, Leavers, presentersOf, programmesOf, type Tile, tilesOf, withSpeakers } from "./stage-plan";
import { Studio } from "./studio";
import { city, t, translate } from "./text";

const REFRESH_MS = 1_000;

const ui = {
  room: byId<HTMLSelectElement>("room"), stream: byId<HTMLSelectElement>("stream"), edge: byId<HTMLSelectElement>("edge"),
  status: byId("status"), from: byId("from"), transport: byId("transport"), board: byId("tab-board"),
};

const fragment = new URLSearchParams(location.hash.slice(1));
const via = new URLSearchParams(location.search).get("via");
const address = addressOf(location.href);
const onController = address === null;
const adminToken = onController ? tokens.token() : null;
byId("room-name").textContent = titleIn(api.userToken ?? "", address?.room ?? "Longspan");
byId("dashboard").hidden = !onController;
if (address && !api.share) Object.assign(byId("check"), { hidden: false, href: api.withToken(`${address.edge}/check/${encodeURIComponent(address.room)}`) });
setUpLayout();
expand("diagnostics", onController);

const edges = new Edges();
const local = new LocalEdge();
/** The ID of the local edge that was selected last. */
let localId: string | undefined;
const connection = new Connection(edges);
let leavers = new Leavers();
let room: api.RoomInfo | null = null;
let audience: Transport = "mp4";
/** Whether the room sent newcomers to its CDN when this page first saw it, and has done so since. */
let cdn = false;
/** What the edge in use said first. Viewers that followed its load would all switch at once, and back. */
let prefersWebrtc = false;

const stage = new Stage({
  first: (event) => receive(event),
  changed: () => queueMicrotask(() => {
    follow();
    show();
  }),
});
const lesson = new Lesson(() => {
  replays.update(liveRoom()?.recording ?? null, studio.isLive);
  // It acts on the live state. An invitation to the stage ends a replay.
  if (!lesson.replay) studio.update();
  show();
});
const studio = new Studio(lesson, {
  urls,
  changed: () => show(),
  live: () => { stage.muted = false; },
});
const own = new OwnConnection({ watched: () => stage.qualities, sent: () => studio.stats(), isActive: () => !isOver() && lesson.refusal === null });
const source = () => ({ urls: edges.size > 0 || !address ? urls() : [address.edge], room: address?.room ?? ui.room.value, ...(api.userToken && { token: api.userToken }), ...(api.share && { share: api.share }) });
const recordings = new Recordings(lesson, source);
const replays = new Replays(lesson, source, {
  jumped: () => { leavers = new Leavers(); },
  silenced: () => { stage.muted = true; },
  hasSeveral: () => recordings.showList(),
});

/** The room has ended, or this user was removed from it or has no valid link, or the page only replays it. */
const isOver = () => replays.isOnly || (lesson.room === ui.room.value && (isFinal(lesson.refusal ?? undefined) || lesson.refusal === lesson.rejection?.code));

/** Before the room's start only the lesson's client tries to enter. */
const isWaiting = () => lesson.room === ui.room.value && isEarly(lesson.refusal ?? undefined);

chooseLanguage(byId<HTMLSelectElement>("language"), (language) => {
  translate(language);
  lesson.update();
  stage.draw();
  connection.draw();
  own.draw();
});

/** The edge in use: that of the first picture. */
const edgeInUse = () => edges.at(stage.url);
const edgeName = (url: string) => edges.at(url)?.id ?? url;

/** Edges and paths are no concern of students. */
const showsNetwork = () => onController || lesson.isTeacher;

const liveRoom = () => (room?.room === ui.room.value && lesson.refusal === null ? room : null);

function receive(event: WatchEvent): void {
  if (event.type === "delay") connection.delay(event.endToEndMs, event.bufferMs);
  if (event.type === "moved" && event.from !== null && event.why) {
    connection.journal.note(t("movedBecause", edgeName(event.url), edgeName(event.from), event.why));
  }
}

function fill(select: HTMLSelectElement, options: { value: string; text: string }[], wanted?: string | null): void {
  // One choice is none.
  select.parentElement!.hidden = select === ui.room ? !onController : options.length < 2 || (select === ui.edge && !showsNetwork());
  const key = JSON.stringify(options);
  if (select.dataset.options === key) return;
  const keep = wanted ?? select.value;
  select.replaceChildren(...options.map(({ value, text }) => new Option(text, value)));
  if (options.some(({ value }) => value === keep)) select.value = keep;
  select.dataset.options = key;
}

/** Updates the lists of rooms and edges. */
async function refresh(): Promise<void> {
  if (onController) {
    if (!adminToken) throw new Error(t("needsToken"));
    const topology = connection.topology = await api.topology(adminToken);
    edges.update((topology.nodes as (api.NodeInfo & api.EdgeInfo)[]).filter((node) => node.role === "edge"));
    const rooms = await api.rooms(adminToken);
    fill(ui.room, rooms.map(({ room }) => ({ value: room, text: room })), ui.room.value || fragment.get("room"));
  } else {
    fill(ui.room, [{ value: address.room, text: address.room }]);
    // Any edge lists all of them; the one that served the page may be lost.
    const [listed] = await Promise.all([
      api.edges(address.edge).catch(() => api.edges((edgeInUse() ?? edges.get(selector.current() ?? ""))?.http ?? address.edge)),
      api.share ?? local.update(api.bestEdgesUrl(address.edge, address.room), performance.now()),
    ]);
    edges.update(local.found ? [{ ...local.found, current: false }, ...listed] : listed);
  }
  // Users may reach an edge by another name than its public URL.
  const here = edges.at(address?.edge ?? null) ?? edges.all.find(({ current }) => current)
    ?? edges.all.find(({ http }) => http && new URL(http).host === location.host);
  // On the controller's page: a region far from the sample's publisher, so that the path is
  // interesting.
  const first = here ?? edges.all.find((edge) => edge.region === "sg") ?? edges.all[0];
  const moved = local.found?.id === localId || fragment.has("edge") ? undefined : (local.found ?? first)?.id;
  localId = local.found?.id;
  fill(ui.edge, edges.all.map((edge) => ({ value: edge.id, text: `${city(edge.city) || edge.region} (${edge.up ? edge.id : t("edgeDown")})` })),
    moved || ui.edge.value || fragment.get("edge") || first?.id);
}

function urls(): string[] { return edges.byPreference(ui.edge.value).map(({ http }) => http).filter(Boolean); }

/** The edge to ask about the room while nothing plays. */
const selector = new EdgeSelector();
let events: EventSource | null = null;
let eventsOf = "";
/** Stops following the room at the present edge, and tries the next one. */
let tryNextEdge = (): void => {};

/** Follows the room's state at the edge in use. */
function follow(): void {
  const order = edges.byPreference(ui.edge.value);
  selector.setEdges(order.map(({ id }) => id));
  const edge = edgeInUse() ?? edges.get(selector.current() ?? "");
  const key = edge && ui.room.value && !isOver() && !isWaiting() ? `${edge.id} ${ui.room.value}` : "";
  if (key === eventsOf) return;
  events?.close();
  events = null;
  eventsOf = key;
  if (!edge || !key) return;
  const mine = events = api.roomEvents(edge.http, ui.room.value, (update) => {
    selector.succeeded();
    setRoom(update);
  }, tryNextEdge = () => {
    mine.close();
    // Whether the edge in use is lost is for the player to decide; until then it is asked again.
    const pause = edgeInUse() === edge ? REFRESH_MS : selector.failed();
    after(pause, () => {
      if (eventsOf !== key) return;
      eventsOf = "";
      follow();
    });
  });
  lesson.join(ui.room.value, [edge, ...order.filter(({ id }) => id !== edge.id)].map(({ http }) => http).filter(Boolean));
}

function setRoom(update: api.RoomInfo): void {
  if (room?.recording !== update.recording || room?.recording_interrupted !== update.recording_interrupted) lesson.update();
  if (update.next_class_is_due && !room?.next_class_is_due && lesson.isTeacher) alertHere()(t("nextClassIsDue"));
  cdn = (room?.room !== update.room || cdn) && update.cdn;
  // The controller's page shows the age of frames, which WebRTC does not carry.
  if (room?.room !== update.room || room.edge !== update.edge) prefersWebrtc = update.prefers_webrtc === true && !onController;
  room = update;
  show();
}

/** Starts with the room that head.ts has requested, a round trip before its first event. */
async function start(): Promise<void> {
  const [first] = await Promise.all([address && !api.share ? api.room(address.edge, address.room).catch(() => null) : null, loop()]);
  if (first?.edge === ui.edge.value && events && !room) setRoom(first);
}

let isChecking = false;

/** While nothing plays, only this notices an edge that hangs: its events just stop. */
async function checkEdge(): Promise<void> {
  const edge = edges.get(selector.current() ?? "");
  if (stage.url !== null || !events || !edge || isChecking) return;
  isChecking = true;
  const mine = events;
  const answers = await api.room(edge.http, ui.room.value).then(() => true, () => false);
  isChecking = false;
  if (!answers && mine === events && stage.url === null) tryNextEdge();
}

function show(): void {
  const { replay, rejection } = lesson;
  // Streams may outlast their token, and a webhook may allow nothing but watching.
  if (rejection && lesson.refusal !== rejection.code && (!room || rejection.code.startsWith("token_")) && !studio.isLive && !stage.isPlaying) {
    lesson.refusal = rejection.code;
    lesson.update();
  }
  const known = replay ? null : liveRoom();
  const announced = schema.stageOf(lesson.state).map(({ member, stage }) => ({ member, stage: { ...stage, name: lesson.nameOf(member, stage.name) } }));
  const withMe = withSpeakers(announced, studio.isLive && lesson.isTeacher && !lesson.group ? [lesson.me] : []);
  const published = replay ? recordedStreams(replay.streams, lesson.roster) : known?.streams ?? [];
  const streams = leavers.without(replay?.time ?? performance.now(), published.map(({ stream }) => stream), withMe);
  const onStage = withSpeakers(withMe, lesson.hasMessages || replay ? [] : presentersOf(streams));
  if (!onController) recordings.draw(liveRoom()?.recording, liveRoom()?.recording_interrupted ?? false);
  const { count, isWhole } = lesson.present;
  const { roster, me } = lesson;
  const group = lesson.group?.number ?? 0;
  // A programme is named by its stream, which may be a member's own.
  const nameOf = (name: string) => lesson.nameOf((name.includes("~") && [...roster.keys()].find((it) => schema.streamOf(it) === name)) || name);
  const isHere = (member: string) => !isWhole || (roster.has(member) && roster.get(member)?.group === lesson.group?.room);
  const speaksInGroup = (member: string) => streams.includes(streamIn(member, group)) || (member === me && studio.isLive);
  const speakers = group === 0 ? onStage : [...roster.keys()].filter(speaksInGroup).map((member) => ({ member, stage: { audio: true, video: true } }));
  lesson.published(new Map(published.filter(({ stream }) => streams.includes(stream)).map(({ stream, generation }) => [stream, generation])));
  const programmes = group === 0 ? programmesOf(streams, onStage) : [];
  fill(ui.stream, programmes.map((stream) => ({ value: stream, text: stream })), ui.stream.value || fragment.get("stream"));
  byId("diagnostics").hidden = !showsNetwork();
  if (!showsNetwork()) expand("diagnostics", false);
  const order = urls();
  stage.hasP2p = known?.p2p === true && canShare();
  // The edge's own members are known sooner, and may show that the class is large.
  const members = known && known.members >= LARGE_CLASS ? known.members : count;
  audience = audienceTransport({ via, members, isTeacher: lesson.isTeacher, cdn, hasP2p: stage.hasP2p, prefersWebrtc }, audience);
  const tiles = tilesOf({
    streams, ...codecLimits(known?.streams ?? [], via), group, stage: speakers, programme: ui.stream.value || null, isHere, me: replay ? [] : lesson.names, nameOf,
    isPublishing: studio.isLive, audience, isMultiplexed: order.every((url) => url.startsWith("https:")),
  });
  const title = lesson.share?.title || (!replay && known?.class?.title) || titleIn(api.userToken ?? "", ui.room.value);
  document.title = ui.room.value ? `${title} · Longspan` : "Longspan";
  if (!onController && ui.room.value && byId("room-name").textContent !== title) byId("room-name").textContent = title;
  if (order.length > 0) studio.use(order);
  else if (!replay) return;
  stage.emptyText = !replay && own.quality === "lost" ? "reconnecting" : (replay ? replay.phase === "loading" : !known) ? "loading" : group > 0 ? "quietGroup" : lesson.isTeacher ? "begin" : "nothing";
  stage.hasBoard = lesson.board.isUsed;
  stage.show(ui.room.value, known || replay ? tiles.map(withMedia) : [], order, studio.streams, replay);
  drawBoardButton();
  lesson.isSlow = stage.hasPausedVideo;
  // Only speakers report, and only on a change: every member receives every report.
  lesson.report({ connection: studio.isLive && own.quality !== "good" ? own.quality : undefined });
  showFallback(replay ? [] : speakers.map(({ member }) => member));
  if (stage.url !== null) ui.from.textContent = edgeName(stage.url);
  ui.transport.textContent = stage.transport === null ? "–" : { webrtc: "WebRTC", mp4: "MP4", hls: "HLS" }[stage.transport];
  const stream = known?.streams.find(({ stream }) => stream === stage.stream);
  if (!known || !stream) return connection.clear();
  // Only the edge in use knows the path of what is shown; until it reports, the last one stays.
  if (known.edge === edgeInUse()?.id) connection.show(known.edge, stream);
}

function drawBoardButton(): void {
  const { isTeacher, mayDraw, board } = lesson;
  const isOffered = isTeacher || (mayDraw && board.page.hidden !== true) || (board.isUsed && stage.coversBoard);
  setControl(ui.board, { hidden: !isOffered });
  ui.board.ariaPressed = String(board.isUsed && !stage.coversBoard);
  update(byId("board-label"), [t(mayDraw && !isTeacher ? "draw" : "board")]);
}

function withMedia(tile: Tile): StageTile {
  const { member, stream, isScreen, isMine } = tile;
  if (member === null || isScreen) return { ...tile, media: {} };
  const media = mediaOf(schema.statusOf(lesson.state, member), lesson.streams.get(stream));
  // Only the teacher is shown why another member's device is off.
  const seen = (state?: schema.DeviceState) => (state && state !== "on" && (isMine || !lesson.isTeacher) ? "off" : state);
  const isMuted = !lesson.group && schema.isMuted(lesson.state, member);
  const { connection: reported, generation } = schema.statusOf(lesson.state, member);
  // The stream of a page that has crashed is listed for half a minute more.
  const isGone = generation !== undefined && generation === lesson.streams.get(stream) && lesson.present.isWhole && !lesson.roster.has(member);
  const quality = isGone ? "lost" : reported === "poor" || reported === "lost" ? reported : "good";
  return { ...tile, ...(lesson.isTeacher && !isMine && tile.isLive && own.quality !== "lost" && { connection: quality }), media: { ...media, speaking: media.speaking && !isGone, camera: seen(media.camera), microphone: isMuted ? "off" : seen(media.microphone) } };
}

/** A speaker who cannot watch over WebRTC answers late. The teacher is told too: the cause may be her encoder. */
function showFallback(speakers: string[]): void {
  const needsWebrtc = via === "webrtc" || studio.isLive || Boolean(lesson.group) || speakers.some((member) => lesson.names.includes(member));
  const fallback = needsWebrtc ? stage.fallback : undefined;
  lesson.report({ fallback: speakers.includes(lesson.me) ? fallback : undefined });
  const other = lesson.isTeacher ? speakers.find((member) => member !== lesson.me && lesson.roster.get(member)?.fallback) : undefined;
  const theirs = other === undefined ? "" : t("delayedFor", lesson.nameOf(other), fallbackReason(lesson.roster.get(other)?.fallback ?? ""));
  update(byId("delayed"), [fallback ? t("delayed", fallbackReason(fallback)) : theirs].filter(Boolean));
}

async function loop(): Promise<void> {
  void checkEdge();
  let problem = "";
  try {
    const began = performance.now();
    await refresh();
    own.responded(performance.now() - began);
  } catch (error) {
    // The page goes on with what it knows: streams do not need the controller.
    problem = onController ? (error as Error).message : stage.qualities.some((quality) => quality !== "lost") ? "" : t("reconnecting");
  }
  if (!problem && !ui.room.value) problem = t("noRoom");
  if (!problem && edges.size === 0) problem = t("noEdge");
  if (isOver()) problem = "";
  if (edges.size > 0 && replays.isOnly) lesson.replay?.use(urls());
  ui.status.textContent = problem;
  ui.status.className = problem ? "bad" : "";
  follow();
  show();
  cancelLoop?.();
  if (onController || !isOver()) cancelLoop = after(REFRESH_MS, loop);
}
let cancelLoop: Cancel | undefined;

async function followSwitches(token: string): Promise<void> {
  for (;;) {
    await api.switches(token, (it) => connection.journal.reason(it)).catch(() => { /* asked again */ });
    await new Promise<void>((resolve) => after(REFRESH_MS, resolve));
  }
}

ui.board.addEventListener("click", () => {
  lesson.board.use(ui.board.ariaPressed !== "true");
  stage.unpin();
  show();
});
keepAwake();
if (address) replays.openFromUrl();
for (const select of [ui.room, ui.stream, ui.edge]) select.addEventListener("change", () => void loop());
if (adminToken) void followSwitches(adminToken);
void start();
