//! What rooms need to know about a user protocol.

use longspan_relay::node::NodeInfo;

/// A protocol's names, and where other edges serve it.
#[derive(Debug, Clone, Copy)]
pub struct Protocol {
    /// In webhook requests and logs.
    pub name: &'static str,
    /// The label of `longspan_sessions`.
    pub sessions: &'static str,
    /// The label of `longspan_edge_bytes_total`.
    pub bytes: &'static str,
    /// An edge's URL for it, which users of a draining edge are sent to.
    pub url: fn(&NodeInfo) -> &String,
}

impl Protocol {
    /// A protocol on the HTTP port, with the same name everywhere.
    pub const fn http(name: &'static str) -> Protocol {
        Protocol {
            name,
            sessions: name,
            bytes: name,
            url: |edge| &edge.http_url,
        }
    }
}
