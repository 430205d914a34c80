//! A recording's streams in H.264 and AAC. A segment is converted when it is first requested, and the tracks that had to be
//! converted are stored beside its stream. They are a cache: if they are missing or damaged, they are made again.

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;
use longspan_media::{
    Catalog, Kind, Sample, VideoCodec, black_frame,
    fmp4::{self, TrackFormat, TrackRun},
    recording::Format,
};
use longspan_streams::transcoding::Converter;
use parking_lot::Mutex;

use crate::{
    archive::Archive,
    index::{Index, Position, Segment, folder, sha256},
    playlist::init_name,
    replay_error::ReplayError,
    storage::{StoreError, found},
};

/// What the names of converted files begin with, and of those that have black in place of a video that cannot be converted.
pub const PREFIX: &str = "compatible-";
pub const BLACK_PREFIX: &str = "compatible-black-";
/// A piece of a long group is decoded from the group's key frame on. Later pieces than this are not converted.
const LAST_PIECE: u32 = 9;
/// Audio continues in the next segment if that begins at most this far from its end, in µs.
const SEAM: u64 = 500_000;
/// The segments that are tried for an init segment.
const INIT_ATTEMPTS: usize = 3;

/// A track's samples, and where they end in µs.
type Run = (Vec<Sample>, u64);

/// See the [module](self).
pub struct Compatible {
    archive: Arc<Archive>,
    converter: Arc<Converter>,
    /// It replaces video that would have to be converted.
    shows_black: bool,
    /// The headers of converted segments, by the paths of their sources. A download needs all of them.
    headers: Mutex<HashMap<String, (Segment, Bytes)>>,
}

impl Compatible {
    pub fn new(
        archive: Arc<Archive>,
        converter: Arc<Converter>,
        shows_black: bool,
    ) -> Arc<Compatible> {
        Arc::new(Compatible {
            archive,
            converter,
            shows_black,
            headers: Mutex::default(),
        })
    }

    /// None if a stream needs no conversion. Otherwise whether this edge can do it.
    pub fn ability(&self, index: &Index, stream: &str) -> Option<Result<(), String>> {
        let mut formats = Vec::from_iter(index.playable(stream).map(|it| &it.format));
        formats.dedup();
        formats.retain(|format| !is_compatible(format));
        formats.first()?;
        Some(formats.into_iter().try_for_each(|it| self.check(it)))
    }

    /// Why this edge cannot convert a format's video.
    pub fn check(&self, format: &Format) -> Result<(), String> {
        match format.catalog().video() {
            Some(video) if !format.is_compatible(Kind::Video) => {
                self.converter.ffmpeg_for(video).map(drop)
            }
            _ => Ok(()),
        }
    }

    /// The init segment for the segments whose sources have the one with this name.
    pub async fn init(&self, stream: &str, name: &str) -> Result<Bytes, ReplayError> {
        let positions = {
            let index = self.archive.index.read();
            let format = index.formats().find(|format| init_name(format) == name);
            let own = (index.playable(stream)).filter(|it| Some(&*it.format) == format);
            Vec::from_iter(own.map(|it| it.position).take(INIT_ATTEMPTS))
        };
        let mut error = ReplayError::UnknownFile;
        for position in positions {
            match self.header(stream, position).await {
                Ok(Some((segment, _))) => return Ok(fmp4::init(&segment.format.catalog())),
                Ok(None) => {}
                Err(why) => error = why,
            }
        }
        Err(error)
    }

    /// As [`Archive::header`].
    pub async fn header(
        &self,
        stream: &str,
        position: Position,
    ) -> Result<Option<(Segment, Bytes)>, ReplayError> {
        let copies = self.archive.index.read().copies(stream, position);
        let Some(source) = copies.and_then(|copies| copies.into_iter().next()) else {
            return Ok(None);
        };
        if is_compatible(&source.format) {
            return Ok(self.archive.header(stream, position).await?);
        }
        let known = self.headers.lock().get(&source.path).cloned();
        if known.is_some() {
            return Ok(known);
        }
        let Some((segment, data)) = self.segment(stream, position).await? else {
            return Ok(None);
        };
        let header = Bytes::copy_from_slice(&data[..segment.header as usize]);
        let known = (segment, header);
        self.headers.lock().insert(source.path, known.clone());
        Ok(Some(known))
    }

    /// As [`Archive::segment`]. The entry has the format, size and hash of the converted segment.
    pub async fn segment(
        &self,
        stream: &str,
        position: Position,
    ) -> Result<Option<(Segment, Bytes)>, ReplayError> {
        let (source, data) = match self.archive.segment(stream, position).await? {
            Some((source, data)) if !is_compatible(&source.format) => (source, data),
            other => return Ok(other),
        };
        let id = self.archive.recording.id.clone();
        let key = (id, self.path(&source), 0..source.bytes);
        let object = self.archive.cache.get(key, self.load(&source, &data));
        let object = object.await.map_err(|error| match error {
            StoreError::Missing(why) => ReplayError::NotConvertible(why),
            error => error.into(),
        })?;
        let (format, converted) = decode(&object).ok_or(ReplayError::Damaged)?;
        let track = |kind| match source.format.is_compatible(kind) {
            true => read(&data, kind).map(|run| (kind, run)),
            false => read(&converted, kind).map(|run| (kind, run)),
        };
        // The key frames have their parameter sets already.
        let mut catalog = format.catalog();
        catalog.tracks.retain(|track| track.kind() == Kind::Audio);
        let data = write(
            &catalog,
            position,
            [track(Kind::Video)?, track(Kind::Audio)?],
        );
        let segment = Segment {
            format: Arc::new(format),
            bytes: data.len() as u64,
            header: fmp4::header_len(&data).ok_or(ReplayError::Damaged)? as u64,
            sha256: sha256(&data),
            ..source
        };
        Ok(Some((segment, data)))
    }

    /// The object with a segment's converted tracks. [`StoreError::Missing`] says why they cannot be made.
    async fn load(&self, source: &Segment, data: &Bytes) -> Result<Bytes, StoreError> {
        let (storage, path) = (&self.archive.storage, self.path(source));
        // A replay from a recorder's spool continues while the store fails.
        if let Ok(object) = storage.get(&path).await
            && decode(&object).is_some()
        {
            return Ok(object);
        }
        let (mut format, mut runs) = (Format::clone(&source.format), Vec::new());
        if !format.is_compatible(Kind::Video) {
            let run = self.convert_video(source, data).await?;
            let config = run.0.first().and_then(|frame| frame.config.clone());
            format = format.with_h264(&config.unwrap_or_default());
            runs.push((Kind::Video, run));
        }
        if !format.is_compatible(Kind::Audio) {
            format = format.with_converted_audio();
            runs.push((Kind::Audio, self.convert_audio(source, data).await?));
        }
        let object = encode(&format, &write(&format.catalog(), source.position, runs));
        // Until the recording is finished, a better copy of the segment may come.
        if self.archive.recording.finished > 0 {
            let stored = async {
                storage.put(&path, object.clone()).await?;
                // The recording or the stream may have been deleted meanwhile.
                let listed = format!("streams/{}/index.m3u8", folder(&source.stream));
                match found(storage.size(&listed).await)? {
                    Some(_) => Ok(()),
                    None => storage.delete(vec![path.clone()]).await,
                }
            };
            if let Err(why) = stored.await {
                tracing::debug!(%why, path, "cannot store a converted segment");
            }
        }
        Ok(object)
    }

    /// The object with a segment's converted tracks. The number is the version of its content.
    fn path(&self, source: &Segment) -> String {
        let (folder, position) = (folder(&source.stream), source.position);
        let hash = source.sha256.get(..8).unwrap_or_default();
        let suffix = if self.shows_black { "-black" } else { "" };
        format!("streams/{folder}/converted-1/{position}-{hash}{suffix}")
    }

    async fn convert_video(&self, source: &Segment, data: &Bytes) -> Result<Run, StoreError> {
        let (own, end) = read(data, Kind::Video)?;
        let from = own.first().map_or(end, |frame| frame.timestamp);
        if self.shows_black {
            return Ok((vec![black_frame(VideoCodec::H264, from)], end));
        }
        let Position(generation, group, piece) = source.position;
        let without_key_frame = || StoreError::Missing("the segment has no key frame".into());
        if piece > LAST_PIECE {
            return Err(without_key_frame());
        }
        let mut frames = Vec::new();
        for piece in 0..piece {
            let position = Position(generation, group, piece);
            let earlier = self.archive.segment(&source.stream, position).await?;
            frames.extend(read(&earlier.ok_or_else(without_key_frame)?.1, Kind::Video)?.0);
        }
        frames.extend(own);
        let catalog = source.format.catalog();
        let track = catalog.video().ok_or_else(without_key_frame)?;
        let converted = self.converter.video(track, frames, from).await;
        Ok((converted.map_err(StoreError::Missing)?, end))
    }

    async fn convert_audio(&self, source: &Segment, data: &Bytes) -> Result<Run, StoreError> {
        let (packets, end) = read(data, Kind::Audio)?;
        let Some(start) = packets.first().map(|packet| packet.timestamp) else {
            return Ok((packets, end));
        };
        let before = {
            let index = self.archive.index.read();
            let positions = index.streams.get(&source.stream);
            let before = positions.and_then(|all| all.range(..source.position).next_back());
            let before = before.and_then(|(_, copies)| copies.first());
            let before = before.filter(|it| it.is_followed_by(source.position));
            (before.filter(|it| !it.format.is_compatible(Kind::Audio))).map(|it| it.position)
        };
        let mut earlier = None;
        if let Some(before) = before
            && let Some((_, data)) = self.archive.segment(&source.stream, before).await?
        {
            earlier = Some(read(&data, Kind::Audio)?).filter(|run| run.1.abs_diff(start) <= SEAM);
        }
        let (earlier, start) = earlier.unwrap_or((Vec::new(), start));
        let converted = self.converter.audio(earlier, packets, start..end).await;
        converted.map_err(StoreError::Missing)
    }
}

fn is_compatible(format: &Format) -> bool {
    Kind::ALL.into_iter().all(|kind| format.is_compatible(kind))
}

/// A line with the hash of the rest, a line with the format, and the segment.
fn encode(format: &Format, segment: &[u8]) -> Bytes {
    let format = serde_json::to_vec(format).expect("all keys are text");
    let content = [&format[..], segment].join(&b'\n');
    [sha256(&content).as_bytes(), &content].join(&b'\n').into()
}

fn decode(object: &Bytes) -> Option<(Format, Bytes)> {
    let mut lines = object.splitn(3, |byte| *byte == b'\n');
    let (hash, format, segment) = (lines.next()?, lines.next()?, lines.next()?);
    let is_intact = sha256(&object[hash.len() + 1..]).as_bytes() == hash;
    let format = serde_json::from_slice(format).ok().filter(|_| is_intact)?;
    Some((format, object.slice_ref(segment)))
}

fn read(segment: &Bytes, kind: Kind) -> Result<Run, StoreError> {
    let run = fmp4::samples(segment, kind).map_err(|why| StoreError::Missing(why.to_string()))?;
    Ok(run.unwrap_or_default())
}

fn write(catalog: &Catalog, position: Position, runs: impl AsRef<[(Kind, Run)]>) -> Bytes {
    let runs = runs.as_ref().iter().map(|(kind, (samples, end))| TrackRun {
        kind: *kind,
        samples,
        end: *end,
    });
    let (tracks, sequence) = (TrackFormat::new(catalog), position.1 as u32);
    fmp4::segment(&tracks, sequence.wrapping_add(1), &Vec::from_iter(runs))
}
