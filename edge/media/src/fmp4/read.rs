//! Reads the sample tables of a [`segment`](super::segment) back.

use bytes::{Buf, Bytes};

use super::{fragment::trun, track_format::timescale, track_id};
use crate::{Kind, Sample};

/// A segment is not one that [`segment`](super::segment) has written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the segment's header is invalid")]
pub struct InvalidSegment;

/// The samples of one track in a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredRun {
    /// The track.
    pub kind: Kind,
    /// The decode time of the first sample, in the track's units.
    pub time: u64,
    /// Where the first sample's data is in the segment. The others follow.
    pub offset: u64,
    /// The samples.
    pub samples: Vec<StoredSample>,
}

/// An entry of a `trun`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredSample {
    /// In the track's units.
    pub duration: u32,
    /// In bytes.
    pub size: u32,
    /// Decodable without earlier samples.
    pub key: bool,
    /// Presentation time minus decode time.
    pub composition: i32,
}

/// The type and content of each whole box, and where it begins.
fn boxes(all: &[u8]) -> impl Iterator<Item = (&[u8], &[u8], usize)> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let len = all.get(at..)?.try_get_u32().ok()? as usize;
        let (name, content) = all[at..].get(4..len)?.split_at_checked(4)?;
        at += len;
        Some((name, content, at - len))
    })
}

fn find<'a>(all: &'a [u8], name: &[u8]) -> Option<(&'a [u8], usize)> {
    boxes(all).find(|it| it.0 == name).map(|it| (it.1, it.2))
}

/// The number of bytes before a segment's first sample.
pub fn header_len(segment: &[u8]) -> Option<usize> {
    find(segment, b"moof").map(|(moof, at)| at + 8 + moof.len() + 8)
}

/// The runs of a segment, of which the first [`header_len`] bytes are enough.
pub fn runs(segment: &[u8]) -> Result<Vec<StoredRun>, InvalidSegment> {
    let (moof, at) = find(segment, b"moof").ok_or(InvalidSegment)?;
    let trafs = boxes(moof).filter(|it| it.0 == b"traf");
    let runs: Option<_> = trafs.map(|(_, traf, _)| run(traf, at as u64)).collect();
    runs.ok_or(InvalidSegment)
}

/// The decode time at which a segment's first track begins, in µs.
pub fn start_time(segment: &[u8]) -> Option<u64> {
    let first = runs(segment).ok()?.into_iter().next()?;
    u64::try_from(u128::from(first.time) * 1_000_000 / u128::from(timescale(first.kind))).ok()
}

/// The samples of one track of a whole segment, and where the last one ends, in µs. None if it lacks the track.
pub fn samples(segment: &Bytes, kind: Kind) -> Result<Option<(Vec<Sample>, u64)>, InvalidSegment> {
    let Some(run) = runs(segment)?.into_iter().find(|run| run.kind == kind) else {
        return Ok(None);
    };
    let scale = u128::from(timescale(kind));
    let micros = |time: u64| ((u128::from(time) * 1_000_000 + scale / 2) / scale) as u64;
    let (mut time, mut samples) = (run.time, Vec::with_capacity(run.samples.len()));
    let mut rest = segment.get(run.offset as usize..).ok_or(InvalidSegment)?;
    for stored in run.samples {
        let data = (rest.split_off(..stored.size as usize)).ok_or(InvalidSegment)?;
        samples.push(Sample {
            kind,
            composition: stored.composition.into(),
            key: stored.key,
            ..Sample::audio(micros(time), segment.slice_ref(data))
        });
        time = time.saturating_add(stored.duration.into());
    }
    Ok(Some((samples, micros(time))))
}

fn run(traf: &[u8], moof_at: u64) -> Option<StoredRun> {
    const NOT_SYNC: u32 = 1 << 16;
    let id = find(traf, b"tfhd")?.0.get(4..)?.try_get_u32().ok()?;
    let time = find(traf, b"tfdt")?.0.get(4..)?.try_get_u64().ok()?;
    let mut rest = find(traf, b"trun")?.0;
    let mut next = || rest.try_get_u32().ok();
    let (flags, count, offset) = (next()?, next()?, next()?);
    let mut samples = Vec::new();
    for _ in 0..count {
        samples.push(StoredSample {
            duration: next()?,
            size: next()?,
            key: next()? & NOT_SYNC == 0,
            composition: match flags & trun::COMPOSITION {
                0 => 0,
                _ => next()? as i32,
            },
        });
    }
    Some(StoredRun {
        kind: Kind::ALL.into_iter().find(|it| track_id(*it) == id)?,
        time,
        offset: moof_at + u64::from(offset),
        samples,
    })
}
