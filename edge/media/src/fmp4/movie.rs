//! An ordinary MP4 file of segments: a header with the sample tables (§8.6, §8.7), then the segments unchanged as the
//! content of one `mdat`. So any range of the file is a range of the header or of segments.

use bytes::{BufMut, Bytes, BytesMut};

use super::{
    boxes::{put_box, put_full_box},
    fragment::{TrackRun, fragment},
    init::{TrackBox, put_movie_header, put_track},
    read::{InvalidSegment, StoredRun, runs},
    track_format::{TrackFormat, timescale},
};
use crate::{Catalog, Kind, Silence, TrackInfo};

/// Builds the header.
#[derive(Debug, Default)]
pub struct Movie {
    /// By [`Kind`].
    tracks: [Tables; 2],
    /// Of all segments.
    bytes: u64,
    /// Where the last segment ends, in µs.
    end: i128,
    /// Added to the segments' times, in µs.
    offset: i128,
}

#[derive(Debug, Default)]
struct Tables {
    descriptions: Vec<TrackInfo>,
    /// The size of each description's samples.
    bytes: Vec<u64>,
    timescale: u32,
    /// The times of the first and the last sample.
    first: i128,
    clock: i128,
    last_duration: u32,
    /// Counts and values.
    durations: Vec<(u32, u32)>,
    compositions: Vec<(u32, u32)>,
    sizes: Vec<u32>,
    keys: Vec<u32>,
    /// Offset, samples and description.
    chunks: Vec<(u64, u32, u32)>,
}

impl Movie {
    /// Appends a segment of `len` bytes and `duration` µs, given its header. Unless it `follows` the one before on
    /// the same timeline, it is placed at that one's end. All segments must have the same codecs and audio config.
    /// A track that the catalog lacks is left out.
    pub fn push(
        &mut self,
        header: &[u8],
        size: (u64, u64),
        catalog: &Catalog,
        follows: bool,
    ) -> Result<(), InvalidSegment> {
        self.push_runs(runs(header)?, size, catalog, follows)
    }

    /// The same for a segment whose audio is silence with another config than the catalog's. Returns the silence that
    /// replaces it, which must follow the segment in the file.
    pub fn push_silent(
        &mut self,
        header: &[u8],
        (len, duration): (u64, u64),
        catalog: &Catalog,
        follows: bool,
    ) -> Result<Bytes, InvalidSegment> {
        let mut kept = runs(header)?;
        let replaced = kept.pop_if(|run| run.kind == Kind::Audio);
        let silence = replaced.and_then(|run| silent_fragment(&run, catalog));
        if let Some(silence) = &silence {
            kept.extend(runs(silence)?.into_iter().map(|run| StoredRun {
                offset: len + run.offset,
                ..run
            }));
        }
        let silence = silence.unwrap_or_default();
        self.push_runs(
            kept,
            (len + silence.len() as u64, duration),
            catalog,
            follows,
        )?;
        Ok(silence)
    }

    fn push_runs(
        &mut self,
        runs: Vec<StoredRun>,
        (len, duration): (u64, u64),
        catalog: &Catalog,
        follows: bool,
    ) -> Result<(), InvalidSegment> {
        let video = runs.iter().find(|it| it.kind == Kind::Video);
        let start = i128::from(video.ok_or(InvalidSegment)?.time);
        if !follows || self.bytes == 0 {
            self.offset = self.end - start;
        }
        for run in &runs {
            if let Some(track) = catalog.track(run.kind) {
                self.tracks[run.kind as usize].push(run, track, self.offset, self.bytes);
            }
        }
        self.end = start + self.offset + i128::from(duration);
        self.bytes += len;
        Ok(())
    }

    /// What precedes the segments in the file.
    pub fn header(mut self) -> Bytes {
        self.tracks.iter_mut().for_each(Tables::close);
        // The offsets depend on its length, which does not depend on them.
        let len = self.write(0).len();
        self.write(len as u64).freeze()
    }

    fn write(&self, base: u64) -> BytesMut {
        let tracks = || self.tracks.iter().filter(|it| !it.sizes.is_empty());
        let zero = tracks().map(|it| it.ms(it.first)).min().unwrap_or(0);
        let end = tracks().map(|it| it.ms(it.clock)).max().unwrap_or(0);
        let mut out = BytesMut::new();
        put_box(&mut out, b"ftyp", |out| {
            out.put_slice(b"isom\0\0\x02\0isomiso4mp41")
        });
        put_box(&mut out, b"moov", |out| {
            put_movie_header(out, (end - zero) as u32);
            for track in tracks() {
                let header = TrackBox {
                    descriptions: &track.descriptions,
                    timescale: track.timescale,
                    duration: (track.clock - track.first) as u64,
                    delay_ms: (track.ms(track.first) - zero) as u32,
                };
                put_track(out, &header, |out| track.write(out, base));
            }
        });
        // With a 64-bit size (§4.2).
        out.put_slice(b"\0\0\0\x01mdat");
        out.put_u64(self.bytes + 16);
        out
    }
}

impl Tables {
    fn push(&mut self, run: &StoredRun, track: &TrackInfo, offset: i128, base: u64) {
        let (known, own_scale) = match track {
            TrackInfo::Video(_) => {
                let known = self.descriptions.iter().position(|it| it == track);
                (known, timescale(Kind::Video))
            }
            TrackInfo::Audio(audio) => (self.descriptions.first().map(|_| 0), audio.sample_rate),
        };
        let description = known.unwrap_or_else(|| {
            self.descriptions.push(track.clone());
            self.bytes.push(0);
            self.timescale = own_scale.max(1);
            self.descriptions.len() - 1
        });
        let count = run.samples.len() as u32;
        self.chunks
            .push((base + run.offset, count, description as u32 + 1));
        let (from, to) = (i128::from(timescale(run.kind)), i128::from(self.timescale));
        let convert = |time: i128| (time * to + from / 2).div_euclid(from);
        let mut time = i128::from(run.time) + offset * from / 1_000_000;
        for sample in &run.samples {
            if self.sizes.is_empty() {
                (self.first, self.clock) = (convert(time), convert(time));
            } else {
                self.advance((convert(time) - self.clock).clamp(1, i32::MAX.into()) as u32);
            }
            time += i128::from(sample.duration);
            self.last_duration = convert(sample.duration.into()) as u32;
            self.sizes.push(sample.size);
            self.bytes[description] += u64::from(sample.size);
            extend(&mut self.compositions, sample.composition as u32);
            if sample.key && run.kind == Kind::Video {
                self.keys.push(self.sizes.len() as u32);
            }
        }
    }

    fn advance(&mut self, duration: u32) {
        extend(&mut self.durations, duration);
        self.clock += i128::from(duration);
    }

    fn close(&mut self) {
        self.advance(self.last_duration);
        // Players scale the last description to the track's size, so both must be those of most of the video.
        let main = (0..self.bytes.len()).max_by_key(|at| self.bytes[*at]);
        if let Some(main) = main.filter(|main| main + 1 < self.descriptions.len()) {
            self.descriptions.push(self.descriptions[main].clone());
        }
    }

    fn ms(&self, time: i128) -> i128 {
        time * 1_000 / i128::from(self.timescale)
    }

    fn write(&self, out: &mut BytesMut, base: u64) {
        let pairs = |out: &mut BytesMut, (count, value): &(u32, u32)| {
            out.put_u32(*count);
            out.put_u32(*value);
        };
        put_table(out, b"stts", 0, &self.durations, pairs);
        if self.compositions.iter().any(|it| it.1 != 0) {
            let is_signed = self.compositions.iter().any(|it| (it.1 as i32) < 0);
            put_table(out, b"ctts", is_signed.into(), &self.compositions, pairs);
        }
        if !self.keys.is_empty() {
            put_table(out, b"stss", 0, &self.keys, |out, it| out.put_u32(*it));
        }
        let mut changes: Vec<_> = (1..).zip(&self.chunks).collect();
        changes.dedup_by_key(|(_, chunk)| (chunk.1, chunk.2));
        put_table(out, b"stsc", 0, &changes, |out, (number, chunk)| {
            out.put_u32(*number);
            pairs(out, &(chunk.1, chunk.2));
        });
        put_full_box(out, b"stsz", 0, 0, |out| {
            out.put_u64(self.sizes.len() as u64); // no common size, and the count
            self.sizes.iter().for_each(|it| out.put_u32(*it));
        });
        put_table(out, b"co64", 0, &self.chunks, |out, it| {
            out.put_u64(base + it.0)
        });
    }
}

/// Silence in the catalog's audio config, for the time of `run`.
fn silent_fragment(run: &StoredRun, catalog: &Catalog) -> Option<Bytes> {
    let silence = Silence::of(catalog)?;
    // A damaged header must not cause hours of it.
    let longest = timescale(Kind::Audio) / 4;
    let durations = run
        .samples
        .iter()
        .map(|sample| u64::from(sample.duration.min(longest)));
    let [from, to] = [run.time, run.time.checked_add(durations.sum())?]
        .map(|time| (u128::from(time) * 1_000_000 / u128::from(timescale(Kind::Audio))) as u64);
    let samples = Vec::from_iter(silence.between(from, to));
    let run = TrackRun {
        kind: Kind::Audio,
        samples: &samples,
        end: samples.last()?.timestamp + silence.frame_duration(),
    };
    Some(fragment(&TrackFormat::new(catalog), 0, &[run]))
}

/// Appends a value to a run-length table.
fn extend(table: &mut Vec<(u32, u32)>, value: u32) {
    match table.last_mut() {
        Some((count, last)) if *last == value => *count += 1,
        _ => table.push((1, value)),
    }
}

fn put_table<T>(
    out: &mut BytesMut,
    name: &[u8; 4],
    version: u8,
    entries: &[T],
    put: impl Fn(&mut BytesMut, &T),
) {
    put_full_box(out, name, version, 0, |out| {
        out.put_u32(entries.len() as u32);
        entries.iter().for_each(|entry| put(out, entry));
    });
}
