import assert from "node:assert/strict";
import { test } from "node:test";
import { load } from "./module.mjs";

const { BoxReader, children, codecs, decodeTime, producerTime, timescales } =
  await load("../client/src/media/mp4.ts");

function box(type, ...parts) {
  const body = Buffer.concat(parts.map((part) => Buffer.from(part)));
  const head = Buffer.alloc(8);
  head.writeUInt32BE(body.length + 8);
  head.write(type, 4, "latin1");
  return Buffer.concat([head, body]);
}

test("boxes come out whole, whatever the chunks", () => {
  const stream = Buffer.concat([box("ftyp", [1, 2]), box("moof"), box("mdat", Array(300).fill(7))]);
  for (let size = 1; size <= stream.length; size++) {
    const reader = new BoxReader();
    const boxes = [];
    for (let at = 0; at < stream.length; at += size) boxes.push(...reader.push(new Uint8Array(stream.subarray(at, at + size))));
    assert.deepEqual(boxes.map(({ type }) => type), ["ftyp", "moof", "mdat"]);
    assert.equal(Buffer.concat(boxes.map(({ data }) => data)).compare(stream), 0);
  }
});

test("a size no box can have is refused", () => {
  assert.throws(() => new BoxReader().push(new Uint8Array([0, 0, 0, 4, 1, 2, 3, 4])), /size: 4/);
  assert.throws(() => new BoxReader().push(new Uint8Array([255, 0, 0, 0, 1, 2, 3, 4])), /size/);
});

test("the origin's clock is read from prft, versions 0 and 1", () => {
  // 2026-01-01T00:00:00.500Z in NTP format (RFC 5905 §6): seconds since 1900, then fractions.
  const wall = Date.UTC(2026, 0, 1, 0, 0, 0, 500);
  const ntp = Buffer.alloc(8);
  ntp.writeUInt32BE(Math.floor(wall / 1000) + 2_208_988_800);
  ntp.writeUInt32BE(2 ** 31, 4);
  const v0 = box("prft", [0, 0, 0, 0], [0, 0, 0, 2], ntp, [0, 0, 0, 9]);
  assert.deepEqual(producerTime(new Uint8Array(v0)), { track: 2, wallMs: wall, media: 9 });
  const v1 = box("prft", [1, 0, 0, 0], [0, 0, 0, 1], ntp, [0, 0, 0, 1, 0, 0, 0, 0]);
  assert.deepEqual(producerTime(new Uint8Array(v1)), { track: 1, wallMs: wall, media: 2 ** 32 });
});

test("timescales are read from moov", () => {
  const tkhd = (id) => box("tkhd", [0, 0, 0, 0], Buffer.alloc(8), [0, 0, 0, id]);
  const mdhd = box("mdhd", [0, 0, 0, 0], Buffer.alloc(8), [0, 1, 95, 144]);
  const moov = box("moov", box("mvhd", Buffer.alloc(4)), box("trak", tkhd(1), box("mdia", mdhd)), box("trak", tkhd(2)));
  assert.deepEqual([...timescales(new Uint8Array(moov))], [[1, 90_000]]);
  assert.deepEqual([...children(new Uint8Array(moov))].map(({ type }) => type), ["mvhd", "trak", "trak"]);
});

test("the decode time is read from moof, versions 0 and 1", () => {
  const tfhd = box("tfhd", [0, 2, 0, 0], [0, 0, 0, 2]);
  const moof = (...tfdt) => new Uint8Array(box("moof", box("mfhd", Buffer.alloc(8)), box("traf", tfhd, box("tfdt", ...tfdt))));
  assert.deepEqual(decodeTime(moof([0, 0, 0, 0], [0, 0, 1, 0])), { track: 2, media: 256 });
  assert.deepEqual(decodeTime(moof([1, 0, 0, 0], [0, 0, 0, 1, 0, 0, 0, 0])), { track: 2, media: 2 ** 32 });
  assert.equal(decodeTime(new Uint8Array(box("moof"))), null);
});

test("codecs are read from moov as a MIME type names them", () => {
  const track = (entry) => box("trak", box("mdia", box("minf", box("stbl", box("stsd", Buffer.from([0, 0, 0, 0, 0, 0, 0, 1]), entry)))));
  const avc1 = (...profile) => box("avc1", Buffer.alloc(78), box("avcC", [1, ...profile, 0xff]));
  // ISO/IEC 14496-1 §8.3.3: a length takes one to four bytes.
  const esds = (type, specific, length = (n) => [n]) => {
    const decoder = [type, ...Array(12).fill(0), 5, ...length(specific.length), ...specific];
    return box("mp4a", Buffer.alloc(28), box("esds", [0, 0, 0, 0, 3, ...length(3 + 1 + length(0).length + decoder.length), 0, 1, 0, 4, ...length(decoder.length), ...decoder]));
  };
  const long = (n) => [0x80, 0x80, 0x80, n];
  const read = (...entries) => codecs(new Uint8Array(box("moov", box("mvhd"), ...entries.map(track))));
  assert.deepEqual(read(box("Opus", Buffer.alloc(28), box("dOps", Buffer.alloc(11)))), ["opus"]);
  assert.deepEqual(read(avc1(0x64, 0, 0x0a), esds(0x40, [0x12, 0x10], long)), ["avc1.64000a", "mp4a.40.2"]);
  assert.deepEqual(read(esds(0x40, [0x2b, 0x92])), ["mp4a.40.5"]);
  assert.deepEqual(read(esds(0x40, [0xf9, 0x48])), ["mp4a.40.42"], "an escaped object type");
  assert.deepEqual(read(esds(0x6b, [])), ["mp4a.6b"]);
  const hvc1 = (hvcC) => box("hvc1", Buffer.alloc(78), box("hvcC", Buffer.from(hvcC, "hex")));
  assert.deepEqual(read(hvc1("0101600000009000000000003f")), ["hvc1.1.6.L63.90"]);
  assert.deepEqual(read(hvc1("0164600000009000" + "0a00000099")), ["hvc1.A4.6.H153.90.0.A"]);
  const av01 = (...av1C) => box("av01", Buffer.alloc(78), box("av1C", av1C));
  assert.deepEqual(read(av01(0x81, 0x01, 0x0c, 0)), ["av01.0.01M.08"]);
  assert.deepEqual(read(av01(0x81, 0x2d, 0xe0, 0)), ["av01.1.13H.12"]);
  assert.deepEqual(read(box("vp09", Buffer.alloc(78))), ["vp09"]);
  assert.throws(() => read(box("avc1", Buffer.alloc(78))), /has no avcC/);
});

test("a box of 16 MiB comes out whole, and costs no more than its bytes", () => {
  const whole = box("mdat", Buffer.alloc(16 << 20, 7));
  const reader = new BoxReader();
  const boxes = [];
  const began = performance.now();
  for (let at = 0; at < whole.length; at += 4096) boxes.push(...reader.push(new Uint8Array(whole.subarray(at, at + 4096))));
  assert.deepEqual(boxes.map(({ data }) => data.length), [whole.length]);
  // Joined at each chunk, 32 GB would be copied.
  assert.ok(performance.now() - began < 2_000);
});
