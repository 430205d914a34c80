//! What the tasks of one node share.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use longspan_autonomy::{
    directory::Directory,
    rooms::{self, Rooms},
};
use longspan_clock::unix_seconds;
use longspan_proto::{
    control::{self, LinkReport},
    ids::{Net, NodeId, RoomName},
    wire::Role,
};
use longspan_topology::routes::Routes;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::{
    calls::{served::Served, tally::Tally},
    config::Config,
    confinement,
    control::{
        client::Client,
        queries::{IncomingQuery, Wanted},
    },
    engine::Engine,
    forward::Input,
    neighbours::{Protocol, attached},
    peer::Peer,
    peers::Peers,
    quic::endpoint::Endpoint,
    registries::hub::Hub,
    revocation::Revocations,
    room_log::RoomLog,
    tables::DerivedRoutes,
    tickets::{Request, Tickets},
};

/// Neighbours that a warning names.
const MAX_NAMED: usize = 5;

type MessageHandler = Box<dyn Fn(control::to_node::Message) + Send + Sync>;

/// The state of one node.
pub(crate) struct Shared {
    pub config: Config,
    pub endpoint: Endpoint,
    pub engine: Arc<Engine>,
    pub peers: Peers,
    /// Held while the transport of a link is chosen, until the core knows.
    pub choosing: Mutex<()>,
    pub served: Served,
    pub passed_on: Tally,
    pub rooms: Arc<Rooms>,
    pub autonomy: Hub,
    pub tickets: Tickets,
    pub control: Client,
    pub directory: watch::Sender<Arc<Directory>>,
    pub revocations: Revocations,
    /// The route table as the controller sent it.
    pub routes: watch::Sender<Arc<Routes>>,
    /// The routes that the core has: derived from table, directory and connections.
    pub derived_routes: watch::Sender<Arc<Routes>>,
    /// Held until the core has the routes, so that an older table never follows a newer one.
    pub deriving: Mutex<DerivedRoutes>,
    pub reports: watch::Sender<Arc<Vec<LinkReport>>>,
    /// Neighbours that could not be reached at the last attempt.
    pub unreachable: watch::Sender<BTreeSet<NodeId>>,
    /// The links from neighbours that drop large packets, until UDP connects again.
    pub drop_large_packets: Mutex<BTreeSet<(NodeId, Net)>>,
    /// Takes the controller's messages that the node itself does not use.
    pub message_handler: OnceLock<MessageHandler>,
    /// To the service that answers the controller's queries, if there is one.
    pub queries: OnceLock<mpsc::Sender<IncomingQuery>>,
    /// To services that answer some queries in its place.
    pub special_queries: Mutex<Vec<(Wanted, mpsc::Sender<IncomingQuery>)>>,
    /// An edge's load, as it was measured last.
    pub load: Mutex<Option<control::EdgeLoad>>,
    /// How its streams have arrived.
    pub delivery: Mutex<Option<control::Delivery>>,
    /// The IDs in an edge's own key file.
    pub own_keys: Mutex<Vec<String>>,
    /// The edge stops with nothing that only it knows.
    pub handed_over: Notify,
    /// The CPU use that is reported, once it is measured.
    pub cpu_percent: Mutex<Option<u32>>,
    /// The limits that tenants share.
    pub pools: crate::pools::Pools,
    /// The process is short of CPU and limits new work.
    pub is_overloaded: AtomicBool,
    /// Further warnings, by their subject.
    pub other_warnings: Mutex<std::collections::BTreeMap<&'static str, String>>,
    /// Another node has this node's name: this one keeps away from others, which would take it for that one.
    pub name_in_use: watch::Sender<bool>,
    /// A controller has refused this node as revoked, and none has welcomed it since.
    pub is_revoked: watch::Sender<bool>,
    /// The room log that this node hosts, if it does.
    pub room_log: OnceLock<Arc<dyn RoomLog>>,
    /// One of its placement groups is confined to some countries, or that is not known yet.
    pub has_confined_group: AtomicBool,
    /// Cancelled when the node begins to close.
    pub stop: CancellationToken,
}

impl Shared {
    /// Derives the core's routes from table, directory and connections as they are now.
    pub fn update_routes(&self) {
        let mut deriving = self.deriving.lock();
        let connected = self.connected_relays().into_iter().map(|peer| {
            let rtt_us = peer.link.baseline().map_or(0, |base| base.rtt_us);
            (peer.node.clone(), rtt_us)
        });
        let connected = connected.collect();
        let table = self.routes.borrow().clone();
        let directory = self.directory.borrow().clone();
        let directory = self
            .autonomy
            .view(|core, _| core.routing_directory(directory));
        let me = (&self.config.node, self.config.role);
        if let Some(routes) = deriving.update(&table, &directory, me, connected) {
            self.engine.handle(Input::Routes(routes.clone()));
            self.derived_routes.send_replace(routes);
        }
    }

    /// Takes a room's state, and applies its policy to the room's tracks if that has changed.
    pub fn set_room(&self, state: control::RoomState) {
        let name = rooms::name(&state.tenant, &state.room);
        let policy = || self.rooms.policy(name.as_ref()?);
        let before = policy();
        self.rooms.update(state);
        if let Some(name) = name.as_ref().filter(|_| policy() != before) {
            self.apply_policy(name);
        }
    }

    /// Applies a room's policy to the tracks of it that this node has.
    pub fn apply_policy(&self, room: &RoomName) {
        if let Some(tickets) = self.rooms.policy(room) {
            let room = room.clone();
            self.engine.handle(Input::Policy { room, tickets });
        }
    }

    /// Returns whether that is a change.
    pub fn set_revoked(&self, is_revoked: bool) -> bool {
        (self.is_revoked).send_if_modified(|was| std::mem::replace(was, is_revoked) != is_revoked)
    }

    /// Takes this relay's placement groups. Without a disk it is a member of none.
    pub fn set_groups(&self, groups: control::Groups) {
        let confined = &self.has_confined_group;
        confined.store(groups.has_residency, Ordering::Relaxed);
        if let Some(log) = self.room_log.get() {
            log.set_groups(groups);
        }
    }

    /// Whether a neighbour may have this done in a room; else why not, also counted and logged.
    pub fn permit(
        &self,
        peer: &Peer,
        room: &RoomName,
        verb: u8,
        ticket: &Bytes,
        continues: bool,
    ) -> Result<(), String> {
        confinement::check_room(peer, room)?;
        if peer.role != Role::Edge || self.config.role != Role::Relay {
            return Ok(());
        }
        let directory = self.directory.borrow().clone();
        if directory.ticket_keys.is_empty() {
            return Ok(());
        }
        let request = Request {
            edge: &peer.node,
            room,
            verb,
            ticket,
            // Where no controller answers, nobody could have renewed it.
            continues: continues || self.control.state().is_err(),
        };
        let permitted = self
            .tickets
            .check(&directory.ticket_keys, &request, unix_seconds());
        let permitted = permitted.or_else(|why| {
            self.autonomy
                .view(|core, _| core.admits(room, ticket))
                .then_some(())
                .ok_or(why)
        });
        if let Err(why) = &permitted {
            metrics::counter!("longspan_rejected_total", "reason" => "ticket").increment(1);
            if !peer.is_refused.swap(true, Ordering::Relaxed) {
                tracing::warn!(edge = %peer.node, address = %peer.shown_address(), "access denied: {why}");
            }
        }
        permitted
    }

    fn connected_relays(&self) -> Vec<Arc<Peer>> {
        let mut relays = self.peers.neighbours();
        relays.retain(|peer| peer.role == Role::Relay);
        relays
    }

    /// Records whether a neighbour can be reached, after an attempt to connect or a change of a connection.
    pub fn update_reachable(&self, node: &NodeId) {
        let reachable = self.peers.get(node).is_some_and(|peer| peer.works());
        self.unreachable.send_if_modified(|set| match reachable {
            true => set.remove(node),
            false => set.insert(node.clone()),
        });
    }

    /// The relays this node is connected to, best first; those that will close come last.
    pub fn attached(&self) -> Vec<NodeId> {
        let directory = self.directory.borrow().clone();
        let near = directory.relays_near(&self.config.region, self.config.lat, self.config.lon);
        let relays = self.connected_relays().into_iter();
        attached(
            &near,
            relays.map(|peer| (peer.node.clone(), peer.is_leaving())),
        )
    }

    /// What an operator should know, although the node does its work.
    pub fn warnings(&self) -> Vec<String> {
        let is_blocked = |tcp: &Peer| {
            let udp = self.peers.on(&tcp.node, &tcp.worker.net, Protocol::Udp);
            tcp.worker.protocol == Protocol::Tcp
                && !tcp.is_standby()
                && !udp.is_some_and(|udp| udp.works())
        };
        // An edge without UDP says so itself.
        let relays = self
            .peers
            .all()
            .into_iter()
            .filter(|peer| peer.role == Role::Relay);
        let blocked = relays
            .filter(|peer| is_blocked(peer))
            .map(|peer| peer.node.to_string());
        let blocked: Vec<String> = blocked.collect::<BTreeSet<_>>().into_iter().collect();
        let udp = (!blocked.is_empty()).then(|| {
            let (named, more) = blocked.split_at(blocked.len().min(MAX_NAMED));
            let more = (!more.is_empty()).then(|| format!(" and {} more", more.len()));
            format!(
                "UDP is blocked to {}{}; using TCP, which delays media when packets are lost",
                named.join(", "),
                more.unwrap_or_default()
            )
        });
        let cpu = (self.is_overloaded.load(Ordering::Relaxed))
            .then(|| "overloaded: short of CPU and limiting new work".to_owned());
        [udp, cpu, self.control.warning(self.autonomy.knowledge())]
            .into_iter()
            .flatten()
            .chain(self.other_warnings.lock().values().cloned())
            .collect()
    }

    /// Sets or clears the warning about a subject. Logs when there is a new one.
    pub fn set_warning(&self, subject: &'static str, warning: Option<String>) {
        let mut all = self.other_warnings.lock();
        match warning {
            Some(warning) if all.insert(subject, warning.clone()).is_none() => {
                tracing::warn!("{warning}")
            }
            Some(_) => {}
            None => drop(all.remove(subject)),
        }
    }

    /// Counts the bytes that this node sends to a neighbour.
    pub fn link_bytes(&self, to: &Peer, class: &'static str) -> metrics::Counter {
        metrics::counter!(
            "longspan_link_bytes_total",
            "from" => self.config.node.to_string(),
            "to" => to.node.to_string(),
            "net" => to.worker.net.to_string(),
            "class" => class,
        )
    }
}
