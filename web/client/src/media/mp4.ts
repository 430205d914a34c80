// The part of ISO/IEC 14496-12 that is needed to split a live fragmented MP4 into boxes and to read
// its codecs and the origin's clock.

export interface Box { type: string; data: Uint8Array }

/** The largest box accepted: twice the largest key frame that an edge sends (16 MiB). */
const MAX_BOX = 32 << 20;

/** Splits a byte stream into top-level boxes, whatever its chunks. */
export class BoxReader {
  private chunks: Uint8Array[] = [];
  private length = 0;
  /** Bytes needed for the next whole box or its header, so that a large box is joined once and not at each chunk. */
  private needed = 8;

  push(chunk: Uint8Array): Box[] {
    this.chunks.push(chunk);
    this.length += chunk.length;
    if (this.length < this.needed) return [];
    const data = join(this.chunks);
    const boxes: Box[] = [];
    let at = 0;
    for (;;) {
      this.needed = 8;
      if (data.length - at < 8) break;
      const size = view(data).getUint32(at);
      if (size < 8 || size > MAX_BOX) throw new Error(`invalid MP4 box size: ${size}`);
      this.needed = size;
      if (data.length - at < size) break;
      boxes.push({ type: fourcc(data, at + 4), data: data.subarray(at, at + size) });
      at += size;
    }
    this.chunks = at < data.length ? [data.slice(at)] : [];
    this.length = data.length - at;
    return boxes;
  }
}

/** Joins arrays. */
export function join(parts: Uint8Array[]): Uint8Array {
  if (parts.length === 1) return parts[0]!;
  const joined = new Uint8Array(parts.reduce((sum, part) => sum + part.length, 0));
  let at = 0;
  for (const part of parts) {
    joined.set(part, at);
    at += part.length;
  }
  return joined;
}

/** The boxes inside `data` from `start`. */
export function* children(data: Uint8Array, start = 8): Generator<Box> {
  let at = start;
  while (data.length - at >= 8) {
    const size = view(data).getUint32(at);
    if (size < 8 || data.length - at < size) return;
    yield { type: fourcc(data, at + 4), data: data.subarray(at, at + size) };
    at += size;
  }
}

/** Track id → units a second, from a `moov`. */
export function timescales(moov: Uint8Array): Map<number, number> {
  const scales = new Map<number, number>();
  for (const trak of children(moov)) {
    if (trak.type !== "trak") continue;
    let id = 0;
    let scale = 0;
    for (const box of children(trak.data)) {
      if (box.type === "tkhd") id = view(box.data).getUint32(box.data[8] === 1 ? 28 : 20);
      if (box.type !== "mdia") continue;
      for (const inner of children(box.data)) {
        if (inner.type === "mdhd") scale = view(inner.data).getUint32(inner.data[8] === 1 ? 28 : 20);
      }
    }
    if (id && scale) scales.set(id, scale);
  }
  return scales;
}

/**
 * The codecs of a `moov`'s tracks, as in a MIME type (RFC 6381 §3.3): `avc1.64001f`, `mp4a.40.2`, `opus`.
 * Of others only the sample entry's name is given.
 */
export function codecs(moov: Uint8Array): string[] {
  return [...children(moov)].filter(({ type }) => type === "trak").map(({ data: trak }) => {
    const stsd = ["mdia", "minf", "stbl", "stsd"].reduce((data, type) => child(data, type), trak);
    // A full box with a count before its entries (§8.5.2).
    const entry = [...children(stsd, 16)][0];
    if (!entry) throw new Error("MP4 track has no sample entry");
    // The fixed fields of visual and audio sample entries take 78 and 28 bytes (§12.1.3, §12.2.3).
    if (entry.type === "avc1" || entry.type === "avc3") {
      const [profile, compatible, level] = child(entry.data, "avcC", 8 + 78).subarray(9);
      return `${entry.type}.${[profile, compatible, level].map((byte) => byte!.toString(16).padStart(2, "0")).join("")}`;
    }
    if (entry.type === "hvc1") return hevc(child(entry.data, "hvcC", 8 + 78).subarray(8));
    if (entry.type === "av01") return av1(child(entry.data, "av1C", 8 + 78).subarray(8));
    if (entry.type === "Opus") return "opus";
    return entry.type === "mp4a" ? `mp4a.${audioObject(child(entry.data, "esds", 8 + 28))}` : entry.type;
  });
}

/** ISO/IEC 14496-15 Annex E.3: profile, compatibility flags in reverse, tier and level, constraint flags. */
function hevc(hvcC: Uint8Array): string {
  const hex = (n: number) => n.toString(16).toUpperCase();
  const profile = hvcC[1]!;
  let compatible = 0;
  for (let bit = 0; bit < 32; bit++) if (hvcC[2 + (bit >> 3)]! & 0x80 >> (bit & 7)) compatible += 2 ** bit;
  const constraints = [...hvcC.subarray(6, 12)];
  while (constraints.slice(-1)[0] === 0) constraints.pop();
  const space = ["", "A", "B", "C"][profile >> 6];
  const level = `${profile & 0x20 ? "H" : "L"}${hvcC[12]}`;
  return ["hvc1", `${space}${profile & 0x1f}`, hex(compatible), level, ...constraints.map(hex)].join(".");
}

/** AV1 in ISOBMFF §5: profile, level and tier, bit depth. */
function av1(av1C: Uint8Array): string {
  const [, profile, format] = av1C as unknown as [number, number, number];
  const two = (n: number) => String(n).padStart(2, "0");
  const depth = format & 0x40 ? (format & 0x20 ? 12 : 10) : 8;
  return `av01.${profile >> 5}.${two(profile & 0x1f)}${format & 0x80 ? "H" : "M"}.${two(depth)}`;
}

function child(data: Uint8Array, wanted: string, start = 8): Uint8Array {
  for (const { type, data: found } of children(data, start)) if (type === wanted) return found;
  throw new Error(`MP4 track has no ${wanted} box`);
}

/** Object type indication and, for MPEG-4 audio, audio object type (ISO/IEC 14496-1 §7.2.6, 14496-3 §1.6.2.1). */
function audioObject(esds: Uint8Array): string {
  let at = 12;
  const enter = (tag: number) => {
    if (esds[at++] !== tag) throw new Error(`esds box has no descriptor ${tag}`);
    while (esds[at++]! & 0x80); // the length, 7 bits a byte
  };
  enter(3);
  const flags = esds[at + 2]!;
  at += 3;
  if (flags & 0x80) at += 2;
  if (flags & 0x40) at += 1 + esds[at]!;
  if (flags & 0x20) at += 2;
  enter(4);
  const indication = esds[at]!.toString(16).padStart(2, "0");
  if (indication !== "40") return indication;
  at += 13;
  enter(5);
  const short = esds[at]! >> 3;
  return `40.${short === 31 ? 32 + ((esds[at]! & 7) << 3 | esds[at + 1]! >> 5) : short}`;
}

/** The decode time of a `moof`'s first track, in track units (§8.8.12); null if it has none. */
export function decodeTime(moof: Uint8Array): { track: number; media: number } | null {
  for (const traf of children(moof)) {
    if (traf.type !== "traf") continue;
    let track = 0;
    for (const { type, data } of children(traf.data)) {
      if (type === "tfhd") track = view(data).getUint32(12);
      if (type !== "tfdt") continue;
      return { track, media: data[8] === 1 ? Number(view(data).getBigUint64(12)) : view(data).getUint32(12) };
    }
  }
  return null;
}

/** Whether a `moof`'s first track begins with a sync sample (§8.8.3.1, §8.8.7, §8.8.8); true if the `moof` does not say. */
export function startsWithKeyFrame(moof: Uint8Array): boolean {
  const traf = child(moof, "traf");
  const [tfhd, trun] = [view(child(traf, "tfhd")), view(child(traf, "trun"))];
  /** The optional 32-bit field with the flag `wanted`, which follows those of `before` that are present. */
  const field = (box: DataView, wanted: number, before: number[]) => {
    const flags = box.getUint32(8);
    return flags & wanted ? box.getUint32(16 + 4 * before.filter((it) => flags & it).length) : undefined;
  };
  // The base data offset of a `tfhd` has 64 bits.
  const sampleFlags = field(trun, 0x4, [0x1]) ?? field(trun, 0x400, [0x1, 0x100, 0x200]) ?? field(tfhd, 0x20, [0x1, 0x1, 0x2, 0x8, 0x10]) ?? 0;
  return (sampleFlags & 0x1_0000) === 0;
}

/** Seconds between 1900 (NTP) and 1970 (Unix): RFC 868. */
const NTP_TO_UNIX = 2_208_988_800;

/** A `prft` box (§8.16.5): the origin's wall clock in ms of one media time in track units. */
export function producerTime(prft: Uint8Array): { track: number; wallMs: number; media: number } {
  const v = view(prft);
  const version = prft[8]!;
  const seconds = v.getUint32(16);
  const fraction = v.getUint32(20);
  return {
    track: v.getUint32(12),
    wallMs: (seconds - NTP_TO_UNIX + fraction / 2 ** 32) * 1000,
    media: version === 0 ? v.getUint32(24) : Number(v.getBigUint64(24)),
  };
}

function fourcc(data: Uint8Array, at: number): string {
  return String.fromCharCode(data[at]!, data[at + 1]!, data[at + 2]!, data[at + 3]!);
}

function view(data: Uint8Array): DataView {
  return new DataView(data.buffer, data.byteOffset, data.byteLength);
}
