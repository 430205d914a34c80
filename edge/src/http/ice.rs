//! The ICE servers that a WebRTC client is offered.

use axum::{
    http::{HeaderName, header},
    response::AppendHeaders,
};
use longspan_clock::unix_seconds;
use longspan_streams::auth::Access;
use longspan_webrtc::{IceServer, Opened};

use crate::shared::Shared;

/// The servers for a session that `user` has opened: the edge's own, then the operator's.
pub(super) fn ice_servers(shared: &Shared, user: &Access, session: &Opened) -> Vec<IceServer> {
    let own = shared
        .turn
        .iter()
        .map(|turn| turn.ice_server(user, session));
    let external = &shared.external_ice;
    own.chain(external.ice_servers(user, session, unix_seconds()))
        .collect()
}

/// The same as the `Link` headers of WHIP and WHEP.
pub(super) fn links(
    shared: &Shared,
    user: &Access,
    session: &Opened,
) -> AppendHeaders<Vec<(HeaderName, String)>> {
    let servers = ice_servers(shared, user, session).into_iter();
    AppendHeaders(
        servers
            .map(|server| (header::LINK, server.link()))
            .collect(),
    )
}
