//! A client that asks to join.

use std::{net::IpAddr, sync::Arc};

use livekit_protocol::{ParticipantInfo, RoomConfiguration, participant_info::Kind};
use longspan_proto::ids;
use longspan_relay::node::Handle;
use longspan_rooms::{Action, Credential, Meet, Permit, Protocol, Room, pools::Slot};
use prost::Message;
use rand::distr::{Alphanumeric, SampleString};

use crate::{claims::Ticket, join::Join, participant::Profile};

/// The protocol of LiveKit's clients, and of their streams.
pub const LIVEKIT: Protocol = Protocol {
    bytes: "webrtc",
    ..Protocol::http("livekit")
};

/// A random ID of a participant, a track or a worker.
pub(crate) fn new_sid(prefix: &str) -> String {
    format!(
        "{prefix}_{}",
        Alphanumeric.sample_string(&mut rand::rng(), 12)
    )
}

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
    pub config: Option<RoomConfiguration>,
    /// The ID of a new session.
    pub sid: String,
    /// In Unix seconds.
    pub received: u64,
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

    /// The limit on participants that applies to it; 0: none.
    pub fn limit(&self, permit: &Permit, room: &Room, node: &Handle) -> u32 {
        match room.with_control(|control| control.max_participants) {
            _ if permit.access.is_admin || permit.meet.is_agent || self.ticket.began.is_some() => 0,
            0 if !node.has_controller() => self.config.as_ref().map_or(0, |it| it.max_participants),
            limit => limit,
        }
    }

    pub fn action(&self) -> Action {
        let own = ParticipantInfo {
            sid: self.sid.clone(),
            kind: self.profile.kind,
            joined_at: longspan_clock::unix_seconds() as i64,
            ..ParticipantInfo::default()
        };
        let meet = Meet {
            began: self.ticket.began,
            is_agent: own.kind() == Kind::Agent,
            livekit: own.encode_to_vec().into(),
            ..Meet::default()
        };
        Action::Meet(self.room.clone(), meet)
    }
}
