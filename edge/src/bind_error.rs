//! Why an edge cannot start.

use std::{io, net::SocketAddr};

use longspan_access::{auth, webhook};
use longspan_relay::node;

/// Why an edge cannot start.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// A listener's address is taken.
    #[error(
        "cannot listen for {what} on {address}/tcp: the port is in use; stop the process that uses \
         it or change {key}"
    )]
    InUse {
        /// `http`, `rtmp`, `https` or `rtmps`.
        what: &'static str,
        /// The configuration's key.
        key: &'static str,
        /// The address.
        address: SocketAddr,
    },
    /// Listening failed for another reason.
    #[error("cannot listen for {what} on {address}/tcp: {source}")]
    Listen {
        /// `http`, `rtmp`, `https` or `rtmps`.
        what: &'static str,
        /// The address.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// The UDP port for WebRTC cannot be opened.
    #[error("cannot listen for WebRTC on {address}/udp: {source}; set another webrtc.listen")]
    WebRtc {
        /// The address.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// The keys are not valid.
    #[error(transparent)]
    Auth(#[from] auth::ConfigError),
    /// The webhook cannot be asked.
    #[error(transparent)]
    Webhook(#[from] webhook::ConfigError),
    /// TLS cannot be set up.
    #[error(transparent)]
    Tls(#[from] longspan_tls::Error),
    /// The embedded node cannot start.
    #[error(transparent)]
    Node(#[from] node::BindError),
}
