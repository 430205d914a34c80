//! What the recorders have stored: the lines of their index files, merged.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use aws_lc_rs::digest::{SHA256, digest};
use longspan_media::recording::{self as media, Format};
use longspan_proto::{
    ids::{Generation, Stream},
    text::hex,
};
use serde::{Deserialize, Serialize};

/// The last line of an index file, without which it is truncated.
const END: &str = "{\"t\":\"end\"}\n";

/// Entries with a later time (the year 2255, in µs), or a larger duration or size, are ignored.
const MAX_TIME: u64 = 1 << 53;
const MAX_SIZE: u64 = 1 << 36;

/// A line of an index file: one object.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "t", rename_all = "lowercase")]
pub enum Entry {
    /// Media.
    Segment(Segment),
    /// Messages, or a snapshot of the room's state.
    Messages(Messages),
}

/// Where a segment is in its stream. The same at all recorders.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position(pub Generation, pub u64, pub u32);

/// One copy of a segment. Times are in µs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Segment {
    /// The object, relative to the recording.
    pub path: String,
    /// Its stream.
    pub stream: Stream,
    /// Generation, group and piece.
    pub position: Position,
    /// The wall clock at its first frame.
    pub at: u64,
    /// Until the next one begins.
    pub duration: u64,
    /// The publisher's video and audio frames.
    pub frames: [u32; 2],
    /// Frames are missing after this much of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_after: Option<u64>,
    /// Its decoder configs.
    pub format: Arc<Format>,
    /// The object's size.
    pub bytes: u64,
    /// The bytes before its first sample.
    pub header: u64,
    /// The object's hash, in hex.
    pub sha256: String,
    /// The object was found to be missing or different.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub damaged: bool,
}

/// An object with lines of [`pages`](crate::pages).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Messages {
    /// The earliest and latest time in it, Unix ms.
    pub from_ms: u64,
    /// See `from_ms`.
    pub to_ms: u64,
    /// The first and last sequence number, between which none is missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seqs: Option<(u64, u64)>,
    /// It is one snapshot.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_state: bool,
    /// The object, relative to the recording.
    pub path: String,
    /// Its size.
    pub bytes: u64,
}

/// See the [module](self).
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Index {
    /// The copies of each segment, the best first.
    pub streams: BTreeMap<Stream, BTreeMap<Position, Vec<Segment>>>,
    /// By time.
    pub messages: BTreeSet<Messages>,
    /// So that segments share them.
    formats: BTreeSet<Arc<Format>>,
}

/// The SHA-256 hash in hex.
pub fn sha256(bytes: &[u8]) -> String {
    hex(digest(&SHA256, bytes).as_ref())
}

/// A name as a part of a path, where `.` and `..` have a meaning. No name contains `=`.
pub fn folder(name: &str) -> String {
    match name {
        "." | ".." => format!("={name}"),
        name => name.to_owned(),
    }
}

/// An index file of these lines.
pub fn file(mut lines: Vec<u8>) -> Vec<u8> {
    lines.extend_from_slice(END.as_bytes());
    lines
}

impl Entry {
    /// The entry of a segment that `edge` has cut.
    pub fn segment(
        edge: &str,
        stream: &Stream,
        generation: Generation,
        cut: &media::Segment,
    ) -> Entry {
        let (position, sha256) = (
            Position(generation, cut.group, cut.piece),
            sha256(&cut.data),
        );
        let folder = folder(stream);
        Entry::Segment(Segment {
            // With the hash, so that no object is ever written with other content.
            path: format!(
                "copies/{edge}/media/{folder}/{position}-{}.m4s",
                &sha256[..8]
            ),
            stream: stream.clone(),
            position,
            at: cut.at,
            duration: cut.duration,
            frames: cut.frames,
            lost_after: cut.lost_after,
            format: Arc::new(cut.format.clone()),
            bytes: cut.data.len() as u64,
            header: cut.header as u64,
            sha256,
            damaged: false,
        })
    }

    /// Its object.
    pub fn path(&self) -> &str {
        match self {
            Entry::Segment(it) => &it.path,
            Entry::Messages(it) => &it.path,
        }
    }

    /// Whether its object has this size.
    pub fn has_size(&self, bytes: usize) -> bool {
        match self {
            Entry::Segment(it) => it.bytes == bytes as u64,
            Entry::Messages(it) => it.bytes == bytes as u64,
        }
    }

    /// Its line, with the line feed.
    pub fn line(&self) -> Vec<u8> {
        let mut line = serde_json::to_vec(self).expect("all keys are text");
        line.push(b'\n');
        line
    }

    /// Whether sums of its numbers cannot overflow.
    fn is_plausible(&self) -> bool {
        let (times, sizes) = match self {
            Entry::Segment(it) => ([it.at, it.lost_after.unwrap_or(0)], [it.duration, it.bytes]),
            Entry::Messages(it) => ([it.from_ms, it.to_ms], [it.bytes; 2]),
        };
        times.iter().all(|it| *it < MAX_TIME) && sizes.iter().all(|it| *it < MAX_SIZE)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.0.0, self.1, self.2)
    }
}

impl Position {
    /// The reverse of `to_string`.
    pub fn parse(text: &str) -> Option<Position> {
        let (generation, rest) = text.split_once('-')?;
        let (group, piece) = rest.split_once('-')?;
        let generation = Generation(generation.parse().ok()?);
        Some(Position(
            generation,
            group.parse().ok()?,
            piece.parse().ok()?,
        ))
    }

    /// Whether nothing is missing between `before` and this.
    pub fn follows(self, before: Position) -> bool {
        let is_next = match self.2 {
            0 => before.1.checked_add(1) == Some(self.1),
            piece => (before.1, before.2) == (self.1, piece - 1),
        };
        self.0 == before.0 && is_next
    }
}

impl Segment {
    /// The copy with the lowest rank is the best.
    fn rank(&self) -> (bool, Reverse<[u32; 2]>, bool, String) {
        let is_incomplete = self.lost_after.is_some();
        (
            self.damaged,
            Reverse(self.frames),
            is_incomplete,
            self.path.clone(),
        )
    }
}

impl Index {
    /// Adds the entries of an index file, and skips other lines. Returns whether the file is whole.
    pub fn read(&mut self, file: &[u8]) -> bool {
        let lines = file.split(|byte| *byte == b'\n');
        for entry in lines.filter_map(|line| serde_json::from_slice(line).ok()) {
            self.add(entry);
        }
        file.ends_with(END.as_bytes())
    }

    /// Adds an entry, unless it is known.
    pub fn add(&mut self, entry: Entry) {
        match entry {
            entry if !entry.is_plausible() => {}
            Entry::Messages(messages) => drop(self.messages.insert(messages)),
            Entry::Segment(mut segment) => {
                match self.formats.get(&segment.format) {
                    Some(known) => segment.format = known.clone(),
                    None => drop(self.formats.insert(segment.format.clone())),
                }
                let stream = self.streams.entry(segment.stream.clone()).or_default();
                let copies = stream.entry(segment.position).or_default();
                if copies.iter().all(|it| it.path != segment.path) {
                    copies.reserve_exact(1);
                    copies.push(segment);
                    copies.sort_by_key(Segment::rank);
                }
            }
        }
    }

    /// The copies of a segment that are not known to be damaged, the best first.
    pub fn copies(&self, stream: &str, position: Position) -> Option<Vec<Segment>> {
        let copies = self.streams.get(stream)?.get(&position)?.iter();
        Some(copies.filter(|it| !it.damaged).cloned().collect())
    }

    /// Changes the copies of a segment.
    pub fn change(&mut self, of: &Segment, change: impl FnOnce(&mut Vec<Segment>)) {
        let stream = self.streams.get_mut(&of.stream);
        if let Some(copies) = stream.and_then(|it| it.get_mut(&of.position)) {
            change(copies);
            copies.sort_by_key(Segment::rank);
        }
    }

    /// The best copy of each segment of a stream, which is damaged if all are.
    pub fn best(&self, stream: &str) -> impl Iterator<Item = &Segment> + use<'_> {
        let positions = self.streams.get(stream).into_iter().flatten();
        positions.filter_map(|(_, copies)| copies.first())
    }

    /// The segments of a stream that can be played.
    pub fn playable(&self, stream: &str) -> impl Iterator<Item = &Segment> + use<'_> {
        self.best(stream).filter(|it| !it.damaged)
    }

    /// The size of all objects.
    pub fn bytes(&self) -> u64 {
        let segments = self.segments().map(|it| it.bytes);
        segments
            .chain(self.messages.iter().map(|it| it.bytes))
            .sum()
    }

    /// All entries as one index file.
    pub fn write(&self) -> Vec<u8> {
        let segments = self.segments().cloned().map(Entry::Segment);
        let messages = self.messages.iter().cloned().map(Entry::Messages);
        let mut lines = Vec::new();
        (segments.chain(messages)).for_each(|it| lines.append(&mut it.line()));
        file(lines)
    }

    fn segments(&self) -> impl Iterator<Item = &Segment> {
        self.streams.values().flat_map(BTreeMap::values).flatten()
    }
}
