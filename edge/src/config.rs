//! The configuration of an edge.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use longspan_access::{auth, webhook};
use longspan_http::keep_alive::BALANCER_IDLE;
use longspan_rooms::steering;
use longspan_streams::transcoding;
use longspan_tls::Certificate;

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
    pub webrtc: Option<longspan_webrtc::Config>,
    /// The operator's own STUN and TURN servers.
    pub external_ice: longspan_webrtc::ExternalServers,
    /// Who may connect.
    pub auth: auth::Config,
    /// The application's webhook, which decides after the token was checked.
    pub webhook: Option<webhook::Config>,
    /// Where users are, and how they are steered.
    pub steering: steering::Config,
    /// See [`Balancer`].
    pub balancer: Balancer,
    /// Where recordings are kept.
    pub recording: longspan_recording::Config,
    /// Whether and how it transcodes video.
    pub transcoding: transcoding::Config,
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
    /// The HTTP listener serves users although there is one for HTTPS.
    pub allows_plain_http: bool,
    /// The RTMP listener serves users although there is one for RTMPS.
    pub allows_plain_rtmp: bool,
}

/// How the edge works with a load balancer. [`steering::Config`] has the trusted addresses.
#[derive(Debug, Clone)]
pub struct Balancer {
    /// Those of [`Balancer::LISTENERS`] at which connections from trusted addresses begin with a PROXY protocol header.
    pub proxy_protocol: Vec<String>,
    /// How long an HTTP connection from a trusted address may be idle.
    pub idle: Duration,
    /// How long the edge still admits users after its health check has begun to fail for a drain or a stop.
    pub drain_delay: Duration,
}

impl Balancer {
    /// The names of the TCP listeners.
    pub const LISTENERS: [&str; 4] = ["http", "https", "rtmp", "rtmps"];
}

impl Default for Balancer {
    fn default() -> Balancer {
        Balancer {
            proxy_protocol: Vec::new(),
            idle: BALANCER_IDLE,
            // Two failed checks that are 5 s apart, and 5 s for that to take effect.
            drain_delay: Duration::from_secs(15),
        }
    }
}

/// Limits and timeouts of an edge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Of publishers and viewers.
    pub streams: longspan_streams::Limits,
    /// Of members and their messages.
    pub messages: longspan_messages::Limits,
    /// TCP connections to all HTTP listeners; further ones are closed without a response.
    pub http_connections: usize,
    /// TCP connections to all RTMP listeners; further ones are closed without a response.
    pub rtmp_connections: usize,
    /// WebRTC sessions whose clients have not connected yet; further offers are rejected.
    pub webrtc_connecting: usize,
    /// Of the TURN server.
    pub turn: longspan_webrtc::turn::Limits,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            streams: longspan_streams::Limits::default(),
            messages: longspan_messages::Limits::default(),
            // limit: HTTP connections | node: share | `too_many_connections` beyond the share; closed without a response at the limit (`limits.http_connections`)
            http_connections: 20_000,
            // limit: RTMP connections | node: share | `too_many_connections` beyond the share; closed without a response at the limit (`limits.rtmp_connections`)
            rtmp_connections: 5_000,
            // limit: connecting WebRTC clients | node: share | `too_many_connecting` (`limits.webrtc_connecting`)
            webrtc_connecting: 1_000,
            turn: longspan_webrtc::turn::Limits::default(),
        }
    }
}
