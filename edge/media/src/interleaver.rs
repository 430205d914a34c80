//! Puts the samples of a video and an audio track in timestamp order.

use std::time::Duration;

use longspan_proto::time::Time;

use super::{
    AUDIO_MISSING_AFTER, DroppedFrames, Kind, MAX_WAIT, Sample, TrackEvent, track_queue::TrackQueue,
};

/// Interleaves the samples of a video and an audio track.
///
/// After each [`handle`](Interleaver::handle), and at [`poll_timeout`](Interleaver::poll_timeout),
/// call [`poll`](Interleaver::poll) until it returns `None`.
///
/// A sample waits at most [`MAX_WAIT`] for the other track. It does not wait if the other track's
/// last two timestamps show that its next sample will be later. So samples are in timestamp order
/// unless a track is late; each track's own order is always kept.
///
/// It begins where the video begins: audio that is made of another codec starts with older groups.
#[derive(Debug)]
pub struct Interleaver {
    /// Indexed by [`Kind`]; `None` where the stream has no such track.
    tracks: [Option<TrackQueue>; 2],
    /// The lowest group that counts; `None` before the first video group.
    first: Option<u64>,
    /// Until then video waits for audio longer than [`MAX_WAIT`].
    audio_due: Time,
}

impl Interleaver {
    /// For a stream with these tracks.
    pub fn new(video: bool, audio: bool) -> Interleaver {
        Interleaver {
            tracks: [
                video.then(|| TrackQueue::new(Kind::Video)),
                audio.then(|| TrackQueue::new(Kind::Audio)),
            ],
            first: None,
            audio_due: Time::ZERO,
        }
    }

    /// The audio was requested only `now`, or is transcoded from now on. It has [`AUDIO_MISSING_AFTER`] to catch up
    /// with the cached video, which would otherwise be played with silence.
    pub fn await_audio(&mut self, now: Time) {
        self.audio_due = now + Duration::from_micros(AUDIO_MISSING_AFTER);
    }

    /// Adds and removes tracks. A track that stays keeps its samples.
    pub fn set_tracks(&mut self, video: bool, audio: bool) {
        for (kind, present) in Kind::ALL.into_iter().zip([video, audio]) {
            let queue = &mut self.tracks[kind as usize];
            if present {
                queue.get_or_insert_with(|| TrackQueue::new(kind));
            } else {
                *queue = None;
            }
        }
    }

    /// See [`TrackQueue::set_max_delay`]. Applies to the present tracks, which also wait for the backlog of an outage.
    pub fn set_max_delay(&mut self, max_delay: Duration) {
        for queue in self.tracks.iter_mut().flatten() {
            queue.set_max_delay(max_delay);
            queue.await_backlogs();
        }
    }

    /// Each track's samples that were dropped since the last call.
    pub fn take_dropped(&mut self) -> impl Iterator<Item = DroppedFrames> {
        self.tracks
            .iter_mut()
            .flatten()
            .map(TrackQueue::take_dropped)
    }

    /// Whether the video is interrupted until its next key frame.
    pub fn is_video_interrupted(&self) -> bool {
        let video = self.tracks[Kind::Video as usize].as_ref();
        video.is_some_and(TrackQueue::needs_key)
    }

    /// Takes an event of a track. Ignored if the stream has no such track.
    pub fn handle(&mut self, now: Time, kind: Kind, event: TrackEvent) {
        let group = event.group();
        if kind == Kind::Video && self.first.is_none() {
            self.first = Some(group);
            if let Some(audio) = &mut self.tracks[Kind::Audio as usize] {
                audio.forget_before(group);
            }
        }
        if let Some(queue) = &mut self.tracks[kind as usize]
            && self.first.is_none_or(|first| group >= first)
        {
            queue.handle(now, event);
        }
    }

    /// The next sample, unless it has to wait.
    pub fn poll(&mut self, now: Time) -> Option<Sample> {
        for queue in self.tracks.iter_mut().flatten() {
            queue.settle(now);
        }
        let kind = self.next_track()?;
        let full = self.tracks.iter().flatten().any(TrackQueue::is_full);
        if !full && self.waits_until(kind).is_some_and(|until| now < until) {
            return None;
        }
        // A camera that is switched on later takes nothing away.
        self.first.get_or_insert(0);
        self.tracks[kind as usize].as_mut()?.pop()
    }

    /// When to poll again if no event comes before.
    pub fn poll_timeout(&self) -> Option<Time> {
        let waiting = self.next_track().and_then(|kind| self.waits_until(kind));
        let incomplete = self
            .tracks
            .iter()
            .flatten()
            .filter_map(TrackQueue::poll_timeout);
        incomplete.chain(waiting).min()
    }

    /// The track whose first sample is the earlier one.
    fn next_track(&self) -> Option<Kind> {
        let timestamp = |kind: Kind| {
            let (timestamp, _) = self.tracks[kind as usize].as_ref()?.head()?;
            Some((kind, timestamp))
        };
        let heads = Kind::ALL.into_iter().filter_map(timestamp);
        let first = heads.min_by_key(|(_, timestamp)| *timestamp);
        first.map(|(kind, _)| kind)
    }

    /// Until when this track's first sample waits for the other track; `None` if it does not.
    fn waits_until(&self, kind: Kind) -> Option<Time> {
        let (timestamp, since) = self.tracks[kind as usize].as_ref()?.head()?;
        let other = self.tracks[kind.other() as usize].as_ref()?;
        let waits = other.head().is_none() && !other.is_past(timestamp);
        waits.then(|| match kind {
            Kind::Video => self.audio_due.max(since + MAX_WAIT),
            Kind::Audio => since + MAX_WAIT,
        })
    }
}

#[cfg(test)]
mod tests;
