//! What one publisher sends, on its way from its session to its publication.

use std::time::Instant;

use longspan_media::{Kind, VideoConfig, h264, vp8};
use longspan_rooms::metrics::rejected;
use longspan_streams::metrics::dropped;
use str0m::{
    Rtc,
    format::Codec,
    media::{KeyframeRequestKind, MediaData, Mid, Rid},
};
use tokio::sync::mpsc;

use super::{
    key_frames::KeyFrameRequests,
    layers::{Layers, Place},
    offer::Lines,
    peer_terms::Publishing,
    speech::Speech,
};

/// How many frames may wait for their publication. Beyond it they are lost, as on a network.
// limit: frames of a WebRTC publisher | connection | Further ones are dropped
pub(super) const MAX_WAITING: usize = 256;

/// A frame, and where to publish it.
pub(crate) struct Received {
    pub(crate) kind: Kind,
    pub(crate) place: Place,
    pub(crate) is_muted: bool,
    pub(crate) data: MediaData,
}

/// Of a key frame, in pixels.
fn picture_size(frame: &MediaData) -> Option<(u32, u32)> {
    match frame.params.spec().codec {
        Codec::Vp8 => Some(
            vp8::Config::parse(vp8::config_of(&frame.data)?)
                .ok()?
                .size(),
        ),
        _ => h264::picture_size(&frame.data),
    }
}

/// Hands a publisher's frames over, and asks it for key frames.
pub(super) struct Receiver {
    lines: Lines,
    media: mpsc::Sender<Received>,
    key_frames: KeyFrameRequests,
    layers: Layers,
    is_audio_muted: bool,
    is_video_muted: bool,
    speech: Speech,
}

impl Receiver {
    pub(super) fn new(lines: Lines, media: mpsc::Sender<Received>) -> Receiver {
        Receiver {
            lines,
            media,
            key_frames: KeyFrameRequests::default(),
            layers: Layers::default(),
            is_audio_muted: false,
            is_video_muted: false,
            speech: Speech::default(),
        }
    }

    pub(super) fn lines(&self) -> Lines {
        self.lines
    }

    /// `lines` may have other sections than before: a track was published or unpublished.
    pub(super) fn set(&mut self, lines: Lines, publishing: &Publishing) {
        if lines.video.map(|it| it.mid) != self.lines.video.map(|it| it.mid) {
            (self.layers, self.key_frames) = Default::default();
        }
        self.lines = lines;
        self.is_audio_muted = publishing.is_audio_muted;
        self.mute_video(publishing.is_video_muted);
        let paused = publishing.paused_layers.iter().map(|name| Rid::from(*name));
        if self.layers.set_paused(paused.collect()) {
            self.key_frames.need();
        }
    }

    pub(super) fn mute_video(&mut self, is_muted: bool) {
        if self.is_video_muted && !is_muted {
            self.key_frames = KeyFrameRequests::default();
        }
        self.is_video_muted = is_muted;
    }

    /// The audio's section and its level, if that has changed.
    pub(super) fn poll_level(&mut self, now: Instant) -> Option<(Mid, f32)> {
        Some((self.lines.audio?.mid, self.speech.poll(now)?))
    }

    /// Takes a frame.
    pub(super) fn receive(&mut self, now: Instant, data: MediaData) {
        let is_video = self.lines.video.is_some_and(|video| video.mid == data.mid);
        let kind = if is_video { Kind::Video } else { Kind::Audio };
        let is_muted = if is_video {
            self.is_video_muted
        } else {
            self.is_audio_muted
        };
        if let Some(level) = data.ext_vals.audio_level.filter(|_| !is_video && !is_muted) {
            self.speech.add(level);
        }
        let mut place = Some(Place::FIRST);
        if is_video {
            let key = data.is_keyframe();
            let pixels = key.then(|| picture_size(&data)).flatten();
            let pixels = pixels.map(|(width, height)| u64::from(width) * u64::from(height));
            place = self.layers.place(now, data.rid, key, pixels);
            if place.is_some_and(|place| place.is_first) {
                self.key_frames.frame(now, key, data.contiguous);
            } else if !data.contiguous {
                self.key_frames.need();
            }
            if self.layers.is_switching() {
                self.key_frames.need();
            }
        }
        if let Some(place) = place
            && let Err(mpsc::error::TrySendError::Full(_)) = self.media.try_send(Received {
                kind,
                place,
                is_muted,
                data,
            })
        {
            rejected("webrtc_overload");
            dropped("webrtc_overload", 1);
            self.key_frames.need();
        }
    }

    /// A viewer needs a key frame.
    pub(super) fn need_key_frame(&mut self) {
        self.key_frames.need();
    }

    /// Asks the browser for a key frame if it is time.
    pub(super) fn request_key_frame(&mut self, rtc: &mut Rtc, now: Instant) {
        if let Some(video) = self.lines.video
            && !self.is_video_muted
            && self.key_frames.poll(now)
        {
            // Fails before the first packet has come; the next frame asks again.
            let layers = self.layers.names().map(Some);
            for layer in layers.chain(self.layers.is_empty().then_some(None)) {
                if let Some(mut writer) = rtc.writer(video.mid) {
                    let _ = writer.request_keyframe(layer, KeyframeRequestKind::Pli);
                }
            }
        }
    }
}
