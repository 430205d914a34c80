//! The metrics of streams. Rooms and streams are never labels: their number is not bounded.

use longspan_media::DroppedFrames;
use metrics::{Unit, counter, describe_counter, describe_gauge};

/// Registers the descriptions of these metrics. Called once, at start.
pub(crate) fn describe() {
    describe_counter!(
        "longspan_frames_dropped_total",
        "Frames not delivered, by reason (late: no longer waited for; undecodable: other frames of the group are missing; viewer_lag: a viewer fell behind; webrtc_overload: a queue was full; payload: unreadable)"
    );
    describe_counter!(
        "longspan_delivery_seconds_total",
        Unit::Seconds,
        "Playing time of the streams that are watched at this edge, by kind (audio, video) and result (on_time: within the room's deadline; late; lost: dropped, refused or unreachable)"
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
