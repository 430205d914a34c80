//! The ICE servers that a WebRTC client is offered.

use axum::{
    http::{HeaderName, header},
    response::AppendHeaders,
};
use longspan_access::auth::Access;
use longspan_webrtc::Opened;

use crate::shared::Shared;

/// The `Link` headers of WHIP and WHEP.
pub(super) fn links(
    shared: &Shared,
    user: &Access,
    session: &Opened,
) -> AppendHeaders<Vec<(HeaderName, String)>> {
    let servers = shared.ice.servers(user, &session.version).into_iter();
    AppendHeaders(
        servers
            .map(|server| (header::LINK, server.link()))
            .collect(),
    )
}
