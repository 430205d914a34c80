//! What all sessions and calls at an edge share.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Weak},
};

use livekit_protocol::ServerInfo;
use longspan_messages::Messages;
use longspan_proto::ids::RoomName;
use longspan_rooms::Room;
use longspan_streams::Streams;
use longspan_webrtc::{IceServers, Server};
use parking_lot::Mutex;

use crate::{meeting::Meeting, view, wire::Record};

/// The release of LiveKit's server, and of its protocol, whose behaviour this follows. SDKs switch features on by them.
const VERSION: &str = "1.9.0";
const PROTOCOL: i32 = 17;

/// LiveKit's protocol at one edge.
pub struct Service {
    pub(crate) streams: Arc<Streams>,
    pub(crate) webrtc: Option<Arc<Server>>,
    pub(crate) ice: Arc<IceServers>,
    pub(crate) messages: Arc<Messages>,
    meetings: Mutex<HashMap<RoomName, Weak<Meeting>>>,
}

impl Service {
    /// Without `webrtc` it admits no client, but tells other edges of this one's members and publishers.
    pub fn new(
        streams: Arc<Streams>,
        webrtc: Option<Arc<Server>>,
        ice: Arc<IceServers>,
        messages: Arc<Messages>,
    ) -> Arc<Service> {
        Arc::new(Service {
            streams,
            webrtc,
            ice,
            messages,
            meetings: Mutex::default(),
        })
    }

    pub(crate) fn server_info(&self) -> ServerInfo {
        ServerInfo {
            version: VERSION.to_owned(),
            protocol: PROTOCOL,
            region: self.region(),
            node_id: self.streams.node.id().to_string(),
            debug_info: format!("Longspan {}", env!("CARGO_PKG_VERSION")),
            agent_protocol: 1,
            ..ServerInfo::default()
        }
    }

    /// The meeting lasts while somebody has it.
    pub(crate) fn meeting(&self, room: &RoomName) -> Arc<Meeting> {
        let mut meetings = self.meetings.lock();
        if let Some(meeting) = meetings.get(room).and_then(Weak::upgrade) {
            return meeting;
        }
        let meeting = Arc::new(Meeting::new(room.clone()));
        if meetings.len() == meetings.capacity() {
            meetings.retain(|_, other| other.strong_count() > 0);
        }
        meetings.insert(room.clone(), Arc::downgrade(&meeting));
        meeting
    }

    pub(crate) fn region(&self) -> String {
        let node = &self.streams.node;
        let directory = node.directory().borrow().clone();
        directory
            .get(node.id())
            .map(|me| me.region.to_string())
            .unwrap_or_default()
    }

    /// Those who are in a room at this edge by other protocols; of a large room, only the publishers.
    pub(crate) fn others(&self, room: &Room) -> Vec<Record> {
        let (published, region) = (room.published(), self.region());
        match room.is_large() {
            true => view::others(std::iter::empty(), &published, &region),
            false => room.with_roster(|roster| view::others(roster.members(), &published, &region)),
        }
    }

    /// Gives a meeting these users, without keeping the room in use. Returns the heights at which streams are read.
    pub(crate) fn refresh(&self, meeting: &Meeting) -> BTreeMap<String, u32> {
        let room = self.streams.rooms.find(&meeting.room);
        meeting.refresh(
            room.as_ref()
                .map(|room| self.others(room))
                .unwrap_or_default(),
        );
        room.map(|room| room.wanted_heights()).unwrap_or_default()
    }
}
