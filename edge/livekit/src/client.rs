//! A client that asks to join.

use std::{net::IpAddr, sync::Arc};

use longspan_proto::ids;
use longspan_rooms::{Action, Credential, Protocol, pools::Slot};

use crate::{claims::Ticket, join::Join, participant::Profile};

/// The protocol of LiveKit's clients, and of their streams.
pub const LIVEKIT: Protocol = Protocol {
    bytes: "webrtc",
    ..Protocol::http("livekit")
};

/// A client's request.
pub struct Client {
    /// The query of its URL.
    pub query: String,
    /// The token, if it is in a header.
    pub bearer: Option<String>,
    /// The client's address.
    pub address: IpAddr,
    /// Its TCP connection, which counts for its tenant while its session lasts.
    pub connection: Option<Arc<Slot>>,
}

/// A client's request and token, before the token is verified.
pub(crate) struct Application {
    pub join: Join,
    pub ticket: Ticket,
    pub room: ids::Room,
    /// That of the application's token.
    pub profile: Profile,
}

impl Application {
    pub fn credential<'a>(&'a self, client: &'a Client) -> Credential<'a> {
        Credential {
            secret: Some(&self.ticket.token),
            address: client.address,
            protocol: LIVEKIT,
            connection: client.connection.as_deref(),
        }
    }

    pub fn action(&self) -> Action {
        Action::Meet(self.room.clone(), self.ticket.began)
    }
}
