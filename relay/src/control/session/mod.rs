//! What a node tells its controllers, and what it makes of their messages. Pure.
//!
//! One [`Session`] lasts as long as the process. Each connection begins with [`join`](Session::join) and
//! [`handle_welcome`](Session::handle_welcome). From then on, drain [`poll_output`](Session::poll_output) after each call, and
//! call [`handle_timeout`](Session::handle_timeout) at [`poll_timeout`](Session::poll_timeout).
//!
//! * `view`: the directory, the table and the rooms that the node uses.
//! * `omissions`: the nodes that it keeps although the controller has lost them.
//! * `safeguards`: the restrictions that it keeps although the store has lost them.
//! * `sealed`: those that a relay keeps for the leader.

mod omissions;
mod output;
mod safeguards;
mod sealed;
mod view;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use longspan_autonomy::rooms::{Change, Rooms};
use longspan_proto::{
    control::{
        self, Attached, Heartbeat, Join, LinkReport, LinkReports, NodeStatus, SealedParts,
        StoreState, TableAck, TableNack, UnwatchRoom, WatchRoom, Welcome, from_node, to_node,
    },
    directory,
    ids::{NodeId, RoomName},
    pace::Pace,
    time::Time,
    wire::Role,
};
use longspan_topology::{encoding, routes::Version};

use super::rotation::heartbeat_interval;
use crate::{probe, tables};
pub use output::Output;
use sealed::Sealed;
pub use view::Saved;
use view::View;

/// The node's load, and a room's counts of viewers and members, are sent at most this often.
const TICK: Duration = Duration::from_secs(1);
/// The largest message received: a directory of some thousand nodes.
pub(super) const MAX_MESSAGE: usize = 16 << 20;

/// See the [module](self).
pub struct Session {
    me: (NodeId, Role),
    rooms: Arc<Rooms>,
    view: View,
    sealed: Sealed,
    lease: i64,
    ttl_ms: u32,
    pace: Pace,
    /// Of the last table that a controller has sent. A saved one does not count: a new store's versions may be lower.
    table_version: Option<Version>,
    connection: Connection,
}

/// What has crossed the present connection.
#[derive(Default)]
struct Connection {
    next_heartbeat: Time,
    next_tick: Time,
    /// When each room's counts were sent; none: the rooms have not been named yet.
    counts: Option<BTreeMap<RoomName, Time>>,
    attached: Option<Vec<NodeId>>,
    status: Option<(Time, NodeStatus)>,
    links: Option<(Time, Arc<Vec<LinkReport>>)>,
    /// The parts of a directory that have arrived.
    parts: Vec<u8>,
}

impl Session {
    /// For a process that has just started.
    pub fn new(me: (NodeId, Role), rooms: Arc<Rooms>, saved: Saved) -> Session {
        Session {
            me,
            view: View::new(rooms.clone(), saved),
            rooms,
            sealed: Sealed::default(),
            lease: 0,
            ttl_ms: 0,
            pace: Pace::default(),
            table_version: None,
            connection: Connection::default(),
        }
    }

    /// Takes what [`Output::SaveStore`] and [`Output::SaveSealed`] have saved in an earlier run, and an edge's keys then.
    pub fn restore(
        &mut self,
        store: Option<StoreState>,
        sealed: SealedParts,
        keys: Option<control::Keyring>,
    ) {
        self.view.restore(store, keys);
        self.sealed.insert(sealed);
    }

    /// The first message of a connection: what the node says of itself, and what it holds from earlier connections.
    pub fn join(&self, own: Join) -> Join {
        let (highest_generation, highest_revision) = self.rooms.highest();
        let (directory, table) = (&self.view.sent_directory, self.view.sent_table());
        Join {
            session: self.lease,
            ttl_ms: self.ttl_ms,
            highest_generation,
            highest_revision,
            table: self.table_version.map(encoding::encode_version),
            held: (table.version != Version::default()).then(|| encoding::encode(table)),
            directory: directory.digest,
            directory_entries: directory.nodes.iter().map(directory::hash_of).collect(),
            store: self.view.store(),
            sealed: self.sealed.revisions(),
            ..own
        }
    }

    /// The answer to it.
    pub fn handle_welcome(&mut self, now: Time, welcome: &Welcome) {
        (self.lease, self.ttl_ms) = (welcome.session, welcome.ttl_ms);
        self.connection = Connection::default();
        self.set_pace(welcome.pace.unwrap_or_default());
        self.view.begin_session(now, welcome.store);
        self.sealed.begin_session();
        if let Some(store) = welcome.store {
            self.store_changed(store);
        }
    }

    /// Takes a further message; an error ends the connection. `is_linked`: whether a link to a node works.
    pub fn handle(
        &mut self,
        now: Time,
        message: to_node::Message,
        is_linked: impl Fn(&NodeId) -> bool,
    ) -> Result<(), String> {
        match message {
            to_node::Message::Welcome(_) => return Err("duplicate welcome message".into()),
            to_node::Message::Pace(pace) => self.set_pace(pace),
            to_node::Message::Directory(whole) => self.view.set_directory(now, whole, is_linked),
            to_node::Message::DirectoryPart(part) => {
                if self.connection.parts.len() + part.len() > MAX_MESSAGE {
                    return Err(format!("a directory exceeds {MAX_MESSAGE} bytes"));
                }
                self.connection.parts.extend_from_slice(&part);
            }
            to_node::Message::EncodedDirectory(last) => {
                let whole =
                    directory::decode(self.with_parts(&last)).map_err(|why| why.to_string())?;
                self.view.set_directory(now, whole, is_linked);
            }
            to_node::Message::DirectoryChange(last) => {
                let change = directory::decode_change(self.with_parts(&last))
                    .map_err(|why| why.to_string())?;
                // After an error the node holds none, so its next connection begins with a whole one.
                let held = std::mem::take(&mut self.view.sent_directory);
                let whole = directory::apply(held, change).map_err(|why| why.to_string())?;
                self.view.set_directory(now, whole, is_linked);
            }
            to_node::Message::Table(table) => self.take_table(&table),
            to_node::Message::Store(store) => {
                self.view.set_store(now, Some(store));
                self.view.apply(to_node::Message::Store(store));
                self.store_changed(store);
            }
            to_node::Message::Sealed(parts) => {
                self.sealed.insert(parts);
                let all = self.sealed.all();
                self.view.outputs.push_back(Output::SaveSealed(all));
            }
            other => self.view.apply(other),
        }
        Ok(())
    }

    /// The next thing for the driver to do.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.view.outputs.pop_front()
    }

    /// When [`handle_timeout`](Session::handle_timeout) is due.
    pub fn poll_timeout(&self) -> Time {
        self.connection
            .next_tick
            .min(self.connection.next_heartbeat)
    }

    /// Does what is due.
    pub fn handle_timeout(&mut self, now: Time, is_linked: impl Fn(&NodeId) -> bool) {
        if self.connection.next_tick <= now {
            self.connection.next_tick = now + TICK;
            // A room that is not named before the first heartbeat counts as left.
            self.report_rooms(now);
            self.view.expire(now, is_linked);
            self.view.outputs.push_back(Output::StatusDue);
        }
        if self.connection.next_heartbeat <= now {
            let ttl = Duration::from_millis(self.ttl_ms.into());
            self.connection.next_heartbeat = now + heartbeat_interval(ttl);
            self.send(from_node::Message::Heartbeat(Heartbeat {}));
        }
    }

    /// Sends the state of the links that end here, unless it is routine and the leader's pace holds it back.
    pub fn report_links(&mut self, now: Time, links: Arc<Vec<LinkReport>>) {
        let last = self.connection.links.as_ref();
        if last
            .is_none_or(|(sent, before)| self.is_due(now, *sent) || probe::is_large(before, &links))
        {
            self.send(from_node::Message::Links(LinkReports {
                links: links.to_vec(),
            }));
            self.connection.links = Some((now, links));
        }
    }

    /// Sends the node's load if it has changed.
    pub fn report_status(&mut self, now: Time, status: impl FnOnce() -> NodeStatus) {
        let last = self.connection.status.as_ref();
        let status = last
            .is_none_or(|(sent, _)| self.is_due(now, *sent))
            .then(status);
        if let Some(status) =
            status.filter(|status| last.is_none_or(|(_, before)| before != status))
        {
            self.send(from_node::Message::Status(status.clone()));
            self.connection.status = Some((now, status));
        }
    }

    /// Sends the relays that an edge is attached to if they have changed.
    pub fn report_attached(&mut self, attached: impl FnOnce() -> Vec<NodeId>) {
        let attached = (self.me.1 == Role::Edge).then(attached);
        if attached != self.connection.attached {
            let relays = attached.iter().flatten().map(ToString::to_string).collect();
            self.send(from_node::Message::Attached(Attached { relays }));
            self.connection.attached = attached;
        }
    }

    /// Sends changes of watched rooms; counts that were sent lately wait.
    pub fn report_rooms(&mut self, now: Time) {
        let changes = match &self.connection.counts {
            None => self.rooms.all(),
            Some(counts) => {
                let recent = counts.iter().filter(|(_, sent)| now < **sent + TICK);
                self.rooms
                    .take_changes(&recent.map(|(room, _)| room.clone()).collect())
            }
        };
        let mut counts = self.connection.counts.take().unwrap_or_default();
        for change in changes {
            let message = match change {
                Change::Watch {
                    room,
                    viewers,
                    members,
                } => {
                    let is_first = counts.insert(room.clone(), now).is_none();
                    let held = is_first.then(|| self.rooms.held(&room)).flatten();
                    let (digest, tickets_expire) = held.unwrap_or_default();
                    let (tenant, room) = (room.tenant.to_string(), room.room.to_string());
                    from_node::Message::WatchRoom(WatchRoom {
                        tenant,
                        room,
                        viewers,
                        members,
                        digest,
                        tickets_expire,
                    })
                }
                Change::Unwatch(room) => {
                    counts.remove(&room);
                    let (tenant, room) = (room.tenant.to_string(), room.room.to_string());
                    from_node::Message::UnwatchRoom(UnwatchRoom { tenant, room })
                }
            };
            self.send(message);
        }
        self.connection.counts = Some(counts);
    }

    fn send(&mut self, message: from_node::Message) {
        self.view.outputs.push_back(Output::Send(message.into()));
    }

    fn store_changed(&mut self, store: StoreState) {
        self.view.outputs.push_back(Output::SaveStore(store));
        for parts in self.sealed.take_due(store) {
            self.send(from_node::Message::Sealed(parts));
        }
    }

    fn set_pace(&mut self, pace: control::Pace) {
        self.pace = pace.into();
        self.view.apply(to_node::Message::Pace(pace));
    }

    /// Whether the leader's pace allows a routine report, of which the last was sent then.
    fn is_due(&self, now: Time, sent: Time) -> bool {
        sent + self.pace.interval(Duration::ZERO) <= now
    }

    fn with_parts(&mut self, last: &[u8]) -> Bytes {
        self.connection.parts.extend_from_slice(last);
        std::mem::take(&mut self.connection.parts).into()
    }

    fn take_table(&mut self, table: &control::Table) {
        let (me, version) = ((&self.me.0, self.me.1), table.version);
        match tables::parse(
            table,
            me,
            &self.view.used.directory,
            self.view.sent_table(),
            self.table_version,
        ) {
            Ok(routes) => {
                self.table_version = Some(routes.version);
                self.view.set_table(routes);
                self.send(from_node::Message::TableAck(TableAck { version }));
            }
            Err(why) => self.send(from_node::Message::TableNack(TableNack {
                version,
                reason: why.to_string(),
                send_whole: why.wants_whole(),
            })),
        }
    }
}
