// The simulcast layers (RFC 8853) for a video source. Pure.

/** What a video shows. The last frame of a `screen` stays when no frames follow; that of a `camera` does not. */
export type Content = "camera" | "screen";
export interface Size { width: number; height: number }
export interface Layer { active: boolean; scaleResolutionDownBy: number; maxBitrate: number }

/** The layers' names, lowest resolution first. A session cannot add any later, so all are offered. */
export const RIDS = ["l", "m", "h"];

/**
 * The fewest pixels of a scaled-down layer. For a camera this is libwebrtc's limit: of a smaller source it encodes only
 * the first layers, which would lose the largest. On a screen, text becomes unreadable.
 */
const MIN_PIXELS: Record<Content, number> = { camera: 240 * 135, screen: 960 * 540 };

/** Bits per second: 1.8 Mbit/s for 720p, about 0.5 for 360p and 0.15 for 180p. */
const bitrateOf = (pixels: number) => Math.round(Math.min(2_500_000, Math.max(150_000, 1_800_000 * (pixels / (1280 * 720)) ** 0.9)));

/** Settings for `count` encodings. The active ones come first, and the last of them has the source's own resolution. */
export function layersOf({ width, height }: Size, content: Content, count: number): Layer[] {
  const pixels = width * height;
  const scales = [4, 2, 1].filter((scale) => scale === 1 || pixels / scale ** 2 >= MIN_PIXELS[content]).slice(-count);
  return Array.from({ length: count }, (_, i) => {
    const scale = scales[i] ?? 1;
    return { active: i < scales.length, scaleResolutionDownBy: scale, maxBitrate: bitrateOf(pixels / scale ** 2) };
  });
}
