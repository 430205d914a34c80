// The speech that the teacher sends, and how much of it a recording contains. Times are in ms.

import { execFileSync } from "node:child_process";

/** Samples per ms of what is compared. Codecs keep the waveform of speech only at low frequencies. */
export const KHZ = 4;

const TEXT = `Good morning, everyone. Today we will learn how rivers shape the land around them. Rain falls on high mountains,
  gathers in narrow streams, and carries sand toward the ocean. Where the water slows down, heavy stones sink first, while fine
  mud travels much farther. Over many thousand years, a wide valley grows. Please open your books on page ninety four, look at
  the yellow map, and tell me why early farmers built their villages beside the Nile.`;

/** Frames are judged one by one. Each is searched this far around the position that its surroundings have. */
const FRAME_MS = 40;
const SEARCH_MS = 25;
/** A frame is heard if its waveform correlates this well, at no less than this share of its amplitude. */
const MIN_CORRELATION = 0.75;
const MIN_GAIN = 0.4;
/** A frame is speech if it has this share of the mean amplitude. Pauses and unvoiced consonants have less. */
const MIN_SPEECH = 0.5;
/** Recording and speech are aligned by their envelopes, in blocks that begin every `BLOCK_STEP_MS`. */
const ENVELOPE_MS = 5;
const BLOCK_MS = 1_000;
const BLOCK_STEP_MS = 200;
const MIN_ALIGNMENT = 0.5;
/** A block that was lost matches other speech by chance, so a delay counts only if this many blocks nearby have it. */
const MIN_BLOCKS = 6;
/** Blocks do not align while a jitter buffer grows. So for this long after a heard frame, the delay may grow by this share of the time. */
const FOLLOW_MS = 600;
const MAX_STRETCH = 0.5;
export const MAX_DELAY_MS = 8_000;
const LISTED_GAP_MS = 120;

/** About 25 s of speech: `wav` for the teacher, and its `samples` for comparison. */
export function synthesize() {
  const options = { maxBuffer: 1 << 26 };
  const wav = execFileSync("espeak-ng", ["--stdout", TEXT.replace(/\s+/g, " ")], options);
  const convert = (...format) => execFileSync("ffmpeg", ["-v", "error", "-i", "-", ...format, "-"], { ...options, input: wav });
  const raw = convert("-ar", "48000", "-f", "f32le");
  return { wav: convert("-ar", "48000", "-f", "wav"), samples: decimate(new Float32Array(new Uint8Array(raw).buffer), 48 / KHZ) };
}

/** The means of `factor` samples each, as the student's page records them. */
const decimate = (samples, factor) => Float32Array.from({ length: samples.length / factor }, (_, i) => sum(samples.subarray(i * factor, (i + 1) * factor)) / factor);
const sum = (values) => values.reduce((total, value) => total + value, 0);
const amplitude = (samples) => Math.sqrt(samples.reduce((total, value) => total + value * value, 0) / samples.length);
const slice = (samples, fromMs, lengthMs) => samples.subarray(fromMs * KHZ, (fromMs + lengthMs) * KHZ);
const envelope = (samples) => Float32Array.from({ length: samples.length / KHZ / ENVELOPE_MS }, (_, i) => amplitude(slice(samples, i * ENVELOPE_MS, 4 * ENVELOPE_MS)));

/** The position in `from..to` at which `signal` has the highest Pearson correlation with `pattern`. */
function bestMatch(pattern, signal, from, to) {
  const { length } = pattern;
  const mean = sum(pattern) / length;
  const centred = pattern.map((value) => value - mean);
  const energy = amplitude(centred) ** 2 * length;
  let best = { at: from, correlation: 0, gain: 0 };
  for (let at = Math.max(0, from); at <= Math.min(to, signal.length - length); at++) {
    let [product, total, squares] = [0, 0, 0];
    for (let i = 0; i < length; i++) {
      const value = signal[at + i];
      product += centred[i] * value;
      total += value;
      squares += value * value;
    }
    const correlation = product / Math.sqrt(energy * (squares - total * total / length) + 1e-12);
    if (correlation > best.correlation) best = { at, correlation, gain: product / energy };
  }
  return best;
}

/**
 * Finds the speech of `fromMs..toMs` in a recording. Both signals begin at time 0. Returns the share of speech frames that
 * were heard, their median delay (null without any), the longest time between two of them in which speech was lost, and
 * the start and length of each such gap of at least `LISTED_GAP_MS`.
 */
export function compare(sent, recorded, fromMs, toMs) {
  const [sentEnvelope, recordedEnvelope] = [envelope(sent), envelope(recorded)];
  const blocks = [];
  for (let ms = Math.max(0, fromMs - BLOCK_MS); ms < toMs; ms += BLOCK_STEP_MS) {
    const start = Math.floor(ms / ENVELOPE_MS);
    const { at, correlation } = bestMatch(sentEnvelope.subarray(start, start + BLOCK_MS / ENVELOPE_MS), recordedEnvelope, start, start + MAX_DELAY_MS / ENVELOPE_MS);
    if (correlation >= MIN_ALIGNMENT) blocks.push({ ms, delay: (at - start) * ENVELOPE_MS, correlation });
  }
  const agree = (a, b) => Math.abs(a.ms - b.ms) <= 3 * BLOCK_MS && Math.abs(a.delay - b.delay) <= 2 * SEARCH_MS;
  const aligned = blocks.filter((block) => blocks.filter((other) => agree(block, other)).length >= MIN_BLOCKS).sort((a, b) => b.correlation - a.correlation);
  const threshold = MIN_SPEECH * amplitude(slice(sent, fromMs, toMs - fromMs));
  const delays = [];
  const gaps = new Map();
  let [frames, lostSince, last] = [0, null, null];
  for (let ms = fromMs; ms + FRAME_MS <= toMs; ms += FRAME_MS) {
    const frame = slice(sent, ms, FRAME_MS);
    if (amplitude(frame) < threshold) continue;
    frames += 1;
    const ranges = aligned.filter((block) => block.ms <= ms && ms < block.ms + BLOCK_MS).map(({ delay }) => [delay, delay]);
    if (last && ms - last.ms <= FOLLOW_MS) ranges.push([last.delay, last.delay + MAX_STRETCH * (ms - last.ms)]);
    const found = ranges.map(([least, most]) => bestMatch(frame, recorded, (ms + least - SEARCH_MS) * KHZ, (ms + most + SEARCH_MS) * KHZ))
      .find(({ correlation, gain }) => correlation >= MIN_CORRELATION && gain >= MIN_GAIN);
    if (found) {
      last = { ms, delay: Math.round(found.at / KHZ - ms) };
      delays.push(last.delay);
    }
    lostSince = found ? null : lostSince ?? ms;
    if (!found) gaps.set(lostSince - fromMs, ms + FRAME_MS - lostSince);
  }
  const listed = [...gaps].filter(([, length]) => length >= LISTED_GAP_MS);
  return { heard: delays.length / frames, delay: delays.sort((a, b) => a - b)[delays.length >> 1] ?? null, longestGap: Math.max(0, ...gaps.values()), gaps: listed };
}
