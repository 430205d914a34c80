//! One stream's samples for all viewers at this edge: on one timeline, with video and audio in any case,
//! and muxed once for each format that somebody watches. Does no I/O and reads no clock.

use std::{ops::Range, sync::Arc};

use longspan_media::{
    Catalog, GapFiller, Kind, SPLICE_GAP, STOPPED_AFTER, Sample, Timeline, VideoHold,
    keep_audio_config, opus,
};
use longspan_proto::time::Time;

use super::{
    format::{Format, Frame, Muxer},
    ring::Limits,
    shared_ring::SharedRing,
};
use crate::metrics::dropped;

/// The pauses that are [bridged](Muxing::bridge), in µs. A camera turns black within them.
const BRIDGED: Range<u64> = 200_000..10_000_000;

/// The time between [copies](Muxing::self_contained_copies) of a key frame, in µs.
const COPY_STEP: u64 = 1_000;

/// The state of a stream, through all its generations.
#[derive(Debug)]
pub(super) struct Muxing {
    limits: Limits,
    /// The publisher's catalog.
    published: Option<Arc<Catalog>>,
    /// The viewers' catalog, since the last video key frame.
    viewed: Option<Arc<Catalog>>,
    gap_filler: GapFiller,
    video_hold: VideoHold,
    timeline: Timeline,
    /// The generation's first video key frame has come.
    started: bool,
    /// When the newest video frame came.
    last_video: Time,
    /// No further group of pictures is muxed.
    last_group: bool,
    gop: GopCache,
    outputs: Vec<Output>,
}

/// The frames of one format.
#[derive(Debug)]
struct Output {
    format: Format,
    /// Made with the first sample.
    muxer: Option<Muxer>,
    ring: Arc<SharedRing>,
}

impl Muxing {
    pub(super) fn new(limits: Limits) -> Muxing {
        Muxing {
            limits,
            published: None,
            viewed: None,
            gap_filler: GapFiller::new(&Catalog::default()),
            video_hold: VideoHold::default(),
            timeline: Timeline::new(),
            started: false,
            last_video: Time::ZERO,
            last_group: false,
            gop: GopCache::default(),
            outputs: Vec::new(),
        }
    }

    /// Begins another generation. Viewers get it from its first video key frame on. [`Timeline`] places
    /// it after what they have.
    pub(super) fn begin(&mut self, catalog: Arc<Catalog>) {
        self.timeline.splice();
        self.gap_filler = GapFiller::new(&catalog);
        self.video_hold = VideoHold::default();
        self.published = Some(catalog);
        self.started = false;
    }

    /// Sets the publisher's catalog. Viewers get it with the next video key frame.
    pub(super) fn set_catalog(&mut self, catalog: Arc<Catalog>) {
        if let Some(before) = &self.published {
            self.gap_filler.catalog_changed(before, &catalog);
        }
        self.published = Some(catalog);
    }

    /// Ends the stream before its next video key frame: another edge begins with that one for its viewers.
    pub(super) fn end_with_group(&mut self) {
        self.last_group = true;
    }

    /// Takes the publisher's next sample.
    pub(super) fn push(&mut self, now: Time, mut sample: Sample) {
        match sample.kind {
            Kind::Video => {
                self.video_hold.video(&mut sample);
                self.push_video(now, sample);
            }
            Kind::Audio => {
                let published = self.published.as_ref();
                // Opus comes without a decoder config, but viewers may still have that of AAC.
                let audio = published.and_then(|it| it.audio());
                if audio.is_some_and(|audio| audio.config == opus::CONFIG) {
                    sample.config = Some(opus::CONFIG);
                }
                let black = published.and_then(|it| self.gap_filler.black_frame(&sample, it));
                if let Some(black) = black {
                    self.video_hold.replaced_at(black.timestamp);
                    self.mux(now, black);
                }
                self.repeat_black(now, sample.timestamp);
                if self.gap_filler.accepts_audio(&sample) {
                    self.mux(now, sample);
                } else {
                    dropped("late", 1);
                }
            }
        }
    }

    /// Gives FLV and RTMP more black frames while the publisher has no video. ffmpeg reads 40 before it plays anything.
    fn repeat_black(&mut self, now: Time, timestamp: u64) {
        if let (Some(published), Some(viewed)) = (&self.published, &self.viewed)
            && !published.has(Kind::Video)
            && let Some(mut copy) = self.video_hold.black_copy(timestamp, viewed.video_codec())
        {
            copy.timestamp = self.timeline.map(timestamp);
            for output in &mut self.outputs {
                if matches!(output.format, Format::Flv | Format::Rtmp) {
                    output.push(now, viewed, &copy);
                }
            }
        }
    }

    /// The audio is at `timestamp`, and the video is interrupted until its next key frame.
    pub(super) fn hold_video(&mut self, now: Time, timestamp: u64) {
        let codec = self.published.as_ref().map(|it| it.video_codec());
        if let Some(frame) = codec.and_then(|it| self.video_hold.replacement(timestamp, it)) {
            self.push_video(now, frame);
        }
    }

    fn push_video(&mut self, now: Time, frame: Sample) {
        let timestamp = frame.timestamp;
        self.last_video = now;
        if self.changes_config(&frame) {
            let copies = self.self_contained_copies(timestamp).into_iter().flatten();
            for inserted in copies.chain(self.bridge(&frame)) {
                self.mux(now, inserted);
            }
        }
        self.mux(now, frame);
        if self.started {
            for silence in self.gap_filler.silence_until_video(timestamp) {
                self.mux(now, silence);
            }
        }
    }

    fn changes_config(&self, frame: &Sample) -> bool {
        let viewed = self.viewed.as_ref().and_then(|it| it.video());
        let configs = frame.config.as_ref().filter(|_| frame.key).zip(viewed);
        configs.is_some_and(|(config, viewed)| *config != viewed.config)
    }

    /// Two copies of the last key frame with its parameter sets, for the time before `next`. mpegts.js decodes up to two frames
    /// before a change of the decoder config with the new one, and fails for good if one is a key frame without them.
    fn self_contained_copies(&self, next: u64) -> Option<[Sample; 2]> {
        let last = self.gap_filler.last_video()?;
        let mut frames = self.gop.samples.iter().filter(|it| it.kind == Kind::Video);
        let key = frames.next().filter(|_| frames.nth(1).is_none())?;
        let track = self.viewed.as_ref()?.video()?;
        let config = track.codec().parse_config(&track.config).ok()?;
        let (before, after) = key.data.split_at(config.parameter_sets_offset(&key.data)?);
        let sets = &config.parameter_sets()[..];
        let is_needed = !after.starts_with(sets) && last + 2 * COPY_STEP < next;
        is_needed.then(|| {
            [1, 2].map(|n| Sample {
                timestamp: last + n * COPY_STEP,
                group_start: None,
                data: [before, sets, after].concat().into(),
                ..key.clone()
            })
        })
    }

    /// A copy of a key frame that changes the decoder config after a pause, for the beginning of the pause. mpegts.js
    /// loses the last frame before such a change, and stalls for good if that one is long.
    fn bridge(&self, frame: &Sample) -> Option<Sample> {
        let last = self.gap_filler.last_video()?;
        let follows_pause = BRIDGED.contains(&frame.timestamp.saturating_sub(last));
        follows_pause.then(|| Sample {
            timestamp: last + SPLICE_GAP,
            group_start: None,
            ..frame.clone()
        })
    }

    /// Whether [`fill`](Muxing::fill) has to be called.
    pub(super) fn is_screen(&self) -> bool {
        self.started && self.published.as_ref().is_some_and(|it| it.is_screen)
    }

    /// Continues the silence of a screen without audio between its frames. Players would stall a second for each.
    pub(super) fn fill(&mut self, now: Time) {
        let elapsed = now.saturating_since(self.last_video).as_micros() as u64;
        for silence in self
            .gap_filler
            .silence_after_video(elapsed.min(STOPPED_AFTER))
        {
            self.mux(now, silence);
        }
        self.wake();
    }

    /// Muxes a sample into all formats.
    fn mux(&mut self, now: Time, mut sample: Sample) {
        if sample.is_video_key() {
            if self.last_group {
                return self.close();
            }
            self.update_viewed(&sample);
            self.started = true;
        }
        let Some(catalog) = self.viewed.as_ref().filter(|_| self.started) else {
            return;
        };
        let published_at = sample.timestamp;
        sample.timestamp = self.timeline.map(published_at);
        if let Some(start) = &mut sample.group_start {
            let offset = sample.timestamp.wrapping_sub(published_at);
            start.timestamp = start.timestamp.wrapping_add(offset);
        }
        for output in &mut self.outputs {
            output.push(now, catalog, &sample);
        }
        self.gop.push(sample, self.limits.max_bytes);
    }

    /// Sets the viewers' catalog from this video key frame on. The video's decoder config changes only with a frame
    /// that brings one: the publisher's catalog comes on another track, and may be ahead of the video or behind it.
    fn update_viewed(&mut self, key_frame: &Sample) {
        let Some(published) = &self.published else {
            return;
        };
        let mut next = self.gap_filler.viewer_catalog(published);
        let current = self.viewed.as_ref().filter(|_| self.started);
        let current = current.and_then(|it| it.video()).map(|it| &it.config);
        if let Some(config) = key_frame.config.as_ref().or(current) {
            next.set_config(Kind::Video, config);
        }
        if let Some(viewed) = &self.viewed {
            keep_audio_config(&mut next, viewed);
        }
        if let Some(audio) = next.audio() {
            self.gap_filler.set_audio_config(&audio.config);
        }
        // Players have a decoder for one codec. Their connections end, and those who come back get the new one.
        let codec = self.viewed.as_ref().map(|viewed| viewed.video_codec());
        if codec.is_some_and(|codec| codec != next.video_codec()) {
            self.close();
        }
        if self.viewed.as_deref() != Some(&next) {
            self.viewed = Some(Arc::new(next));
        }
    }

    /// The frames of a format. A format that nobody watched begins with the current group of pictures.
    pub(super) fn subscribe(&mut self, now: Time, format: Format) -> Arc<SharedRing> {
        let known = self.outputs.iter().find(|output| output.format == format);
        if let Some(output) = known {
            return output.ring.clone();
        }
        let mut output = Output {
            format,
            muxer: None,
            ring: Arc::new(SharedRing::new(self.limits)),
        };
        if let Some(catalog) = &self.viewed {
            for sample in &self.gop.samples {
                output.push(now, catalog, sample);
            }
        }
        let ring = output.ring.clone();
        self.outputs.push(output);
        ring
    }

    /// Wakes viewers that wait for the pushed samples.
    pub(super) fn wake(&self) {
        self.outputs.iter().for_each(|output| output.ring.wake());
    }

    /// The number of viewers of all formats.
    pub(super) fn viewers(&self) -> usize {
        self.outputs.iter().map(|it| it.ring.viewers()).sum()
    }

    /// Removes the formats that nobody watches.
    pub(super) fn prune(&mut self) {
        self.outputs
            .retain(|output| Arc::strong_count(&output.ring) > 1);
    }

    /// The stream has ended. Viewers end when they have read the rest.
    pub(super) fn close(&mut self) {
        self.outputs
            .drain(..)
            .for_each(|output| output.ring.close());
    }
}

impl Output {
    fn push(&mut self, now: Time, catalog: &Arc<Catalog>, sample: &Sample) {
        let muxer = self
            .muxer
            .get_or_insert_with(|| Muxer::new(self.format, catalog));
        muxer.set_catalog(catalog);
        self.ring.push(muxer.mux(now, sample));
    }
}

/// The samples since the last video key frame, with which another format can begin at once. They all
/// belong to one catalog.
#[derive(Debug, Default)]
struct GopCache {
    samples: Vec<Sample>,
    bytes: usize,
}

impl GopCache {
    /// Beyond `max_bytes` the cache stays empty until the next key frame.
    fn push(&mut self, sample: Sample, max_bytes: usize) {
        if sample.is_video_key() {
            self.samples.clear();
            self.bytes = 0;
        } else if self.samples.is_empty() {
            return;
        }
        self.bytes += sample.data.len() + Frame::OVERHEAD;
        self.samples.push(sample);
        if self.bytes > max_bytes {
            self.samples = Vec::new();
        }
    }
}

#[cfg(test)]
mod tests;
