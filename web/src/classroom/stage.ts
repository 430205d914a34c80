// The stage: a tile for each stream, watched with `longspan-client`.

import { watch, type Problem, type Transport, type Viewer, type WatchEvent } from "../../client/src/index";
import { element, h } from "../shared/dom";
import { userToken } from "./api";
import { loadHlsJs } from "./hls-script";
import { icon } from "./icons";
import { tileWidth, type Tile } from "./stage-plan";
import { t } from "./text";

/** Between tiles, in pixels; and where the class is below the stage. Both as in the style. */
const GAP = 6;
const NARROW = "(max-width: 820px)";

export interface StageEvents {
  /** Something about how the first tile comes here. */
  first(event: WatchEvent): void;
  changed(): void;
}

interface Shown {
  tile: Tile;
  figure: HTMLElement;
  picture: HTMLElement;
  caption: HTMLElement;
  note: HTMLElement;
  enlarge: HTMLElement;
  viewer: Viewer | null;
  problem: Problem | null;
}

export class Stage {
  private readonly tiles = document.getElementById("tiles")!;
  private readonly notice = document.getElementById("notice")!;
  private readonly sound = document.getElementById("unmute") as HTMLButtonElement;
  private readonly shown = new Map<string, Shown>();
  private room = "";
  private urls: string[] = [];
  private isMuted = true;
  private wasTouched = false;
  /** The stream that the user enlarged; "": none, though there is a screen. */
  private enlarged: string | null = null;
  private first: Shown | null = null;

  constructor(private readonly events: StageEvents) {
    this.sound.addEventListener("click", () => {
      this.wasTouched = true;
      this.muted = !this.muted;
    });
    new ResizeObserver(() => this.resize()).observe(this.tiles);
  }

  /** The URL of the edge that the first tile comes from; null: nothing plays. */
  get url(): string | null { return this.first?.viewer?.url ?? null; }
  /** How the first tile comes here; null: nothing plays. */
  get transport(): Transport | null { return this.first?.viewer?.transport ?? null; }
  /** The stream of the first tile that is watched. */
  get stream(): string | null { return this.first?.tile.stream ?? null; }

  get muted(): boolean { return this.isMuted; }
  set muted(muted: boolean) {
    this.isMuted = muted;
    for (const { viewer } of this.shown.values()) if (viewer) viewer.muted = muted;
    this.drawSound();
  }

  /** Shows these tiles, from the first of these edges that works. `mine` has what this page sends, by stream. */
  show(room: string, tiles: readonly Tile[], urls: string[], mine: ReadonlyMap<string, MediaStream>): void {
    const names = new Set(tiles.map(({ stream }) => stream));
    for (const [stream, shown] of this.shown) if (room !== this.room || !names.has(stream)) this.remove(stream, shown);
    this.room = room;
    this.urls = urls;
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
    const big = all.length < 2 ? undefined : this.enlarged === null ? all.find(({ tile }) => tile.isScreen) : this.shown.get(this.enlarged);
    this.tiles.classList.toggle("focused", big !== undefined);
    this.resize();
    for (const shown of all) {
      const { tile, figure, caption, enlarge, note, problem } = shown;
      const name = tile.isScreen ? t("screenOf", tile.name) : tile.isMine ? t("you", tile.name) : tile.name;
      if (caption.textContent !== name) caption.textContent = name;
      figure.classList.toggle("big", shown === big);
      enlarge.hidden = all.length < 2;
      enlarge.ariaLabel = shown === big ? t("shrink") : t("enlarge", name);
      enlarge.ariaPressed = String(shown === big);
      const text = !tile.isLive && !tile.isMine ? t("coming", tile.name) : problem && shown !== this.first ? describe(problem) : "";
      if (note.textContent !== text) note.textContent = text;
    }
    const problem = this.first?.problem ?? all.find(({ problem }) => problem?.code === "tap")?.problem ?? null;
    const text = all.length === 0 ? t("nothing") : problem ? describe(problem) : "";
    if (this.notice.textContent !== text) this.notice.textContent = text;
    this.notice.hidden = text === "";
    this.drawSound();
  }

  /** Phones show the class below the stage, which takes less than half of the height. */
  private resize(): void {
    const { clientWidth: width, clientHeight: height } = this.tiles;
    const isNarrow = matchMedia(NARROW).matches;
    const isFocused = this.tiles.classList.contains("focused");
    const count = this.shown.size - (isFocused ? 1 : 0);
    const fits = !isFocused ? tileWidth(count, width, isNarrow ? Math.max(width * 9 / 16, innerHeight * 0.42) : height, GAP)
      : isNarrow ? (width - 2 * GAP) / 3 : Math.min(width / 5, (height - GAP * (count - 1)) / count * 16 / 9);
    this.tiles.style.setProperty("--tile", `${Math.floor(fits)}px`);
  }

  private add(tile: Tile): Shown {
    const picture = h("div", { class: "picture" });
    const caption = element("figcaption", "");
    const note = element("p", "", "note");
    const enlarge = element("button", "", "enlarge", () => {
      this.enlarged = this.shown.get(tile.stream)?.figure.classList.contains("big") ? "" : tile.stream;
      this.draw();
    });
    enlarge.append(icon("enlarge"));
    const figure = h("figure", { class: "tile", "data-stream": tile.stream }, picture, note, caption, enlarge);
    const shown = { tile, figure, picture, caption, note, enlarge, viewer: null, problem: null };
    this.shown.set(tile.stream, shown);
    this.tiles.append(figure);
    return shown;
  }

  /** What this page sends is shown as it is here; everything else is watched. */
  private fill(shown: Shown, mine: MediaStream | null): void {
    const { tile, picture } = shown;
    shown.figure.classList.toggle("mine", mine !== null && !tile.isScreen);
    if (mine !== null || tile.isMine || !tile.isLive) {
      shown.viewer?.close();
      shown.viewer = null;
      shown.problem = null;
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
    if (shown.viewer) {
      shown.viewer.use(this.urls);
      return shown.viewer.prefer(tile.transports);
    }
    picture.replaceChildren();
    const viewer = shown.viewer = watch({
      urls: this.urls, room: this.room, stream: tile.stream, into: picture, transports: tile.transports,
      hlsJs: () => loadHlsJs(this.urls),
      ...(userToken && { token: userToken }),
      onEvent: (event) => this.receive(shown, event),
    });
    viewer.muted = this.isMuted;
  }

  private receive(shown: Shown, event: WatchEvent): void {
    if (event.type === "problem") {
      shown.problem = event.problem;
      this.draw();
    }
    if (event.type === "silenced" && !this.isMuted) this.muted = true;
    if (event.type === "moved" || event.type === "status") this.events.changed();
    if (shown === this.first) this.events.first(event);
  }

  private remove(stream: string, { viewer, figure }: Shown): void {
    viewer?.close();
    figure.remove();
    this.shown.delete(stream);
    if (this.enlarged === stream) this.enlarged = null;
  }

  /** Until somebody touched the page there is no sound: the button says so, and is large. */
  private drawSound(): void {
    const isAsking = this.isMuted && !this.wasTouched;
    const text = isAsking ? t("tapSound") : this.isMuted ? t("unmute") : t("mute");
    this.sound.hidden = ![...this.shown.values()].some(({ viewer }) => viewer !== null);
    this.sound.className = `${isAsking ? "asking" : ""} ${this.isMuted ? "is-off" : ""}`;
    if (this.sound.textContent !== text) this.sound.replaceChildren(icon("sound"), element("span", text));
  }
}

const describe = ({ code, detail }: Problem) => t(code, detail);
