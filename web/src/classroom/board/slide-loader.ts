// Loads the slide that is shown, and then those around it, so that a turn needs no network.

import { after } from "../../../client/src/timers";

const RETRY_MS = 2_000;

export class SlideLoader {
  /** By `DECK/PAGE`. Null: it cannot be loaded now. */
  private readonly images = new Map<string, ImageBitmap | null>();
  private wanted: readonly string[] = [];
  private loading: { slide: string; request: AbortController } | null = null;
  /** Selects the edge. */
  private failures = 0;

  constructor(
    private readonly fetch: (slide: string, failures: number, signal: AbortSignal) => Promise<Blob>,
    private readonly changed: () => void,
    private readonly options: ImageBitmapOptions = {},
  ) {}

  /** Undefined while it is being loaded; null if that has failed. */
  get(slide: string): ImageBitmap | null | undefined { return this.images.get(slide); }

  isShown(slide: string): boolean { return this.wanted[0] === slide; }

  /** The first is shown. They are loaded in order and one at a time, which leaves a slow link to the audio. */
  want(slides: readonly string[]): void {
    this.wanted = slides;
    for (const [slide, image] of this.images) {
      if (slides.includes(slide)) continue;
      image?.close();
      this.images.delete(slide);
    }
    const [shown] = slides;
    const isInTheWay = (slide: string) => !slides.includes(slide) || (shown !== undefined && slide !== shown && !this.images.has(shown));
    if (this.loading && isInTheWay(this.loading.slide)) this.loading.request.abort();
    this.next();
  }

  private next(): void {
    const slide = this.wanted.find((slide) => !this.images.has(slide));
    if (!this.loading && slide !== undefined) void this.load(slide);
  }

  private async load(slide: string): Promise<void> {
    const request = new AbortController();
    this.loading = { slide, request };
    try {
      this.images.set(slide, await createImageBitmap(await this.fetch(slide, this.failures, request.signal), this.options));
    } catch {
      if (!request.signal.aborted) this.retry(slide);
    }
    this.loading = null;
    this.changed();
    this.next();
  }

  private retry(slide: string): void {
    this.failures += 1;
    this.images.set(slide, null);
    after(RETRY_MS * (1 + Math.random()), () => {
      if (this.images.get(slide) === null) this.images.delete(slide);
      this.next();
    });
  }
}
