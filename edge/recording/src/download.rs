//! MP4 files of several objects: a stream, whose header is never stored, and a recording's export.

use std::{ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use longspan_media::{Kind, fmp4::Movie, recording::Format};
use longspan_proto::control::StoredExport;
use tokio::time::Instant;

use crate::{
    archive::Archive,
    compatible::Compatible,
    index::{Position, Segment, sha256},
    replay_error::ReplayError,
    storage::StoreError,
    timeline::placed,
};

/// Concurrent requests for segments' headers, of a few kB each.
const HEADERS: usize = 64;
/// Segments that are converted at once for one download.
const CONVERTED: usize = 4;
/// Segments that are read ahead of the user.
const READ_AHEAD: usize = 3;

/// The size of an export's objects, and of the pieces in which they are read.
pub const EXPORT_OBJECT: u64 = 16 << 20;
const EXPORT_PIECE: u64 = 2 << 20;

/// The objects of an export, with their places in its file.
pub fn export_objects(
    &StoredExport { number, bytes }: &StoredExport,
) -> impl Iterator<Item = (String, Range<u64>)> + use<> {
    let place = move |index: u64| index * EXPORT_OBJECT..bytes.min((index + 1) * EXPORT_OBJECT);
    (0..bytes.div_ceil(EXPORT_OBJECT))
        .map(move |index| (format!("export/{number}-{index}"), place(index)))
}

/// A seekable MP4 file.
pub struct Download {
    archive: Arc<Archive>,
    /// It has the segments if they are converted.
    compatible: Option<Arc<Compatible>>,
    header: Bytes,
    /// With their places in the file.
    segments: Vec<(Range<u64>, Piece)>,
    /// Changes with the content.
    pub etag: String,
}

enum Piece {
    Segment(Box<Segment>),
    Silence(Bytes),
    Object(String, Range<u64>),
}

impl Download {
    /// The recording's export, if it has one.
    pub(crate) fn export(archive: Arc<Archive>) -> Option<Download> {
        let export = archive.recording.export?;
        let pieces = export_objects(&export).flat_map(|(path, object)| {
            object
                .clone()
                .step_by(EXPORT_PIECE as usize)
                .map(move |start| {
                    let end = object.end.min(start + EXPORT_PIECE);
                    (
                        start..end,
                        Piece::Object(path.clone(), start - object.start..end - object.start),
                    )
                })
        });
        Some(Download {
            compatible: None,
            header: Bytes::new(),
            segments: pieces.collect(),
            etag: format!("\"{}\"", export.number),
            archive,
        })
    }

    /// Of the segments that begin within `time`, in Unix ms. Damaged ones are left out.
    pub(crate) async fn new(
        archive: Arc<Archive>,
        name: &str,
        time: Range<u64>,
    ) -> Result<Download, ReplayError> {
        let headers = stream::iter(positions(&archive, name, time))
            .map(|position| archive.header(name, position))
            .buffered(HEADERS);
        let headers: Vec<_> = headers.try_collect().await?;
        Download::of_headers(archive, None, headers.into_iter().flatten().collect())
    }

    /// The same in H.264 and AAC. If that takes longer than `patience`, another call continues it.
    pub(crate) async fn converted(
        archive: Arc<Archive>,
        compatible: Arc<Compatible>,
        (name, time): (&str, Range<u64>),
        patience: Duration,
    ) -> Result<Download, ReplayError> {
        let (positions, began) = (positions(&archive, name, time), Instant::now());
        let (count, mut headers) = (positions.len(), Vec::new());
        let mut converted = stream::iter(positions)
            .map(|position| compatible.header(name, position))
            .buffered(CONVERTED);
        while let Some(header) = converted.try_next().await? {
            headers.push(header);
            if headers.len() < count && began.elapsed() >= patience {
                return Err(ReplayError::Converting(headers.len() * 100 / count));
            }
        }
        drop(converted);
        let headers = headers.into_iter().flatten().collect();
        Download::of_headers(archive, Some(compatible), headers)
    }

    fn of_headers(
        archive: Arc<Archive>,
        compatible: Option<Arc<Compatible>>,
        headers: Vec<(Segment, Bytes)>,
    ) -> Result<Download, ReplayError> {
        let first = |has: fn(&Segment) -> bool| headers.iter().position(|it| has(&it.0));
        // Converters scale a whole file to the size of its first frame, so the black before the video is left out. That and the
        // silence before the audio were also recorded without knowing the publisher's configs.
        let first_video = first(has_video).unwrap_or(0);
        let video = &headers.get(first_video).ok_or(ReplayError::UnknownFile)?.0;
        let audio = &headers[first(has_audio).unwrap_or(0)].0;
        let main = video.format.with_audio_of(&audio.format);
        let (mut movie, mut segments) = (Movie::default(), Vec::<(Segment, Bytes)>::new());
        for (number, (segment, header)) in headers.into_iter().enumerate() {
            let before = segments.last();
            let follows = before.is_some_and(|(before, _)| before.is_followed_by(segment.position));
            let size = (segment.bytes, segment.duration);
            let own = match number < first_video {
                true => main.with_audio_of(&segment.format),
                false => Format::clone(&segment.format),
            };
            let format = own.with_audio_of(&main);
            let mut catalog = format.catalog();
            (catalog.tracks).retain(|track| number >= first_video || track.kind() == Kind::Audio);
            let silence = if main.continues(&own) {
                let pushed = movie.push(&header, size, &catalog, follows);
                pushed.map(|()| Bytes::new())
            } else if main.continues(&format) && !has_audio(&segment) {
                movie.push_silent(&header, size, &catalog, follows)
            } else {
                return Err(ReplayError::SeveralCodecs);
            };
            if let Ok(silence) = silence {
                segments.push((segment, silence));
            }
        }
        if segments.is_empty() {
            return Err(ReplayError::UnknownFile);
        }
        let header = movie.header();
        let mut end = header.len() as u64;
        let place = |(segment, silence): (Segment, Bytes)| {
            let (start, middle) = (end, end + segment.bytes);
            end = middle + silence.len() as u64;
            let silence = (end > middle).then_some((middle..end, Piece::Silence(silence)));
            std::iter::once((start..middle, Piece::Segment(Box::new(segment)))).chain(silence)
        };
        Ok(Download {
            segments: segments.into_iter().flat_map(place).collect(),
            etag: format!("\"{}\"", &sha256(&header)[..32]),
            archive,
            compatible,
            header,
        })
    }

    /// The file's size.
    pub fn size(&self) -> u64 {
        self.segments.last().map_or(0, |it| it.0.end)
    }

    /// A part of the file.
    pub fn read(
        self: Arc<Self>,
        range: Range<u64>,
    ) -> impl Stream<Item = Result<Bytes, ReplayError>> {
        let (start, end) = (range.start, range.end);
        let within = move |place: &Range<u64>, bytes: Bytes| {
            let offset = |it: u64| (it.clamp(place.start, place.end) - place.start) as usize;
            bytes.slice(offset(start)..offset(end))
        };
        let header = within(&(0..self.header.len() as u64), self.header.clone());
        let first = self.segments.partition_point(|it| it.0.end <= start);
        let last = self.segments.partition_point(|it| it.0.start < end);
        let segment = move |at: usize| {
            let download = self.clone();
            async move {
                let (place, wanted) = match &download.segments[at] {
                    (place, Piece::Segment(wanted)) => (place, wanted),
                    (place, Piece::Silence(bytes)) => return Ok(within(place, bytes.clone())),
                    (place, Piece::Object(path, range)) => {
                        let bytes = download
                            .archive
                            .storage
                            .get_range(path, range.clone())
                            .await?;
                        return match bytes.len() as u64 == range.end - range.start {
                            true => Ok(within(place, bytes)),
                            false => Err(ReplayError::Missing),
                        };
                    }
                };
                let (stream, position) = (&wanted.stream, wanted.position);
                let found = match &download.compatible {
                    Some(compatible) => compatible.segment(stream, position).await?,
                    None => download.archive.segment(stream, position).await?,
                };
                // The copy may have been pruned in favour of an equal one.
                match found {
                    Some((copy, bytes)) if copy.sha256 == wanted.sha256 => Ok(within(place, bytes)),
                    _ => Err(StoreError::Missing(wanted.path.clone()).into()),
                }
            }
        };
        let segments = stream::iter(first..last).map(segment).buffered(READ_AHEAD);
        stream::iter([Ok(header)]).chain(segments)
    }
}

fn positions(archive: &Archive, name: &str, time: Range<u64>) -> Vec<Position> {
    let index = archive.index.read();
    let mut wanted = placed(&index, name);
    wanted.retain(|(at, _)| time.contains(&(at / 1_000)));
    Vec::from_iter(wanted.iter().map(|(_, segment)| segment.position))
}

fn has_video(segment: &Segment) -> bool {
    segment.frames[Kind::Video as usize] > 0 && !segment.format.is_black()
}

fn has_audio(segment: &Segment) -> bool {
    segment.frames[Kind::Audio as usize] > 0
}
