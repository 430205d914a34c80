//! The limits and timeouts that apply to all protocols.

use std::{num::NonZero, thread::available_parallelism, time::Duration};

use crate::muxed::ring;

/// Limits and timeouts of an edge's streams. A request that exceeds a limit is rejected with an error that names
/// it, and counted in `longspan_rejected_total`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Viewers of all protocols but HLS, which has no sessions.
    pub viewers: usize,
    /// Streams watched here at once, whatever the number of their viewers.
    pub streams: usize,
    /// Rooms in use here, or requested recently.
    pub rooms: usize,
    /// Streams published here at once.
    pub publishers: usize,
    /// Streams published here whose audio is transcoded at once. Viewers of further streams that need the other
    /// codec are rejected.
    pub transcodes: usize,
    /// The CPU use from which new viewers of the classroom page get live MP4 instead of WebRTC.
    pub webrtc_audience_cpu_percent: u32,
    /// How many microphones of a large room are heard at once over WebRTC. 0: all.
    pub voices: usize,
    /// The buffer that the viewers of a stream share, for each format in use.
    pub ring: ring::Limits,
    /// A frame older than this is dropped by the backbone instead of delivered.
    pub budget: Duration,
    /// How long an unused room or stream is kept.
    pub linger: Duration,
    /// How long viewers stay connected while their stream has no publisher.
    pub publisher_grace: Duration,
    /// A connection that accepts no data for this long is closed.
    pub stall: Duration,
    /// How long a client may take to send its request.
    pub setup: Duration,
    /// A publisher that sends nothing for this long is disconnected.
    pub publisher_idle: Duration,
    /// How often a publisher's stream key is checked again.
    pub stream_key_check: Duration,
    /// How long a request waits for the state of a room that was not in use.
    pub room_wait: Duration,
    /// How long a viewer waits for the first frame or HLS segment of a published stream.
    pub first_frame: Duration,
    /// How long HLS segments of a stream are produced after the last request for one.
    pub hls_linger: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            // limit: viewers | node: share | Redirected to another edge, or `too_many_viewers` (`limits.viewers`)
            viewers: 10_000,
            // limit: watched streams | node: share | `too_many_streams` (`limits.streams`)
            streams: 1_000,
            // limit: rooms per edge | node: share | `too_many_rooms` (`limits.rooms`)
            rooms: 2_000,
            // limit: publishers | node: share | `too_many_publishers` (`limits.publishers`)
            publishers: 500,
            // About half of the machine: Opus to AAC takes 3 to 4 % of a core.
            // limit: transcoded streams | node: share | Viewers that need the other audio codec are refused (`limits.transcodes`)
            transcodes: 16 * available_parallelism().map_or(1, NonZero::get),
            // limit: CPU use for an audience over WebRTC, in percent | node: none | New viewers of the classroom page get live MP4 (`limits.webrtc_audience_cpu_percent`)
            webrtc_audience_cpu_percent: 50,
            // limit: voices of a large room at one edge | room | WebRTC listeners hear the loudest (`limits.voices`)
            voices: 4,
            ring: ring::Limits::default(),
            // In a lecture a late frame is better than none, until the next group is of more use.
            budget: Duration::from_secs(4),
            linger: Duration::from_secs(10),
            publisher_grace: Duration::from_secs(30),
            stall: Duration::from_secs(30),
            setup: Duration::from_secs(10),
            publisher_idle: Duration::from_secs(30),
            stream_key_check: Duration::from_secs(20),
            room_wait: Duration::from_secs(2),
            // Longer than the longest usual key frame interval, 10 s.
            first_frame: Duration::from_secs(15),
            // Longer than the pause between two requests of a player with a full buffer.
            hls_linger: Duration::from_secs(60),
        }
    }
}
