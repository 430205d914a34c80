//! Removes the video from one viewer's frames. Pure.
//!
//! Audio leaves in runs: a write and an MP4 fragment for each frame would add 70 kbit/s, and runs add 20.

use std::sync::Arc;

use longspan_media::{Catalog, Kind, Sample, black_frame};

use super::format::{Format, Frame, Header, Muxer};

/// How much audio is sent at a time, in µs.
const RUN: u64 = 100_000;

/// The most frames of a run, whatever their timestamps.
const MAX_RUN: usize = 64;

/// The least time between two black frames, in µs.
const BLACK_PERIOD: u64 = 500_000;

/// What takes the video's place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Replacement {
    /// Black frames. Players stop the audio, too, when a track that they know has a gap.
    Black,
    /// The stream has no video track.
    Nothing,
}

/// See the [module](self).
#[derive(Debug)]
pub(super) struct WithoutVideo {
    format: Format,
    replacement: Replacement,
    /// The header of the last frame, and the muxer that belongs to it.
    current: Option<(Arc<Header>, Muxer)>,
    run: Vec<Frame>,
    last_black: Option<u64>,
    /// Muxed, and waiting for the end of the run.
    output: Vec<Frame>,
}

impl WithoutVideo {
    pub(super) fn new(format: Format, replacement: Replacement) -> WithoutVideo {
        WithoutVideo {
            format,
            replacement,
            current: None,
            run: Vec::new(),
            last_black: None,
            output: Vec::new(),
        }
    }

    /// What to send first when black frames replace the video from `frame` on. For FLV these are two of them with the
    /// camera's header: mpegts.js decodes up to two frames before a new header with its decoder config, and fails for good
    /// if one is a key frame of the camera.
    pub(super) fn lead_in(&mut self, frame: &Frame) -> Vec<Frame> {
        if self.format != Format::Flv {
            return Vec::new();
        }
        self.last_black = Some(frame.timestamp);
        let catalog = &frame.header.catalog;
        let mut muxer = Muxer::new(self.format, catalog);
        let black = |timestamp| Frame {
            header: frame.header.clone(),
            ..muxer.mux(
                frame.muxed_at,
                &black_frame(catalog.video_codec(), timestamp),
            )
        };
        [frame.timestamp, frame.timestamp + 1_000].map(black).into()
    }

    /// Whether these frames can join those that wait: a batch has one header.
    pub(super) fn continues_with(&self, header: &Arc<Header>) -> bool {
        let is_same = |(known, _): &(Arc<Header>, Muxer)| Arc::ptr_eq(known, header);
        (self.run.is_empty() && self.output.is_empty())
            || self.current.as_ref().is_some_and(is_same)
    }

    /// Takes the stream's next frame.
    pub(super) fn push(&mut self, frame: &Frame) {
        self.set_header(&frame.header);
        let is_due = |last: u64| frame.timestamp.abs_diff(last) >= BLACK_PERIOD;
        if frame.kind == Kind::Audio {
            self.run.push(frame.clone());
        } else if self.replacement == Replacement::Black && self.last_black.is_none_or(is_due) {
            self.last_black = Some(frame.timestamp);
            self.mux_run();
            let black = black_frame(frame.header.catalog.video_codec(), frame.timestamp);
            if let Some((_, muxer)) = &mut self.current {
                self.output.push(muxer.mux(frame.muxed_at, &black));
            }
        }
    }

    /// The frames to send, if a run is complete.
    pub(super) fn poll(&mut self) -> Vec<Frame> {
        let is_complete = match &self.run[..] {
            [first, .., last] => last.timestamp.abs_diff(first.timestamp) >= RUN,
            _ => false,
        };
        match is_complete || self.run.len() >= MAX_RUN || !self.output.is_empty() {
            true => self.flush(),
            false => Vec::new(),
        }
    }

    /// All frames that wait.
    pub(super) fn flush(&mut self) -> Vec<Frame> {
        self.mux_run();
        std::mem::take(&mut self.output)
    }

    fn mux_run(&mut self) {
        let (Some(first), Some((_, muxer))) = (self.run.first(), &mut self.current) else {
            return;
        };
        let samples: Vec<Sample> = self.run.iter().map(Frame::audio_sample).collect();
        self.output
            .extend(muxer.mux_audio(first.muxed_at, &samples));
        self.run.clear();
    }

    fn set_header(&mut self, header: &Arc<Header>) {
        if matches!(&self.current, Some((known, _)) if Arc::ptr_eq(known, header)) {
            return;
        }
        let mut catalog = Catalog::clone(&header.catalog);
        match self.replacement {
            Replacement::Nothing => {
                catalog.tracks.retain(|track| track.kind() == Kind::Audio);
                catalog.metadata.clear();
            }
            Replacement::Black => {
                if let Some(config) = black_frame(catalog.video_codec(), 0).config {
                    catalog.set_config(Kind::Video, &config);
                }
                // A screen's frames last until the next one.
                catalog.is_screen = true;
            }
        }
        let catalog = Arc::new(catalog);
        let muxer = match self.current.take() {
            Some((_, mut muxer)) => {
                muxer.set_catalog(&catalog);
                muxer
            }
            None => Muxer::new(self.format, &catalog),
        };
        self.current = Some((header.clone(), muxer));
    }
}
