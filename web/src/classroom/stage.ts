// The stage: a tile for each stream, watched with `longspan-client`.

import { watch, type Problem, type Quality, type Replay, type ReplayViewer, type Transport, type Viewer, type WatchEvent } from "../../client/src/index";
import type { Status } from "../../client/src/classroom";
import { byId, element, h, update } from "../shared/dom";
import { setControl } from "../shared/focus";
import { userToken } from "./api";
import { seemsSlow } from "./audience";
import { deviceProblems, refusalText } from "./context";
import { linkProblem } from "./failure";
import { loadHlsJs, loadP2pScript } from "./hls-script";
import { icon } from "./icons";
import { indicator } from "./indicator";
import { tileWidth, type Tile } from "./stage-plan";
import { t } from "./text";
import { sessionOf } from "./webrtc";

/** Between tiles, in pixels, as in the style. */
const GAP = 6;

export interface StageEvents {
  /** Something about how the first tile comes here. */
  first(event: WatchEvent): void;
  changed(): void;
}

/** A tile, what its member reports about the camera and the microphone, and the member's connection if that is shown. */
export type StageTile = Tile & { media: Status; connection?: Quality };

interface Shown {
  tile: StageTile;
  figure: HTMLElement;
  picture: HTMLElement;
  placeholder: HTMLElement;
  caption: HTMLElement;
  note: HTMLElement;
  warning: HTMLElement;
  enlarge: HTMLElement;
  viewer: Viewer | null;
  /** Instead of `viewer`, during a replay. */
  recorded: ReplayViewer | null;
  problem: Problem | null;
  /** The code of the viewer's newest error. */
  error: string | null;
}

export class Stage {
  private readonly tiles = byId("tiles");
  private readonly strip = byId("strip");
  private readonly notice = byId("notice");
  private readonly audioButton = byId("unmute");
  private readonly audioOnlyButton = byId("audio-only");
  private isAudioOnly = false;
  private readonly shown = new Map<string, Shown>();
  private room = "";
  private urls: string[] = [];
  private isMuted = true;
  private wasTouched = false;
  /** The stream that the user enlarged; "": none, though there is a screen. */
  private enlarged: string | null = null;
  private first: Shown | null = null;
  private arranged = "";
  private replay: Replay | null = null;
  /** What is shown while there are no tiles. */
  emptyText: "nothing" | "begin" | "quietGroup" | "reconnecting" | "loading" = "loading";
  /** Whether streams that start over HLS are shared with peers. */
  hasP2p = false;
  /** Whether the lesson uses the board, and whether a screen or a pinned tile has its place. */
  hasBoard = false;
  coversBoard = false;

  constructor(private readonly events: StageEvents) {
    this.audioButton.addEventListener("click", () => {
      this.wasTouched = true;
      this.muted = !this.muted;
    });
    this.audioOnlyButton.addEventListener("click", () => {
      this.isAudioOnly = !this.isAudioOnly;
      for (const shown of this.shown.values()) if (shown.viewer) this.configure(shown.viewer, shown.tile);
      this.draw();
    });
    const observer = new ResizeObserver(() => requestAnimationFrame(() => this.resize()));
    for (const area of [this.tiles, this.strip]) observer.observe(area);
  }

  /** The URL of the edge that the first tile comes from; null: nothing plays. */
  get url(): string | null { return this.first?.viewer?.url ?? null; }
  /** How the first tile comes here; null: nothing plays. */
  get transport(): Transport | null { return this.first?.viewer?.transport ?? null; }
  /** The stream of the first tile that is watched. */
  get stream(): string | null { return this.first?.tile.stream ?? null; }

  /** The code of the error because of which a tile plays over another transport than the WebRTC that it prefers. */
  get fallback(): string | undefined {
    if ([...this.shown.values()].some(({ tile }) => tile.isDelayed)) return "unsupported_by_webrtc";
    const fallsBack = ({ tile, viewer, error }: Shown) => error && tile.transports[0] === "webrtc" && viewer?.transport && viewer.transport !== "webrtc";
    return [...this.shown.values()].find(fallsBack)?.error ?? undefined;
  }

  /** How well each stream arrives that has begun to play. */
  get qualities(): Quality[] { return [...this.shown.values()].flatMap(({ viewer }) => (viewer?.transport ? [viewer.quality] : [])); }
  get isPlaying(): boolean { return [...this.shown.values()].some(({ viewer, problem }) => viewer?.transport && viewer.quality !== "lost" && problem?.code !== "refused"); }
  get hasPausedVideo(): boolean { return [...this.shown.values()].some(({ viewer }) => viewer?.videoPaused); }

  get muted(): boolean { return this.isMuted; }
  set muted(muted: boolean) {
    this.isMuted = muted;
    for (const player of [...this.shown.values()].map(playerOf)) if (player) player.muted = muted;
    this.drawSound();
  }

  /** Shows these tiles, from the first of these edges that works. `mine` has what this page sends, by stream. */
  show(room: string, tiles: readonly StageTile[], urls: string[], mine: ReadonlyMap<string, MediaStream>, replay: Replay | null): void {
    const names = new Set(tiles.map(({ stream }) => stream));
    for (const [stream, shown] of this.shown) if (room !== this.room || replay !== this.replay || !names.has(stream)) this.remove(stream, shown);
    this.room = room;
    this.urls = urls;
    this.replay = replay;
    tiles.forEach((tile, i) => {
      const shown = this.shown.get(tile.stream) ?? this.add(tile);
      shown.tile = tile;
      shown.figure.style.order = String(i);
      this.fill(shown, mine.get(tile.stream) ?? null);
    });
    this.first = tiles.map(({ stream }) => this.shown.get(stream)!).find(({ viewer }) => viewer !== null) ?? null;
    this.draw();
  }

  draw(): void {
    const all = [...this.shown.values()];
    const canEnlarge = all.length + Number(this.hasBoard) > 1;
    const big = !canEnlarge ? undefined : this.enlarged === null ? all.find(({ tile }) => tile.isScreen) : this.shown.get(this.enlarged);
    this.arrange(big);
    // What concerns the whole stage is written across it, and everything else in its tile.
    const general = this.tiles.hidden ? null : all.map(problemOf).find((it) => it?.code === "tap" || (all.length === 1 && it?.code !== "refused"));
    for (const shown of all) {
      const { tile, figure, placeholder, caption, enlarge, note, viewer } = shown;
      const problem = problemOf(shown);
      const name = tile.isScreen ? t("screenOf", tile.name) : tile.isMine ? t("you", tile.name) : tile.name;
      const { camera = "on", microphone = "on", speaking = false } = tile.media;
      const isSpeaking = speaking && microphone === "on";
      const audio = microphone !== "on" ? { class: "audio is-off", "aria-label": t("isMuted") } : isSpeaking && { class: "audio speaking", "aria-label": t("isSpeaking") };
      const connection = tile.connection && (viewer?.quality === "lost" ? "lost" : tile.connection);
      update(caption, [audio && h("span", { role: "img", ...audio }, icon("mic")), name, connection ? indicator(connection) : null]);
      figure.classList.toggle("speaking", isSpeaking);
      figure.classList.toggle("big", shown === big);
      setControl(enlarge, { hidden: !canEnlarge });
      enlarge.ariaLabel = shown === big ? t("shrink") : t("enlarge", name);
      enlarge.ariaPressed = String(shown === big);
      const isComing = !tile.isLive && !tile.isMine;
      const problems = deviceProblems(tile.media).join(" ");
      const lack = shown.recorded?.problem;
      const paused = !problem && camera === "on" && viewer?.videoPaused;
      const text = isComing ? `${t("coming", tile.name)} ${problems}`.trim() : lack ? t(lack.code, lack.detail) : problem && problem !== general ? describe(problem) : paused ? t(`paused.${paused}`) : "";
      figure.classList.toggle("paused", Boolean(paused));
      if (note.textContent !== text) note.textContent = text;
      placeholder.hidden = isComing || (!lack && camera === "on" && (shown.viewer !== null || shown.picture.childElementCount > 0));
      update(placeholder, text || placeholder.hidden ? [] : [h("b", {}, tile.name)]);
      shown.warning.textContent = isComing ? "" : problems;
    }
    const text = all.length === 0 && !this.hasBoard ? t(this.emptyText) : general ? describe(general) : "";
    if (this.notice.textContent !== text) this.notice.textContent = text;
    this.notice.hidden = text === "";
    this.drawSound();
  }

  /** Gives the main area back to the board, or to all tiles. */
  unpin(): void { if (this.coversBoard) this.enlarged = ""; }

  /** The main area has the large tile, or else the board, or else all tiles. The others are in the strip. */
  private arrange(big: Shown | undefined): void {
    const [{ tiles, strip }, board, focused] = [this, byId("panel-board"), document.activeElement as HTMLElement | null];
    const counts = () => `${tiles.childElementCount} ${strip.childElementCount}`;
    this.coversBoard = big !== undefined;
    tiles.hidden = this.hasBoard && !big;
    board.hidden = !tiles.hidden;
    const [captions, taught] = [byId("captions"), byId(board.hidden ? "area" : "sheet")];
    if (captions.parentElement !== taught) taught.append(captions);
    if (board.hidden && board.contains(focused)) byId("area").focus();
    for (const shown of this.shown.values()) {
      const place = (big ? shown === big : !this.hasBoard) ? tiles : strip;
      if (shown.figure.parentElement === place) continue;
      place.append(shown.figure);
      if (shown.figure.contains(focused)) focused?.focus();
    }
    if (this.arranged !== counts()) this.resize();
    this.arranged = counts();
  }

  private resize(): void {
    for (const area of [this.tiles, this.strip]) {
      // `clientWidth` may be rounded up, and a row that is a fraction too wide wraps.
      const { width, height } = area.getBoundingClientRect();
      area.style.setProperty("--tile", `${tileWidth(area.childElementCount, width, Number.parseFloat(getComputedStyle(area).maxHeight) || height, GAP)}px`);
    }
  }

  private add(tile: StageTile): Shown {
    const picture = h("div", { class: "picture" });
    const placeholder = h("div", { class: "placeholder", hidden: true });
    const warning = element("p", "", "warning");
    const caption = element("figcaption", "");
    const note = element("p", "", "note");
    const enlarge = element("button", "", "enlarge", () => {
      this.enlarged = this.shown.get(tile.stream)?.figure.classList.contains("big") ? (tile.isScreen ? "" : null) : tile.stream;
      this.draw();
      this.events.changed();
    });
    enlarge.append(icon("pin"));
    const figure = h("figure", { class: "tile", "data-stream": tile.stream }, picture, placeholder, note, warning, caption, enlarge);
    const shown = { tile, figure, picture, placeholder, caption, note, warning, enlarge, viewer: null, recorded: null, problem: null, error: null };
    this.shown.set(tile.stream, shown);
    this.tiles.append(figure);
    if (tile.isScreen) this.enlarged = null;
    return shown;
  }

  /** What this page sends is shown as it is here; everything else is watched, but for the member's own voice. */
  private fill(shown: Shown, mine: MediaStream | null): void {
    const { tile, picture } = shown;
    shown.figure.classList.toggle("mine", mine !== null && !tile.isScreen);
    if (mine !== null || (tile.isMine && !tile.isScreen) || !tile.isLive) {
      playerOf(shown)?.close();
      shown.viewer = shown.recorded = null;
      shown.problem = shown.error = null;
      let video = picture.querySelector("video");
      if (mine === null || mine.getVideoTracks().length === 0) return picture.replaceChildren();
      if (!video) {
        video = h("video", { autoplay: true, playsinline: true });
        video.muted = true;
        picture.replaceChildren(video);
      }
      if (video.srcObject !== mine) video.srcObject = mine;
      return;
    }
    if (this.replay) {
      shown.recorded ??= Object.assign(this.replay.watch(tile.stream, picture), { muted: this.isMuted });
      return;
    }
    if (shown.viewer) {
      shown.viewer.use(this.urls);
      return this.configure(shown.viewer, tile);
    }
    picture.replaceChildren();
    const viewer = shown.viewer = watch({
      urls: this.urls, room: this.room, stream: tile.stream, into: picture, transports: this.transportsOf(tile), audioOnly: this.isAudioOnly,
      session: sessionOf(this.room), content: tile.isScreen ? "screen" : "camera",
      startSmall: seemsSlow(performance.getEntriesByName(byId<HTMLScriptElement>("main-script").src)[0] as PerformanceResourceTiming | undefined),
      hlsJs: () => loadHlsJs(this.urls),
      p2p: () => (this.hasP2p ? loadP2pScript(this.urls) : null),
      ...(userToken && { token: userToken }),
      onEvent: (event) => this.receive(shown, event),
    });
    viewer.muted = this.isMuted;
  }

  private configure(viewer: Viewer, tile: StageTile): void {
    viewer.audioOnly = this.isAudioOnly;
    viewer.speaking = !tile.isScreen && Boolean(tile.media.speaking);
    viewer.prefer(this.transportsOf(tile));
  }

  /** A screen may have no audio, which only MP4 replaces with silence. */
  private transportsOf(tile: StageTile): Transport[] { return this.isAudioOnly && tile.isScreen ? ["mp4", "webrtc"] : tile.transports; }

  private receive(shown: Shown, event: WatchEvent): void {
    if (event.type === "problem") {
      shown.problem = event.problem;
      this.draw();
    }
    if (event.type === "video" || event.type === "quality") this.draw();
    if (event.type === "status") shown.error = event.error?.code ?? null;
    if (event.type === "silenced" && !this.isMuted) this.muted = true;
    if (event.type === "moved" || event.type === "status" || event.type === "video") this.events.changed();
    if (shown === this.first) this.events.first(event);
  }

  private remove(stream: string, shown: Shown): void {
    playerOf(shown)?.close();
    if (shown.figure.contains(document.activeElement)) byId("area").focus();
    shown.figure.remove();
    this.shown.delete(stream);
    if (this.enlarged === stream) this.enlarged = null;
  }

  /** Browsers play no audio before a user gesture, so the button asks for one. */
  private drawSound(): void {
    const isAsking = this.isMuted && !this.wasTouched;
    const text = isAsking ? t("tapSound") : t("speaker");
    this.audioButton.ariaLabel = text;
    this.audioButton.ariaPressed = String(!this.isMuted);
    setControl(this.audioButton, { hidden: ![...this.shown.values()].some(playerOf) });
    this.audioButton.className = `${isAsking ? "asking" : ""} ${this.isMuted ? "is-off" : ""}`;
    if (this.audioButton.textContent !== text) this.audioButton.replaceChildren(icon("sound"), element("span", text));
    const button = this.audioOnlyButton;
    setControl(button, { hidden: ![...this.shown.values()].some(({ viewer }) => viewer) });
    button.ariaPressed = String(this.isAudioOnly);
    if (button.textContent !== t("audioOnly")) button.replaceChildren(icon("headphones"), element("span", t("audioOnly")));
  }
}

const playerOf = ({ viewer, recorded }: Shown) => viewer ?? recorded;

const LOST: Problem = { code: "stalled", detail: "" };
const VIDEO_STALLED = { code: "videoStalled", detail: "" } as const;
type TileProblem = Omit<Problem, "code"> & { code: Problem["code"] | "videoStalled" };

/** The connection counts as lost only if nothing arrives. Until then paused video explains the viewer's retries. */
function problemOf({ viewer, problem }: Shown): TileProblem | null {
  if (!viewer || (problem && !["waiting", "restarting", "stalled"].includes(problem.code))) return problem;
  if (viewer.quality === "lost") return problem ?? (viewer.videoPaused ? LOST : null);
  return viewer.videoPaused ? null : problem?.code === "stalled" ? VIDEO_STALLED : problem;
}

const describe = ({ code, detail, reason }: TileProblem) => (reason === "too_many_transcodes" ? t("transcodeLimit") : refusalText(reason) ?? (reason?.startsWith("token_") ? linkProblem({ code: reason, message: detail }) : t(code, detail)));
