// A recording's manifest (docs/developer/recording.md), and what it says about a moment. Pure.
//
// Times are Unix ms on the recording's timeline. A position is ms from the start of a stream's playlist.

export interface Span { start_ms: number; end_ms: number; position_ms: number }

export interface RecordedStream {
  stream: string;
  playlist: string;
  duration_ms: number;
  /** In order. Between them the stream was not published. */
  spans: Span[];
  parts: { start_ms: number; end_ms: number; codecs: string; download: string }[];
  /** Its further audio tracks, by name. */
  audio_tracks?: Record<string, RecordedStream>;
  /** Unless it is H.264 and AAC: its conversion, whose video is black if there is a `problem`. */
  compatible?: { playlist: string; problem: string | null };
}

export interface Manifest {
  version: number;
  started_ms: number;
  /** Until it has ended: as far as it is stored. */
  ended_ms: number;
  has_ended: boolean;
  /** It has ended, and has no gaps. */
  is_complete: boolean;
  messages: { page_ms: number; pages: number };
  streams: RecordedStream[];
  /** What was published but is not in the recording. */
  gaps: { stream: string | null; start_ms: number; end_ms: number }[];
}

/** When slides were shown and polls opened, and the languages of the captions. */
export interface Outline {
  /** `slide` is `DECK/PAGE`. */
  slides: { slide: string; start_ms: number; end_ms: number }[];
  polls: { at_ms: number; question: string }[];
  languages: string[];
}

/** Spans this close are one run of media, which was split because the publisher's clock drifted. */
const SEAM_MS = 500;
/** A stream that pauses for less than this is still listed, so that its tile stays. */
const PAUSE_MS = 5_000;

/** The index of the last item that starts at or before `value`; -1 if there is none. */
export function lastAt<T>(items: readonly T[], value: number, startOf: (item: T) => number): number {
  let [low, high] = [0, items.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    const item = items[middle];
    if (item !== undefined && startOf(item) <= value) low = middle + 1;
    else high = middle;
  }
  return low - 1;
}

/** The span at a time, extended to the next one, or to `end`, if that is at most `bridge` ms after it. */
function spanAt(spans: readonly Span[], time: number, bridge: number, end = Infinity): Span | undefined {
  const index = lastAt(spans, time, ({ start_ms }) => start_ms);
  const span = spans[index];
  return span && (time < span.end_ms || (spans[index + 1]?.start_ms ?? end) - span.end_ms <= bridge) ? span : undefined;
}

/** Null: the stream has no media then. */
export function positionAt({ spans }: RecordedStream, time: number): number | null {
  const span = spanAt(spans, time, SEAM_MS);
  return span ? span.position_ms + time - span.start_ms : null;
}

/** The playlist for a player that `plays` some MIME types, and the codecs whose video it will not get. */
export function playable({ playlist, parts, compatible }: RecordedStream, plays: (type: string) => boolean): { playlist: string; lacks: string } {
  // No browser plays VP8 in MP4, whatever it says.
  const refused = compatible && parts.filter(({ codecs }) => codecs.startsWith("vp08") || !plays(`video/mp4; codecs="${codecs}"`));
  if (!refused?.length) return { playlist, lacks: "" };
  const lacks = compatible?.problem ? refused[0]?.codecs.split(",")[0] : "";
  return { playlist: compatible?.playlist ?? playlist, lacks: lacks ?? "" };
}

export const gapsAt = ({ gaps }: Manifest, time: number) => gaps.filter(({ start_ms, end_ms }) => start_ms <= time && time < end_ms);

/** The streams that were published at a time, including those whose media is missing. */
export function streamsAt(manifest: Manifest, time: number): string[] {
  const missing = gapsAt(manifest, time).map(({ stream }) => stream);
  return manifest.streams.filter(({ stream, spans }) => missing.includes(stream) || spanAt(spans, time, PAUSE_MS, manifest.ended_ms)).map(({ stream }) => stream);
}

/** Whether all positions of `before` are still valid. They are not once the edge omits a damaged segment, or finds a late one. */
export function continues(before: RecordedStream, after: RecordedStream): boolean {
  return after.duration_ms >= before.duration_ms
    && before.spans.every(({ start_ms, position_ms }, i) => after.spans[i]?.start_ms === start_ms && after.spans[i].position_ms === position_ms)
    && (after.spans[before.spans.length - 1]?.end_ms ?? 0) >= (before.spans.slice(-1)[0]?.end_ms ?? 0);
}
