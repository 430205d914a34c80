// The teacher's overview of the pages. Only those in sight are loaded and painted.

import * as schema from "../../../client/src/classroom";
import { byId, h } from "../../shared/dom";
import type { LessonContext } from "../context";
import { getSlide } from "./decks";
import { pageRect, scaleOf } from "./geometry";
import { Layer } from "./paint";
import { SlideLoader } from "./slide-loader";

/** In pixels, as in the style. */
const SIZE = { width: 96, height: 54 };

interface Thumbnail { page: schema.Page; layer: Layer; isSeen: boolean; painted?: { sheet: object; image: unknown } }

export class Thumbnails {
  private readonly list = byId("thumbnails");
  private readonly all = new Map<Element, Thumbnail>();
  private readonly slides: SlideLoader;
  private readonly observer: IntersectionObserver;
  private shown: schema.Page = { page: 0 };

  constructor(private readonly lesson: LessonContext, private readonly turnTo: (page: number) => void, changed: () => void) {
    this.slides = new SlideLoader(
      (slide, failures, signal) => getSlide(lesson.edges[failures % lesson.edges.length] ?? "", lesson.room, slide, signal, () => (lesson.isSlow ? "pauses" : "whole")),
      changed, { resizeWidth: 2 * SIZE.width, resizeQuality: "medium" });
    this.observer = new IntersectionObserver((entries) => {
      for (const { target, isIntersecting } of entries) {
        const thumbnail = this.all.get(target);
        if (thumbnail) Object.assign(thumbnail, { isSeen: isIntersecting, painted: undefined }).layer.clear();
      }
      changed();
    });
  }

  /** `mayLoad`: the slide that is shown does not need the link. */
  draw(shown: schema.Page, count: number, mayLoad: boolean): void {
    const { list, all } = this;
    const isOther = shown.deck !== this.shown.deck || count < all.size;
    if (isOther) {
      this.observer.disconnect();
      all.clear();
      list.replaceChildren();
    }
    if (isOther || shown.page !== this.shown.page || count > all.size) {
      while (all.size < count) this.add({ ...shown, page: all.size + 1 });
      for (const [button, { page }] of all) Object.assign(button, { ariaCurrent: page.page === shown.page ? "page" : null, tabIndex: page.page === shown.page ? 0 : -1 });
      list.children[shown.page - 1]?.scrollIntoView({ block: "nearest" });
    }
    this.shown = shown;
    const seen = [...all.values()].filter(({ isSeen }) => isSeen);
    if (mayLoad && seen.length > 0) this.slides.want(seen.flatMap(({ page }) => schema.slideOf(page) ?? []));
    for (const thumbnail of seen) this.paint(thumbnail);
  }

  private add(page: schema.Page): void {
    const canvas = h("canvas", { width: 0, height: 0 });
    const button = this.list.appendChild(h("button", { type: "button" }, canvas, h("span", {}, String(page.page))));
    button.addEventListener("click", () => this.turnTo(page.page));
    this.all.set(button, { page, layer: new Layer(canvas), isSeen: false });
    this.observer.observe(button);
  }

  private paint(thumbnail: Thumbnail): void {
    const { page, layer, painted } = thumbnail;
    const [name, image] = [schema.sheetOf(page), this.slides.get(schema.slideOf(page) ?? "")];
    const sheet = this.lesson.shown.sheet(name);
    if (painted?.sheet === sheet && painted.image === image) return;
    thumbnail.painted = { sheet, image };
    const strokes = schema.marksOf(sheet.entries, name).map(({ stroke }) => stroke);
    const rect = pageRect(image, strokes);
    layer.paint(rect, scaleOf(rect, SIZE), image, strokes);
  }
}
