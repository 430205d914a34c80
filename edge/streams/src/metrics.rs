//! The edge's metrics. Rooms and streams are never labels: their number is not bounded.

use std::{
    ops::Deref,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use longspan_media::DroppedFrames;
use metrics::{
    Counter, Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram,
};

use crate::{
    permit::Permit,
    quality::{Open, Quality, SessionLog},
    rooms::Room,
};

/// Registers the descriptions of the edge's metrics. Called once, at start.
pub(crate) fn describe() {
    describe_gauge!(
        "longspan_sessions",
        "Open user sessions, by protocol (flv, livekit, mp4, restream, p2p, rtmp, rtmp_publish, sample, whep, whip, ws)"
    );
    describe_counter!(
        "longspan_rejected_total",
        "Rejected requests and connections, by error code"
    );
    describe_histogram!(
        "longspan_join_first_frame_seconds",
        Unit::Seconds,
        "Time from a viewer's request to its first frame, by protocol"
    );
    describe_counter!(
        "longspan_edge_bytes_total",
        Unit::Bytes,
        "Bytes sent to users, by protocol"
    );
    describe_counter!(
        "longspan_frames_dropped_total",
        "Frames not delivered, by reason (late: no longer waited for; undecodable: other frames of the group are missing; viewer_lag: a viewer fell behind; webrtc_overload: a queue was full; payload: unreadable)"
    );
    describe_counter!(
        "longspan_delivery_seconds_total",
        Unit::Seconds,
        "Playing time of the streams that are watched at this edge, by kind (audio, video) and result (on_time: within the room's deadline; late; lost: dropped, refused or unreachable)"
    );
    describe_counter!(
        "longspan_views_total",
        "Playbacks of a stream that players have reported, by the transport with which they began (webrtc, mp4, hls)"
    );
    describe_counter!(
        "longspan_views_fast_start_total",
        "Views that played within 1 s, by transport"
    );
    describe_counter!(
        "longspan_views_stalled_total",
        "Views whose video has stood still for more than 1.5 s or was paused for lack of bandwidth, or that did not start within 5 s, by transport"
    );
    crate::quality::register_metrics();
    describe_counter!(
        "longspan_video_pauses_total",
        "Times that a slow viewer's video was paused to keep its audio, by protocol"
    );
    describe_gauge!(
        "longspan_transcodes",
        "Streams whose audio is being transcoded at this edge, by codec (from, to: aac, opus)"
    );
    describe_gauge!(
        "longspan_video_transcodes",
        "Video renditions that are being transcoded at this edge, by rendition (h264, 360p, 180p)"
    );
    describe_counter!(
        "longspan_video_transcode_failures_total",
        "Transcode jobs at this edge that ended because ffmpeg failed or the edge was short of CPU"
    );
    describe_gauge!(
        "longspan_live_streams",
        "Streams that are being watched at this edge"
    );
}

/// Counts a refusal; `reason` is the error's slug.
pub fn rejected(reason: &'static str) {
    counter!("longspan_rejected_total", "reason" => reason).increment(1);
}

/// Counts frames that are not delivered. The forwarding node has reasons of its own, which must not be used here.
pub fn dropped(reason: &'static str, frames: u64) {
    if frames > 0 {
        counter!("longspan_frames_dropped_total", "reason" => reason).increment(frames);
    }
}

/// Counts the frames that a feed has dropped.
pub fn dropped_by_feed(frames: DroppedFrames) {
    dropped("late", frames.late);
    dropped("undecodable", frames.undecodable);
}

/// Counts one user's bytes: by protocol in the metrics, by tenant and room in [`Usage`](crate::rooms::Usage), and in
/// its session's records.
pub struct Meter {
    protocol: &'static str,
    bytes: Counter,
    room: Arc<Room>,
    log: Open,
}

impl Meter {
    pub(crate) fn new(quality: &Quality, permit: &Permit, room: Arc<Room>) -> Meter {
        let bytes = counter!("longspan_edge_bytes_total", "protocol" => permit.protocol.bytes);
        let log = quality.open(permit);
        Meter {
            protocol: permit.protocol.sessions,
            bytes,
            room,
            log,
        }
    }

    /// Counts for the records of its session.
    pub fn log(&self) -> &SessionLog {
        &self.log
    }

    /// Counts bytes to the user.
    pub fn sent(&self, bytes: usize) {
        self.bytes.increment(bytes as u64);
        self.log.add_bytes(bytes, 0);
        self.room.sent.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Counts that the viewer's video is paused for lack of bandwidth.
    pub fn video_paused(&self) {
        counter!("longspan_video_pauses_total", "protocol" => self.protocol).increment(1);
    }

    /// Counts bytes from the user.
    pub fn received(&self, bytes: usize) {
        self.log.add_bytes(0, bytes);
        self.room
            .received
            .fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

/// The [`Meter`] of a user session, which is counted in `longspan_sessions` until dropped.
pub struct Session {
    meter: Meter,
}

impl Session {
    /// Starts counting a session in `room`.
    pub(crate) fn new(quality: &Quality, permit: &Permit, room: Arc<Room>) -> Session {
        let protocol = permit.protocol;
        gauge!("longspan_sessions", "protocol" => protocol.sessions).increment(1);
        Session {
            meter: Meter::new(quality, permit, room),
        }
    }

    pub(crate) fn skipped(&self, frames: u64) {
        dropped("viewer_lag", frames);
        if frames > 0 {
            self.log.dropped(frames);
        }
    }

    pub(crate) fn first_frame(&self, after: Duration) {
        histogram!("longspan_join_first_frame_seconds", "protocol" => self.protocol).record(after);
    }
}

impl Deref for Session {
    type Target = Meter;

    fn deref(&self) -> &Meter {
        &self.meter
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        gauge!("longspan_sessions", "protocol" => self.protocol).decrement(1);
    }
}
