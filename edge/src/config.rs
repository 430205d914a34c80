//! The configuration of an edge.

use std::{
    net::{IpAddr, SocketAddr},
    num::NonZero,
    sync::Arc,
    thread::available_parallelism,
    time::Duration,
};

use longspan_tls::Certificate;

use crate::{auth, live::ring, messages, webhook};

/// The configuration of an edge.
pub struct Config {
    /// The embedded forwarding node. If `http_url` or `rtmp_url` is empty, the bound address is
    /// announced to other nodes; that with TLS, under the certificate's name, where there is one.
    pub node: longspan_relay::node::Config,
    /// The address of the HTTP listener (TCP).
    pub http: SocketAddr,
    /// The address of the RTMP listener (TCP).
    pub rtmp: SocketAddr,
    /// The same with TLS, for users.
    pub tls: Option<Tls>,
    /// WebRTC; `None`: not offered.
    pub webrtc: Option<WebRtc>,
    /// Who may connect.
    pub auth: auth::Config,
    /// Who is asked afterwards.
    pub webhook: Option<webhook::Config>,
    /// See [`Limits`].
    pub limits: Limits,
}

/// Listeners with TLS, beside those without.
pub struct Tls {
    /// What users see; it may be replaced at any time.
    pub certificate: Arc<Certificate>,
    /// The address of the HTTPS listener (TCP).
    pub http: Option<SocketAddr>,
    /// The address of the RTMPS listener (TCP).
    pub rtmp: Option<SocketAddr>,
}

/// WebRTC, for browsers.
#[derive(Debug, Clone)]
pub struct WebRtc {
    /// The address of the UDP port for all sessions.
    pub listen: SocketAddr,
    /// Whether an edge without that port is of no use. Otherwise it runs without WebRTC.
    pub required: bool,
    /// The addresses at which clients reach it; if there is none, those of the machine.
    pub addresses: Vec<IpAddr>,
}

/// Limits and timeouts of an edge. What exceeds a limit is refused with an error that names it, and
/// counted in `longspan_rejected_total`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Viewers over FLV, MP4 and RTMP together.
    pub viewers: usize,
    /// Streams watched here at once, whatever the number of their viewers.
    pub streams: usize,
    /// Rooms in use here, or requested lately.
    pub rooms: usize,
    /// Streams published here at once.
    pub publishers: usize,
    /// Streams published here whose audio is converted at once, for viewers that do not take what the publisher sends.
    /// Those of further streams have no sound until another conversion ends.
    pub transcodes: usize,
    /// TCP connections to the HTTP listeners together; one over it is closed unanswered.
    pub http_connections: usize,
    /// TCP connections to the RTMP listeners together; one over it is closed unanswered.
    pub rtmp_connections: usize,
    /// WebRTC sessions whose clients have not connected yet; further offers are refused.
    pub webrtc_connecting: usize,
    /// The buffer that the viewers of a stream share, for each format in use.
    pub ring: ring::Limits,
    /// Limits of members and their messages.
    pub messages: messages::Limits,
    /// A frame older than this is dropped by the backbone instead of delivered.
    pub budget: Duration,
    /// How long an unused room or stream is kept.
    pub linger: Duration,
    /// How long viewers stay connected while their stream has no publisher.
    pub publisher_grace: Duration,
    /// A connection that accepts no data for this long is closed.
    pub stall: Duration,
    /// How long an RTMP client may take to send its play or publish command, and an HTTP client to
    /// send its headers.
    pub setup: Duration,
    /// A publisher that sends nothing for this long is closed.
    pub publisher_idle: Duration,
    /// How often the stream key of a running publication is checked again.
    pub stream_key_check: Duration,
    /// How long a request waits for the state of a room that was not in use.
    pub room_wait: Duration,
    /// How long a viewer waits for the first picture of a published stream.
    pub first_picture: Duration,
    /// How long the first request for a playlist waits for the first segment.
    pub first_segment: Duration,
    /// How long HLS segments of a stream are made after the last request for one.
    pub hls_linger: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            viewers: 10_000,
            streams: 1_000,
            rooms: 2_000,
            publishers: 500,
            // About half of the machine: Opus to AAC takes up to a tenth of a core.
            transcodes: 5 * available_parallelism().map_or(1, NonZero::get),
            http_connections: 20_000,
            rtmp_connections: 5_000,
            webrtc_connecting: 1_000,
            ring: ring::Limits::default(),
            messages: messages::Limits::default(),
            // For lectures, which are not interactive: a late picture is better than none, until it
            // is so late that the next group is of more use.
            budget: Duration::from_secs(4),
            linger: Duration::from_secs(10),
            publisher_grace: Duration::from_secs(30),
            stall: Duration::from_secs(30),
            setup: Duration::from_secs(10),
            publisher_idle: Duration::from_secs(30),
            stream_key_check: Duration::from_secs(20),
            room_wait: Duration::from_secs(2),
            // Longer than the usual longest interval between key frames, 10 s.
            first_picture: Duration::from_secs(15),
            first_segment: Duration::from_secs(15),
            // Longer than the pause between two requests of a player with a full buffer.
            hls_linger: Duration::from_secs(60),
        }
    }
}
