//! A segment in a window.

use bytes::Bytes;

use super::{Name, Part, Segment};

/// A segment, or the parts that are here of one.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) segment: Segment,
    /// The name of the segment's init segment.
    pub(super) init: Name,
    pub(super) parts: Vec<HeldPart>,
}

/// A part of it.
#[derive(Debug)]
pub(super) struct HeldPart {
    pub(super) duration: u64,
    pub(super) independent: bool,
    pub(super) data: Bytes,
}

impl Entry {
    pub(super) fn new(segment: Segment) -> Entry {
        Entry {
            init: Name::of_init(&segment.init),
            segment,
            parts: Vec::new(),
        }
    }

    /// Adds its next part.
    pub(super) fn push(&mut self, part: Part) {
        self.segment = part.segment;
        self.parts.push(HeldPart {
            duration: part.duration,
            independent: part.independent,
            data: part.data,
        });
    }

    /// Completes it. Its parts share the segment's memory from now on.
    pub(super) fn complete(&mut self, segment: Segment) {
        let mut offset = 0;
        for part in &mut self.parts {
            let end = offset + part.data.len();
            part.data = segment.data.slice(offset..end);
            offset = end;
        }
        self.segment = segment;
    }

    /// Whether it is the segment with this generation and number.
    pub(super) fn is(&self, segment: &Segment) -> bool {
        (self.segment.generation, self.segment.sequence) == (segment.generation, segment.sequence)
    }

    /// The segment's name.
    pub(super) fn name(&self) -> Name {
        Name::Segment {
            generation: self.segment.generation,
            sequence: self.segment.sequence,
        }
    }

    /// The name of one of its parts.
    pub(super) fn part(&self, index: usize) -> Name {
        let Segment {
            generation,
            sequence,
            ..
        } = self.segment;
        Name::Part {
            generation,
            sequence,
            index,
        }
    }

    /// Its size.
    pub(super) fn bytes(&self) -> usize {
        match self.segment.data.len() {
            0 => self.parts.iter().map(|part| part.data.len()).sum(),
            // The parts share its memory.
            bytes => bytes,
        }
    }
}
