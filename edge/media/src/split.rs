//! Samples that are larger than a frame may be travel as several frames of their group.
//!
//! ```text
//! varint   the part's number, from 0
//! varint   2^30 - 1, in the place of a decoder config's length. No config is that long, so edges of
//!          versions without parts drop the group.
//! varint   how many parts follow
//! bytes    the next part of the sample's payload (see `payload`)
//! ```

use std::collections::BTreeMap;

use bytes::{BufMut, BytesMut};
use longspan_proto::wire::{Frame, MAX_FRAME, Writer, peek_varint};

use super::{Kind, PayloadError, Sample, payload::MAX_SAMPLE};

/// Marks a part, in the place of the decoder config's length.
const MARKER: u64 = (1 << 30) - 1;

/// The most payload bytes of a part, beside its header.
const MAX_PART: usize = MAX_FRAME - 16;

/// The most groups of one track with unfinished samples. The relay has a bound, too. When full, the
/// oldest group is forgotten.
const MAX_GROUPS: usize = 64;

/// Splits a frame whose payload is longer than [`MAX_FRAME`].
pub fn split(frame: Frame) -> Vec<Frame> {
    if frame.payload.len() <= MAX_FRAME {
        return vec![frame];
    }
    let parts = frame.payload.chunks(MAX_PART);
    let last = parts.len() as u64 - 1;
    let part_frame = |(number, part): (u64, &[u8])| {
        let mut payload = BytesMut::with_capacity(part.len() + 16);
        payload.varint(number);
        payload.varint(MARKER);
        payload.varint(last - number);
        payload.put_slice(part);
        Frame {
            payload: payload.freeze(),
            ..frame.clone()
        }
    };
    (0..).zip(parts).map(part_frame).collect()
}

/// A part of a large sample's payload.
struct Part<'a> {
    number: u64,
    /// How many parts follow.
    remaining: u64,
    bytes: &'a [u8],
}

impl Part<'_> {
    /// `None` if the payload is a whole sample.
    fn parse(payload: &[u8]) -> Option<Part<'_>> {
        let (number, first) = peek_varint(payload)?;
        let (marker, second) = peek_varint(&payload[first..])?;
        if marker != MARKER {
            return None;
        }
        let at = first + second;
        let (remaining, third) = peek_varint(&payload[at..])?;
        let bytes = &payload[at + third..];
        Some(Part {
            number,
            remaining,
            bytes,
        })
    }
}

/// Makes samples of one track's frames, and counts samples instead of frames.
#[derive(Debug)]
pub struct Reassembler {
    kind: Kind,
    /// Groups that had split samples.
    groups: BTreeMap<u64, Group>,
}

#[derive(Debug, Default)]
struct Group {
    /// How many more frames than samples came.
    extra: u64,
    /// The unfinished sample.
    payload: BytesMut,
    /// How many parts of it came.
    parts: u64,
}

impl Reassembler {
    /// For a track of this kind.
    pub fn new(kind: Kind) -> Reassembler {
        Reassembler {
            kind,
            groups: BTreeMap::new(),
        }
    }

    /// The index of the sample that begins with this frame of a group.
    pub fn sample_index(&self, group: u64, frame: u64) -> u64 {
        let extra = self.groups.get(&group).map_or(0, |group| group.extra);
        frame.saturating_sub(extra)
    }

    /// Takes the next frame of a group. Returns a sample and its index when the sample is complete.
    pub fn push(
        &mut self,
        group: u64,
        index: u64,
        mut frame: Frame,
    ) -> Result<Option<(u64, Sample)>, PayloadError> {
        let Some(part) = Part::parse(&frame.payload) else {
            let index = self.sample_index(group, index);
            return Ok(Some((index, Sample::from_frame(self.kind, &frame)?)));
        };
        if self.groups.len() == MAX_GROUPS && !self.groups.contains_key(&group) {
            self.groups.pop_first();
        }
        let group = self.groups.entry(group).or_default();
        if part.number == 0 {
            group.payload = BytesMut::new();
            group.parts = 0;
        }
        if part.number != group.parts || group.payload.len() + part.bytes.len() > MAX_SAMPLE {
            return Err(PayloadError::Pieces { kind: self.kind });
        }
        group.payload.extend_from_slice(part.bytes);
        group.parts += 1;
        if part.remaining > 0 {
            group.extra += 1;
            return Ok(None);
        }
        group.parts = 0;
        frame.payload = std::mem::take(&mut group.payload).freeze();
        let index = index.saturating_sub(group.extra);
        Ok(Some((index, Sample::from_frame(self.kind, &frame)?)))
    }

    /// The group has ended.
    pub fn end(&mut self, group: u64) {
        self.groups.remove(&group);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::testing;

    fn sample(len: usize) -> Sample {
        Sample {
            composition: 80_000,
            config: Some(Bytes::from_static(b"config")),
            data: (0..len).map(|n| (n / 251) as u8).collect(),
            ..testing::sample(Kind::Video, 40, true)
        }
    }

    fn frames(len: usize) -> Vec<Frame> {
        split(sample(len).to_frame().unwrap())
    }

    #[test]
    fn large_samples_are_joined_and_counted_once() {
        let mut reassembler = Reassembler::new(Kind::Video);
        let sizes = [9, 3 * MAX_FRAME, 7, MAX_FRAME + 1, MAX_SAMPLE - 64];
        let all: Vec<Frame> = sizes.into_iter().flat_map(frames).collect();
        assert!(all.iter().all(|frame| frame.payload.len() <= MAX_FRAME));
        let joined: Vec<(u64, Sample)> = (0..)
            .zip(all)
            .filter_map(|(index, frame)| reassembler.push(3, index, frame).unwrap())
            .collect();
        let expected: Vec<(u64, Sample)> = (0..).zip(sizes.map(sample)).collect();
        assert!(joined == expected);
    }

    #[test]
    fn groups_do_not_mix() {
        let mut reassembler = Reassembler::new(Kind::Video);
        let (one, two) = (frames(MAX_FRAME), frames(MAX_FRAME));
        assert_eq!(reassembler.push(1, 0, one[0].clone()), Ok(None));
        assert_eq!(reassembler.push(2, 0, two[0].clone()), Ok(None));
        assert!(reassembler.push(1, 1, one[1].clone()).unwrap().is_some());
        let next = (
            reassembler.sample_index(1, 2),
            reassembler.sample_index(3, 2),
        );
        assert_eq!(next, (1, 2));
        reassembler.end(2);
        // The first part is gone.
        assert!(reassembler.push(2, 1, two[1].clone()).is_err());
    }

    #[test]
    fn parts_out_of_order_are_refused() {
        let mut reassembler = Reassembler::new(Kind::Video);
        let parts = frames(3 * MAX_FRAME);
        reassembler.push(1, 0, parts[0].clone()).unwrap();
        let skipped = reassembler.push(1, 1, parts[2].clone());
        assert_eq!(skipped, Err(PayloadError::Pieces { kind: Kind::Video }));
    }
}
