//! Fragments: `moof` and `mdat` (§8.8).

use bytes::{BufMut, Bytes, BytesMut};

use super::{
    TrackFormat,
    boxes::{put_box, put_full_box},
    repeat::decode_times,
    track_id,
};
use crate::{Kind, Sample};

/// Consecutive samples of one track.
#[derive(Debug, Clone, Copy)]
pub struct TrackRun<'a> {
    /// The track.
    pub kind: Kind,
    /// The samples.
    pub samples: &'a [Sample],
    /// The end of the last sample, in µs.
    pub end: u64,
}

/// An HLS segment, or the beginning of one: `styp` and a [`fragment()`].
pub fn segment(format: &TrackFormat, sequence: u32, runs: &[TrackRun<'_>]) -> Bytes {
    let mut out = with_capacity(runs);
    put_box(&mut out, b"styp", |out| {
        out.put_slice(b"msdh\0\0\0\0msdhiso6")
    });
    put_fragment(&mut out, format, sequence, runs);
    out.freeze()
}

/// One fragment with the given runs. Skips runs without samples.
pub fn fragment(format: &TrackFormat, sequence: u32, runs: &[TrackRun<'_>]) -> Bytes {
    let mut out = with_capacity(runs);
    put_fragment(&mut out, format, sequence, runs);
    out.freeze()
}

fn with_capacity(runs: &[TrackRun<'_>]) -> BytesMut {
    let bytes: usize = runs
        .iter()
        .flat_map(|r| r.samples)
        .map(|s| s.data.len())
        .sum();
    let samples: usize = runs.iter().map(|r| r.samples.len()).sum();
    BytesMut::with_capacity(bytes + samples * 16 + 256)
}

/// `trun` flags (§8.8.8.1).
pub(super) mod trun {
    pub const DATA_OFFSET: u32 = 0x1;
    pub const DURATION: u32 = 0x100;
    pub const SIZE: u32 = 0x200;
    pub const FLAGS: u32 = 0x400;
    pub const COMPOSITION: u32 = 0x800;
}

/// Appends one fragment with the given runs.
pub(super) fn put_fragment(
    out: &mut BytesMut,
    format: &TrackFormat,
    sequence: u32,
    runs: &[TrackRun<'_>],
) {
    const DEFAULT_BASE_IS_MOOF: u32 = 0x02_0000;
    let start = out.len();
    // The positions of the data offsets, which are written when the size of the `moof` is known.
    let mut offsets = Vec::with_capacity(runs.len());
    put_box(out, b"moof", |out| {
        put_full_box(out, b"mfhd", 0, 0, |out| out.put_u32(sequence));
        for run in runs {
            let Some(first) = run.samples.first() else {
                continue;
            };
            put_box(out, b"traf", |out| {
                put_full_box(out, b"tfhd", 0, DEFAULT_BASE_IS_MOOF, |out| {
                    out.put_u32(track_id(run.kind));
                });
                let time = format.to_units(run.kind, first.timestamp);
                put_full_box(out, b"tfdt", 1, 0, |out| out.put_u64(time));
                offsets.push((put_run(out, format, run), run));
            });
        }
    });
    let mut data_offset = out.len() - start + 8;
    for (at, run) in offsets {
        // At most the samples of one group number: far below 4 GB.
        out[at..at + 4].copy_from_slice(&(data_offset as u32).to_be_bytes());
        data_offset += run
            .samples
            .iter()
            .map(|s| format.data_len(s))
            .sum::<usize>();
    }
    put_box(out, b"mdat", |out| {
        for sample in runs.iter().flat_map(|run| run.samples) {
            for part in format.data(sample) {
                out.put_slice(part);
            }
        }
    });
}

/// Appends a `trun` (§8.8.8). Returns the position of its data offset.
fn put_run(out: &mut BytesMut, format: &TrackFormat, run: &TrackRun<'_>) -> usize {
    let mut flags = trun::DATA_OFFSET | trun::DURATION | trun::SIZE | trun::FLAGS;
    if run.kind == Kind::Video {
        flags |= trun::COMPOSITION;
    }
    let mut offset = 0;
    // Version 1: composition offsets may be negative.
    put_full_box(out, b"trun", 1, flags, |out| {
        out.put_u32(run.samples.len() as u32);
        offset = out.len();
        out.put_u32(0);
        let units = |micros| format.to_units(run.kind, micros);
        let ends = decode_times(run.samples).skip(1);
        // A `trun` has durations, not times. After a timestamp that goes back, the next durations are
        // shorter until the times fit again.
        let mut time = run.samples.first().map_or(0, |s| units(s.timestamp));
        for (sample, end) in run.samples.iter().zip(ends.chain([run.end])) {
            let duration = u32::try_from(units(end).saturating_sub(time)).unwrap_or(u32::MAX);
            time += u64::from(duration);
            out.put_u32(duration);
            out.put_u32(format.data_len(sample) as u32);
            out.put_u32(sample_flags(sample));
            if run.kind == Kind::Video {
                let offset = sample.composition;
                out.put_i32(offset.clamp(i32::MIN.into(), i32::MAX.into()) as i32);
            }
        }
    });
    offset
}

/// The sample flags (§8.8.3.1).
fn sample_flags(sample: &Sample) -> u32 {
    const DEPENDS: u32 = 1 << 24;
    const DEPENDS_NOT: u32 = 2 << 24;
    const DEPENDED_ON: u32 = 1 << 22;
    const NOT_DEPENDED_ON: u32 = 2 << 22;
    const NOT_SYNC: u32 = 1 << 16;
    let dependents = if sample.discardable {
        NOT_DEPENDED_ON
    } else {
        DEPENDED_ON
    };
    match (sample.kind, sample.key) {
        (Kind::Audio, _) => DEPENDS_NOT,
        (Kind::Video, true) => DEPENDS_NOT | dependents,
        (Kind::Video, false) => DEPENDS | NOT_SYNC | dependents,
    }
}
