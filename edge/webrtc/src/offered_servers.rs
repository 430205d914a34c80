//! The STUN and TURN servers that an edge offers to its clients.

use longspan_access::auth::Access;
use longspan_clock::unix_seconds;

use crate::{
    ice_servers::{ExternalServers, IceServer},
    turn::Turn,
};

/// All servers of an edge.
pub struct IceServers {
    /// Its own.
    pub turn: Option<Turn>,
    /// The operator's.
    pub external: ExternalServers,
}

impl IceServers {
    /// With the credentials for a session of `user`, or for two whose names a comma joins. The edge's own comes first.
    pub fn servers(&self, user: &Access, session: &str) -> Vec<IceServer> {
        let own = self.turn.iter().map(|turn| turn.ice_server(user, session));
        own.chain(self.external.ice_servers(user, session, unix_seconds()))
            .collect()
    }
}
