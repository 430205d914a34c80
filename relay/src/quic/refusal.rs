//! Reasons to refuse a peer. Each is logged with the peer's address and counted.

use std::net::SocketAddr;

use quinn::ConnectionError;

use super::limits::close;
use crate::revocation::Revoked;

/// A TLS alert inside a QUIC error code: 0x100 + alert (RFC 9001 §4.8).
const CRYPTO: u64 = 0x100;
/// RFC 8446 §6, `no_application_protocol`.
const ALERT_ALPN: u64 = 120;

/// Why a connection was not made.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    /// There is no common application protocol.
    #[error("it does not support longspan/1 (ALPN): {0}")]
    Alpn(String),
    /// TLS rejected one of the certificates.
    #[error("TLS handshake failed: {0}")]
    Certificate(String),
    /// There is no common QUIC version.
    #[error("no common QUIC version: {0}")]
    Quic(String),
    /// The certificate does not name the node of the hello.
    #[error("it claims to be {node}, but its certificate does not match: {why}")]
    Name {
        /// The name in the hello.
        node: longspan_proto::ids::NodeId,
        /// What is wrong with the certificate.
        why: String,
    },
    /// An operator has revoked the node's certificate.
    #[error("{node} is revoked: {reason}", reason = revoked.reason)]
    Revoked {
        /// The node.
        node: longspan_proto::ids::NodeId,
        /// Why, and whether this is news.
        revoked: Revoked,
    },
    /// Another node than the dialed one, or roles that do not connect.
    #[error("{0}")]
    Identity(String),
    /// There is no common wire version.
    #[error(
        "it supports wire versions {theirs_min} to {theirs}; this node supports {ours_min} to {ours}"
    )]
    Version {
        /// The peer's newest version.
        theirs: u16,
        /// The peer's oldest version.
        theirs_min: u16,
        /// This node's newest version.
        ours: u16,
        /// This node's oldest version.
        ours_min: u16,
    },
    /// The first message is no valid hello.
    #[error("{0}")]
    Protocol(String),
    /// There is a better connection between the two nodes.
    #[error("the nodes are already connected")]
    Duplicate,
    /// A limit of this node.
    #[error("{0}")]
    Limit(String),
    /// The hello took too long.
    #[error("no hello within {0:?}")]
    Timeout(std::time::Duration),
    /// The connection broke, or the peer closed it.
    #[error("{0}")]
    Lost(String),
}

impl Refusal {
    /// The label of `longspan_rejected_total`.
    pub fn reason(&self) -> &'static str {
        match self {
            Refusal::Alpn(_) => "alpn",
            Refusal::Certificate(_) => "certificate",
            Refusal::Quic(_) => "quic_version",
            Refusal::Name { .. } => "name",
            Refusal::Revoked { .. } => "revoked",
            Refusal::Identity(_) => "identity",
            Refusal::Version { .. } => "version",
            Refusal::Protocol(_) => "protocol",
            Refusal::Duplicate => "duplicate",
            Refusal::Limit(_) => "limit",
            Refusal::Timeout(_) => "timeout",
            Refusal::Lost(_) => "lost",
        }
    }

    /// The code for CONNECTION_CLOSE.
    pub fn code(&self) -> u32 {
        match self {
            Refusal::Name { .. } | Refusal::Certificate(_) | Refusal::Revoked { .. } => {
                close::IDENTITY
            }
            Refusal::Identity(_) => close::REFUSED,
            Refusal::Version { .. } => close::VERSION,
            Refusal::Duplicate => close::DUPLICATE,
            Refusal::Limit(_) | Refusal::Timeout(_) => close::REFUSED,
            _ => close::PROTOCOL,
        }
    }

    /// Logs and counts the refusal.
    pub fn log(&self, address: SocketAddr) {
        let is_usual = match self {
            Refusal::Lost(_) | Refusal::Duplicate => true,
            // It tries again and again; reported once.
            Refusal::Revoked { revoked, .. } => !revoked.is_first,
            _ => false,
        };
        if !is_usual {
            tracing::warn!(peer = %address, reason = self.reason(), "connection rejected: {self}");
        } else {
            tracing::debug!(peer = %address, "connection failed: {self}");
        }
        self.count();
    }

    /// Counts the refusal.
    pub fn count(&self) {
        metrics::counter!("longspan_rejected_total", "reason" => self.reason()).increment(1);
    }
}

/// Logs a refusal and tells the peer its reason.
pub(super) fn refuse(conn: &quinn::Connection, refusal: &Refusal) {
    refusal.log(conn.remote_address());
    conn.close(refusal.code().into(), refusal.to_string().as_bytes());
}

impl From<ConnectionError> for Refusal {
    fn from(error: ConnectionError) -> Refusal {
        let text = error.to_string();
        let code = match &error {
            ConnectionError::VersionMismatch => return Refusal::Quic(text),
            ConnectionError::TransportError(e) => u64::from(e.code),
            ConnectionError::ConnectionClosed(e) => u64::from(e.error_code),
            _ => return Refusal::Lost(text),
        };
        match code.checked_sub(CRYPTO) {
            Some(ALERT_ALPN) => Refusal::Alpn(text),
            Some(alert) if alert < 0x100 => Refusal::Certificate(text),
            _ => Refusal::Lost(text),
        }
    }
}
