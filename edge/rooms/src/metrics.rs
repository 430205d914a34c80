//! The metrics of users' sessions. Rooms and streams are never labels: their number is not bounded.

use std::{
    ops::Deref,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use metrics::{
    Counter, Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram,
};

use crate::{
    permit::Permit,
    room::Room,
    sessions::{Open, SessionLog, Sessions},
};

/// Registers the descriptions of these metrics. Called once, at start.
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
    crate::sessions::register_metrics();
    describe_counter!(
        "longspan_video_pauses_total",
        "Times that a slow viewer's video was paused to keep its audio, by protocol"
    );
}

/// Counts a refusal; `reason` is the error's slug.
pub fn rejected(reason: &'static str) {
    counter!("longspan_rejected_total", "reason" => reason).increment(1);
}

/// Counts one user's bytes: by protocol in the metrics, by tenant and room in [`Usage`](crate::Usage), and in
/// its session's records.
pub struct Meter {
    protocol: &'static str,
    bytes: Counter,
    room: Arc<Room>,
    log: Open,
}

impl Meter {
    pub(crate) fn new(sessions: &Sessions, permit: &Permit, room: Arc<Room>) -> Meter {
        let bytes = counter!("longspan_edge_bytes_total", "protocol" => permit.protocol.bytes);
        let log = sessions.open(permit);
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
    pub(crate) fn new(sessions: &Sessions, permit: &Permit, room: Arc<Room>) -> Session {
        gauge!("longspan_sessions", "protocol" => permit.protocol.sessions).increment(1);
        let meter = Meter::new(sessions, permit, room);
        Session { meter }
    }

    /// Records the time from a viewer's request to its first frame.
    pub fn first_frame(&self, after: Duration) {
        histogram!("longspan_join_first_frame_seconds", "protocol" => self.protocol).record(after);
        self.log().first_frame(crate::sessions::now_ms());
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
