//! What the recorders have stored: the lines of their index files, merged.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    fmt,
    ops::Range,
    sync::Arc,
};

use aws_lc_rs::digest::{SHA256, digest};
use longspan_media::recording::{self as media, Format};
use longspan_proto::{
    control::Publication,
    ids::{Generation, Stream, Track},
    text::hex,
};
use serde::{Deserialize, Serialize};

/// The last line of an index file, without which it is truncated.
const END: &str = "{\"t\":\"end\"}\n";

/// Entries with a later time (the year 2255, in µs), or a larger duration or size, are ignored.
const MAX_TIME: u64 = 1 << 53;
const MAX_SIZE: u64 = 1 << 36;

/// A line of an index file: one piece of data.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "t", rename_all = "lowercase")]
pub enum Entry {
    /// Media.
    Segment(Segment),
    /// Messages, or a snapshot of the room's state.
    Messages(Messages),
}

/// A line of the merged index that has no data.
#[derive(Serialize, Deserialize)]
#[serde(tag = "t", rename_all = "lowercase")]
enum Note {
    Published(Publication),
    Sequel(Sequel),
}

/// A recording of what was stored after the end of another one's class. Times are Unix ms.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Sequel {
    /// Its ID.
    pub id: String,
    /// Its beginning.
    pub started_ms: u64,
    /// Its end.
    pub ended_ms: u64,
    /// What it has.
    pub generations: BTreeSet<(Stream, Generation)>,
}

/// The [pack](crate::pack) that has an entry's data, and where that begins in it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Packed(pub Arc<str>, pub u64);

/// Where a segment is in its stream. The same at all recorders.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position(pub Generation, pub u64, pub u32);

/// One copy of a segment. Times are in µs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Segment {
    /// Identifies the copy. In format 1 it is the object, relative to the recording.
    pub path: String,
    /// In format 2, unless it is still in the spool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pack: Option<Packed>,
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
    /// Its group continues in the next piece.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub continues: bool,
    /// Its decoder configs.
    pub format: Arc<Format>,
    /// Its size.
    pub bytes: u64,
    /// The bytes before its first sample.
    pub header: u64,
    /// Its hash, in hex.
    pub sha256: String,
    /// It was found to be missing or different.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub damaged: bool,
}

/// Lines of [`pages`](crate::pages). One without any is a mark: a recorder began or ceased to follow the messages then.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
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
    /// As in [`Segment`].
    pub path: String,
    /// As in [`Segment`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pack: Option<Packed>,
    /// Its size.
    pub bytes: u64,
    /// It was found to be missing or truncated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub damaged: bool,
}

/// See the [module](self).
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Index {
    /// The copies of each segment, the best first.
    pub streams: BTreeMap<Stream, BTreeMap<Position, Vec<Segment>>>,
    /// By time and path.
    pub messages: BTreeMap<(u64, String), Messages>,
    /// What was published, by stream and generation. Empty until the recording is finished.
    pub published: BTreeMap<(Stream, u64), Publication>,
    /// The part of each pack that has messages.
    message_ranges: BTreeMap<Arc<str>, Range<u64>>,
    /// So that segments share them.
    formats: BTreeSet<Arc<Format>>,
    /// The segments that belong to a later class, by path.
    pub later: BTreeMap<String, Segment>,
    /// The recordings that have got such segments.
    pub sequels: Vec<Sequel>,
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

/// The name under which a further audio track of a stream is stored: `@TRACK@STREAM`, which no user can publish. None if that
/// is too long.
pub fn track_name(stream: &Stream, track: &Track) -> Option<Stream> {
    format!("@{track}@{stream}").parse().ok()
}

/// The reverse of [`track_name`]: the stream that was published, and the track unless it is the first.
pub fn published_as(stored: &str) -> (&str, Option<&str>) {
    match stored.strip_prefix('@').and_then(|it| it.split_once('@')) {
        Some((track, stream)) => (stream, Some(track)),
        None => (stored, None),
    }
}

/// An index file of these lines.
pub fn file(mut lines: Vec<u8>) -> Vec<u8> {
    lines.extend_from_slice(END.as_bytes());
    lines
}

/// The reverse of [`file()`]; none if the file is truncated.
pub fn whole_lines(file: &[u8]) -> Option<&[u8]> {
    file.strip_suffix(END.as_bytes())
}

fn place<'a>(path: &'a str, pack: &'a Option<Packed>, bytes: u64) -> (&'a str, Range<u64>) {
    match pack {
        Some(Packed(object, offset)) => (object, *offset..offset + bytes),
        None => (path, 0..bytes),
    }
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
            pack: None,
            stream: stream.clone(),
            position,
            at: cut.at,
            duration: cut.duration,
            frames: cut.frames,
            lost_after: cut.lost_after,
            continues: cut.continues,
            format: Arc::new(cut.format.clone()),
            bytes: cut.data.len() as u64,
            header: cut.header as u64,
            sha256,
            damaged: false,
        })
    }

    /// What identifies it.
    pub fn path(&self) -> &str {
        match self {
            Entry::Segment(it) => &it.path,
            Entry::Messages(it) => &it.path,
        }
    }

    /// The object that has its data, and where.
    pub fn place(&self) -> (&str, Range<u64>) {
        match self {
            Entry::Segment(it) => it.place(),
            Entry::Messages(it) => it.place(),
        }
    }

    /// The size of its data.
    pub fn size(&self) -> u64 {
        match self {
            Entry::Segment(it) => it.bytes,
            Entry::Messages(it) => it.bytes,
        }
    }

    pub(crate) fn pack_mut(&mut self) -> &mut Option<Packed> {
        match self {
            Entry::Segment(it) => &mut it.pack,
            Entry::Messages(it) => &mut it.pack,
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
        let offset = |pack: &Option<Packed>| pack.as_ref().map_or(0, |pack| pack.1);
        let (times, sizes) = match self {
            Entry::Segment(it) => (
                [it.at, it.lost_after.unwrap_or(0), it.position.1],
                [it.duration, it.bytes, it.header, offset(&it.pack)],
            ),
            Entry::Messages(it) => (
                [it.from_ms, it.to_ms, 0],
                [it.bytes, offset(&it.pack), 0, 0],
            ),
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

impl Messages {
    /// A mark of this edge.
    pub fn mark(edge: &str, at_ms: u64) -> Messages {
        Messages {
            from_ms: at_ms,
            to_ms: at_ms,
            path: format!("copies/{edge}/messages/{at_ms}-{}.jsonl", &sha256(&[])[..8]),
            ..Messages::default()
        }
    }

    /// The object that has its data, and where.
    pub fn place(&self) -> (&str, Range<u64>) {
        place(&self.path, &self.pack, self.bytes)
    }

    /// See [`Messages`].
    pub fn is_mark(&self) -> bool {
        self.bytes == 0
    }
}

impl Segment {
    /// The object that has its data, and where.
    pub fn place(&self) -> (&str, Range<u64>) {
        place(&self.path, &self.pack, self.bytes)
    }

    /// Whether no segment is missing between it and `next`.
    pub fn is_followed_by(&self, next: Position) -> bool {
        next.follows(self.position) && (!self.continues || next.1 == self.position.1)
    }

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
        for line in file.split(|byte| *byte == b'\n') {
            if let Ok(entry) = serde_json::from_slice(line) {
                self.add(entry);
            } else if let Ok(note) = serde_json::from_slice(line) {
                match note {
                    Note::Published(publication) => self.add_publication(publication),
                    Note::Sequel(sequel) => self.sequels.push(sequel),
                }
            }
        }
        whole_lines(file).is_some()
    }

    /// The decoder configs of its segments.
    pub fn formats(&self) -> impl Iterator<Item = &Format> {
        self.formats.iter().map(|format| &**format)
    }

    /// Whether it has no entry.
    pub fn is_empty(&self) -> bool {
        self.streams.is_empty() && self.messages.is_empty()
    }

    /// Adds an entry. One that is known is only replaced if it is in a pack now.
    pub fn add(&mut self, entry: Entry) {
        match entry {
            entry if !entry.is_plausible() => {}
            Entry::Messages(messages) => {
                if let Some(Packed(object, _)) = &messages.pack {
                    let own = messages.place().1;
                    let all = self
                        .message_ranges
                        .entry(object.clone())
                        .or_insert(own.clone());
                    *all = all.start.min(own.start)..all.end.max(own.end);
                }
                let key = (messages.from_ms, messages.path.clone());
                if messages.pack.is_some() || !self.messages.contains_key(&key) {
                    self.messages.insert(key, messages);
                }
            }
            Entry::Segment(mut segment) => {
                match self.formats.get(&segment.format) {
                    Some(known) => segment.format = known.clone(),
                    None => drop(self.formats.insert(segment.format.clone())),
                }
                let stream = self.streams.entry(segment.stream.clone()).or_default();
                let copies = stream.entry(segment.position).or_default();
                copies.retain(|known| known.path != segment.path || segment.pack.is_none());
                if copies.iter().all(|it| it.path != segment.path) {
                    copies.reserve_exact(1);
                    copies.push(segment);
                    copies.sort_by_key(Segment::rank);
                }
            }
        }
    }

    /// Adds entries.
    pub fn extend(&mut self, entries: Vec<Entry>) {
        entries.into_iter().for_each(|entry| self.add(entry));
    }

    /// Adds what was published, unless it is known better.
    pub fn add_publication(&mut self, new: Publication) {
        let times = [new.start_ms, new.end_ms].into_iter();
        let is_plausible = times.chain(new.skipped_ms.clone()).all(|ms| ms < MAX_TIME);
        let Some(stream) = new.stream.parse().ok().filter(|_| is_plausible) else {
            return;
        };
        let key = (stream, new.generation);
        if self
            .published
            .get(&key)
            .is_none_or(|known| new.is_exact && !known.is_exact)
        {
            self.published.insert(key, new);
        }
    }

    /// The part of a pack that has messages.
    pub fn messages_in(&self, object: &str) -> Option<Range<u64>> {
        self.message_ranges.get(object).cloned()
    }

    /// Notes that messages cannot be read.
    pub fn mark_damaged(&mut self, messages: &Messages) {
        let key = (messages.from_ms, messages.path.clone());
        self.messages
            .entry(key)
            .and_modify(|known| known.damaged = true);
    }

    /// Has all entries tried again.
    pub fn forget_damage(&mut self) {
        self.messages.values_mut().for_each(|it| it.damaged = false);
        for copies in self.streams.values_mut().flat_map(BTreeMap::values_mut) {
            copies.iter_mut().for_each(|copy| copy.damaged = false);
            copies.sort_by_key(Segment::rank);
        }
    }

    /// The objects that have its entries' data, some of them several times.
    pub fn objects(&self) -> impl Iterator<Item = String> {
        let segments = self.segments().map(|it| it.place().0);
        let messages = self.messages.values().map(|it| it.place().0);
        segments.chain(messages).map(str::to_owned)
    }

    /// Moves the generations that begin after this time to [`later`](Index::later).
    pub fn separate_later(&mut self, at_ms: u64) {
        for positions in self.streams.values_mut() {
            let mut earlier = BTreeSet::new();
            positions.retain(|Position(generation, ..), copies| {
                if copies.iter().any(|it| it.at / 1_000 <= at_ms) {
                    earlier.insert(*generation);
                } else if !earlier.contains(generation) {
                    let copies = copies.drain(..).map(|it| (it.path.clone(), it));
                    self.later.extend(copies);
                }
                earlier.contains(generation)
            });
        }
        self.streams.retain(|_, positions| !positions.is_empty());
    }

    /// Forgets generations, with their further audio tracks.
    pub fn remove_generations(&mut self, is_removed: impl Fn(&str, Generation) -> bool) {
        let stays = |stored: &Stream, generation| !is_removed(published_as(stored).0, generation);
        self.streams.retain(|stream, positions| {
            positions.retain(|position, _| stays(stream, position.0));
            !positions.is_empty()
        });
        self.later.retain(|_, it| stays(&it.stream, it.position.0));
        (self.published).retain(|(stream, number), _| stays(stream, Generation(*number)));
        for sequel in &mut self.sequels {
            sequel.generations.retain(|it| stays(&it.0, it.1));
        }
    }

    /// Removes the objects that have neither the best copy of a segment nor messages, and returns them.
    pub fn remove_duplicates(&mut self, is_needed: impl Fn(&str) -> bool) -> Vec<String> {
        let mut unused = BTreeSet::from_iter(self.objects());
        unused.extend(self.later.values().map(|it| it.place().0.to_owned()));
        let best = self.streams.keys().flat_map(|name| self.best(name));
        let messages = self.messages.values().map(|it| it.place().0);
        for object in best.map(|it| it.place().0).chain(messages) {
            unused.remove(object);
        }
        unused.retain(|object| !is_needed(object));
        for copies in self.streams.values_mut().flat_map(BTreeMap::values_mut) {
            copies.retain(|copy| !unused.contains(copy.place().0));
        }
        unused.into_iter().collect()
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
            .chain(self.messages.values().map(|it| it.bytes))
            .sum()
    }

    /// All entries as one index file.
    pub fn write(&self) -> Vec<u8> {
        let segments = self.segments().cloned().map(Entry::Segment);
        let messages = self.messages.values().cloned().map(Entry::Messages);
        let mut lines = Vec::new();
        (segments.chain(messages)).for_each(|it| lines.append(&mut it.line()));
        let published = self.published.values().cloned().map(Note::Published);
        for note in published.chain(self.sequels.iter().cloned().map(Note::Sequel)) {
            serde_json::to_writer(&mut lines, &note).expect("all keys are text");
            lines.push(b'\n');
        }
        file(lines)
    }

    pub(crate) fn segments(&self) -> impl Iterator<Item = &Segment> {
        self.streams.values().flat_map(BTreeMap::values).flatten()
    }
}
