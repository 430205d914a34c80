//! The interface of a running node for the process around it.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use longspan_clock::unix_time;
use longspan_proto::{
    control::{EdgeLoad, GroupStatus, Groups, MoveStatus, Moves, RoomState, to_node},
    ids::{Net, NodeId, RoomName, TrackId},
    version::Version,
    wire::{Role, Start, call::Open, call::Verb, ticket::Terms, transfer::TransferTarget},
};
use longspan_topology::graph;
use tokio::{
    sync::{mpsc, watch},
    time::sleep,
};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use super::{
    Call, CallError, ClaimError, Clock, Directory, Fixed, IncomingCall, IncomingQuery, Publisher,
    RoomWatch, Session, Subscription, count_lost_packet, media::Subscribe,
};
use crate::{
    calls, control,
    forward::{Headroom, Input},
    shared::Shared,
    tls,
};

/// The subject of the warning that the certificate cannot be renewed.
const RENEWAL: &str = "renewal";

/// A running node. Cheap to clone, and harmless when the node has ended.
#[derive(Clone)]
pub struct Handle {
    pub(super) shared: Arc<Shared>,
}

impl Handle {
    pub(crate) fn new(shared: Arc<Shared>) -> Handle {
        Handle { shared }
    }

    /// The node's name.
    pub fn id(&self) -> &NodeId {
        &self.shared.config.node
    }

    /// The address of its QUIC socket, with the actual port if 0 was configured.
    pub fn address(&self) -> SocketAddr {
        self.shared.endpoint.address()
    }

    /// The same on another net.
    pub fn address_on(&self, net: &Net) -> Option<SocketAddr> {
        Some(self.shared.endpoint.port(net)?.config.listen)
    }

    /// The round trip to another relay, estimated from the cost of the best path.
    pub fn round_trip(&self, to: &NodeId) -> Option<Duration> {
        let routes = self.shared.derived_routes.borrow();
        Some(Duration::from_micros(routes.paths.get(to)?.first()?.cost_us).saturating_mul(2))
    }

    /// Whether the node can do its work; else why not, as text for `/readyz`.
    pub fn ready(&self) -> Result<(), String> {
        let shared = &self.shared;
        if shared.stop.is_cancelled() {
            return Err("shutting down".into());
        }
        if (*shared.name_in_use.borrow() || *shared.is_revoked.borrow())
            && let Err(why) = shared.control.state()
        {
            return Err(why);
        }
        // Connections that are open go on with a certificate that has ended.
        if shared.peers.all().is_empty()
            && let Some(why) = self.certificate_fault()
        {
            return Err(why);
        }
        // Edges are not called.
        if shared.config.role == Role::Relay {
            let own_address = shared.control.own_address.check();
            own_address.map_err(|why| why.to_string())?;
        }
        let knows_nobody = shared.directory.borrow().nodes.is_empty();
        if knows_nobody && let Err(why) = shared.control.state() {
            return Err(format!(
                "no controller is reachable and no saved state exists: {why}"
            ));
        }
        if let Some(why) = shared.room_log.get().and_then(|log| log.failure()) {
            return Err(why);
        }
        if shared.config.role == Role::Edge && shared.attached().is_empty() {
            let why = shared.control.state().err();
            let why = why.map_or_else(String::new, |why| format!("; {why}"));
            return Err(format!("not attached to any relay{why}"));
        }
        if shared.config.role == Role::Edge
            && !shared.control.has_had_controller()
            && let (Err(why), Err(unusable)) =
                (shared.control.state(), shared.autonomy.knowledge().check())
        {
            return Err(format!("no controller is reachable, and {unusable}: {why}"));
        }
        Ok(())
    }

    /// The limits of this node that tenants share.
    pub fn pools(&self) -> &crate::pools::Pools {
        &self.shared.pools
    }

    /// What an operator should know, although the node does its work.
    pub fn warnings(&self) -> Vec<String> {
        let certificate = self.certificate_warning().into_iter();
        certificate.chain(self.shared.warnings()).collect()
    }

    /// Sets or clears a warning for `/readyz` and `longspan status`. There is one for each subject.
    pub fn set_warning(&self, subject: &'static str, warning: Option<String>) {
        self.shared.set_warning(subject, warning);
    }

    /// Sets why the certificate could not be renewed, or that it was.
    pub fn set_renewal_failure(&self, why: Option<String>) {
        let warning = why.map(|why| format!("cannot renew the certificate: {why}"));
        self.set_warning(RENEWAL, warning);
    }

    fn certificate_warning(&self) -> Option<String> {
        self.certificate_fault().or_else(|| {
            let certificate = &self.shared.endpoint.certificate;
            let hours = certificate.remaining().as_secs() / 3_600;
            let is_late = certificate.late() <= unix_time();
            is_late
                .then(|| format!("the certificate expires in {hours} h and has not been renewed"))
        })
    }

    /// Why nobody accepts the certificate any more.
    fn certificate_fault(&self) -> Option<String> {
        let in_time = self.shared.endpoint.certificate.check_time(unix_time());
        let why = in_time.err()?;
        let fault = self.shared.config.tls.unusable(&why);
        Some(match self.shared.other_warnings.lock().get(RENEWAL) {
            Some(renewal) => format!("{fault}; {renewal}"),
            None => fault.to_string(),
        })
    }

    /// Reads the files of this node's certificate again. Connections that are open go on; an error keeps the old one.
    pub fn reload_certificate(&self) -> Result<(), tls::Error> {
        let config = &self.shared.config;
        tls::reload(&config.tls, &config.node, &self.shared.endpoint.certificate)
            .map_err(|error| config.tls.locate(error))
    }

    /// Makes this node the origin of a track until the publisher is dropped.
    pub fn publish(&self, track: TrackId) -> Publisher {
        let publisher = Publisher::new(self.shared.engine.clone(), track);
        self.shared.apply_policy(&publisher.id().room);
        publisher
    }

    /// Subscribes to a track that is published at `origin`, until the subscription is dropped. Nodes may drop frames
    /// older than `budget`; zero: any age is good.
    pub fn subscribe(
        &self,
        track: TrackId,
        origin: NodeId,
        start: Start,
        budget: Duration,
    ) -> Subscription {
        self.subscribe_with(track, origin, start, budget, Bytes::new())
    }

    /// The same with the controller's ticket for the stream, which says over which paths the track may go. The room's
    /// current policy takes its place, if there is one.
    pub fn subscribe_with(
        &self,
        track: TrackId,
        origin: NodeId,
        start: Start,
        budget: Duration,
        ticket: Bytes,
    ) -> Subscription {
        let rooms = &self.shared.rooms;
        let policy = rooms.policy(&track.room);
        let current = policy.as_ref().map(|it| it.of(&track).clone());
        let current = current.filter(|ticket| !ticket.is_empty());
        let ticket = current.unwrap_or_else(|| rooms.ticket(&track.room, ticket));
        let input = Subscribe {
            origin,
            start,
            budget_ms: budget.as_millis().try_into().unwrap_or(u32::MAX),
            ticket,
        };
        let subscription = Subscription::new(self.shared.engine.clone(), track, input);
        // A policy that arrived meanwhile has not found the track.
        if rooms.policy(&subscription.id().room) != policy {
            self.shared.apply_policy(&subscription.id().room);
        }
        subscription
    }

    /// Calls a node over the best path that works, and waits until it accepts. `open.path`, `open.crossed` and the room's ticket
    /// are set here.
    pub fn call<'a>(
        &'a self,
        to: &'a NodeId,
        open: Open,
    ) -> BoxFuture<'a, Result<Call, CallError>> {
        self.call_within(to, open, Vec::new())
    }

    /// The same for stored media, over the paths of the room's media and only through these countries, unless there are none.
    pub fn call_within<'a>(
        &'a self,
        to: &'a NodeId,
        mut open: Open,
        countries: Vec<[u8; 2]>,
    ) -> BoxFuture<'a, Result<Call, CallError>> {
        Box::pin(async move {
            let me = self.id();
            if to == me {
                return self.shared.served.call_self(me, open).await;
            }
            let policy = self.shared.rooms.policy(&open.room);
            open.ticket = match &policy {
                Some(tickets) => tickets.messages.clone(),
                None => self.shared.rooms.ticket(&open.room, open.ticket),
            };
            let mut terms = Terms::read(&open.ticket).unwrap_or_default();
            if !countries.is_empty() {
                let media = policy.and_then(|it| Terms::read(&it.media).ok());
                (terms.policy, terms.residency) = (media.map_or(0, |it| it.policy), countries);
            }
            let paths = self
                .shared
                .derived_routes
                .borrow()
                .paths_within(&terms, me, to);
            calls::dial::open(&self.shared, to, open, paths).await
        })
    }

    /// Serves calls of a verb from now on. At most [`super::Limits::waiting_calls`] wait; further ones are answered
    /// `busy`. It replaces an earlier server of the same verb.
    pub fn serve(&self, verb: Verb) -> mpsc::Receiver<IncomingCall> {
        self.shared.served.serve(verb)
    }

    /// All nodes that the controller last sent, and those that it has lost behind a partition.
    pub fn directory(&self) -> watch::Receiver<Arc<Directory>> {
        self.shared.directory.subscribe()
    }

    /// The backbone's version: the higher of the latest directory's and the latest snapshot's. Both are saved, so it is
    /// known without a controller.
    pub fn backbone_version(&self) -> Version {
        let of_snapshot = self.shared.autonomy.view(|core, _| core.backbone_version());
        Version::from_wire(self.shared.directory.borrow().backbone_version).max(of_snapshot)
    }

    /// Whether the controllers refuse this node as revoked. Then so do all other nodes.
    pub fn is_revoked(&self) -> watch::Receiver<bool> {
        self.shared.is_revoked.subscribe()
    }

    /// The controllers' URLs: those of the configuration, then others that a controller named.
    pub fn controllers(&self) -> Vec<String> {
        self.shared.control.controllers.all()
    }

    /// A new connection to a controller, through the mesh if there is no direct one.
    pub fn connect_to_controller<'a>(
        &'a self,
        url: &'a str,
    ) -> BoxFuture<'a, Result<Channel, String>> {
        Box::pin(async move { Ok(control::connect(&self.shared, url).await?.channel) })
    }

    /// Waits for a controller session as long as a failover takes. Precedes the requests of clients that do not retry.
    pub async fn await_failover(&self) {
        self.shared.control.await_failover().await;
    }

    /// Sends a request over the controller session. It is sent again if the session moves to another connection, so
    /// it must be idempotent.
    pub async fn request<T, A>(&self, send: impl Fn(Session) -> A) -> Result<T, ClaimError>
    where
        A: Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    {
        self.shared.control.request(send).await
    }

    /// Passes the controller's messages that the node itself does not use to `handler`, which must not block. Each is
    /// handled before the session's next message. Only the first call has an effect; make it before the node runs.
    pub fn on_message(&self, handler: impl Fn(to_node::Message) + Send + Sync + 'static) {
        let _ = self.shared.message_handler.set(Box::new(handler));
    }

    /// Sets the users' keys of the last run, which stay in force if the store has lost changes. Call it before the node runs.
    pub fn restore_keys(&self, keyring: longspan_proto::control::Keyring) {
        *self.shared.control.saved_keys.lock() = Some(keyring);
    }

    /// Whether the node has a session with a controller.
    pub fn has_controller(&self) -> bool {
        self.shared.control.state().is_ok()
    }

    /// The controller's queries. Only the first caller receives any.
    pub fn queries(&self) -> mpsc::Receiver<IncomingQuery> {
        let (sender, receiver) = mpsc::channel(control::queries::QUEUE);
        let _ = self.shared.queries.set(sender);
        receiver
    }

    /// The controller's queries for which `wants` is true. [`Handle::queries`] does not receive them.
    pub fn queries_for(&self, wants: control::queries::Wanted) -> mpsc::Receiver<IncomingQuery> {
        let (sender, receiver) = mpsc::channel(control::queries::QUEUE);
        self.shared.special_queries.lock().push((wants, sender));
        receiver
    }

    /// Sets the load that an edge reports to the controller.
    pub fn set_load(&self, load: EdgeLoad) {
        *self.shared.load.lock() = Some(load);
    }

    /// Sets how an edge's streams have arrived, for the controller.
    pub fn set_delivery(&self, delivery: longspan_proto::control::Delivery) {
        *self.shared.delivery.lock() = Some(delivery);
    }

    /// Sets the IDs in an edge's own key file, for the controller.
    pub fn set_own_keys(&self, ids: Vec<String>) {
        *self.shared.own_keys.lock() = ids;
    }

    /// Tells the controller that this edge stops with nothing that only it knows. Without this it waits for the edge's return.
    pub async fn report_handed_over(&self) {
        /// The message has no answer, and would be lost if the session ended at once.
        const DELIVERY: Duration = Duration::from_millis(500);
        self.shared.handed_over.notify_one();
        sleep(DELIVERY).await;
    }

    /// Sets the CPU use that the node reports to the controller. Each change costs a status message, so noise is ignored.
    pub fn set_cpu_percent(&self, percent: u32) {
        const NOISE: u32 = 2;
        let mut reported = self.shared.cpu_percent.lock();
        if reported.is_none_or(|before| before.abs_diff(percent) > NOISE) {
            *reported = Some(percent);
        }
    }

    /// What [`Handle::set_cpu_percent`] has set; 0 before.
    pub fn cpu_percent(&self) -> u32 {
        self.shared.cpu_percent.lock().unwrap_or(0)
    }

    /// How long packets wait on their way to this node's connections: the median of their round trips above the
    /// shortest one. Acknowledgements wait in the same socket as media.
    pub fn packet_delay(&self) -> Duration {
        let paths = self
            .shared
            .peers
            .all()
            .into_iter()
            .map(|peer| peer.conn.stats().path);
        let mut delays: Vec<_> = paths
            .map(|path| path.rtt.saturating_sub(path.min_rtt))
            .collect();
        delays.sort_unstable();
        delays.get(delays.len() / 2).copied().unwrap_or_default()
    }

    /// Whether the node reports, as a warning, that it is short of CPU.
    pub fn set_overloaded(&self, is_overloaded: bool) {
        let flag = &self.shared.is_overloaded;
        flag.store(is_overloaded, std::sync::atomic::Ordering::Relaxed);
    }

    /// Limits the streams that a relay takes while it is short of CPU.
    pub fn set_headroom(&self, headroom: Headroom) {
        let engine = &self.shared.engine;
        engine.with_core(|core, now| core.handle(now, Input::Headroom(headroom)));
    }

    /// The paths to a node, best first. Each has the nodes after this one.
    pub fn paths(&self, to: &NodeId) -> Vec<Vec<NodeId>> {
        self.shared.derived_routes.borrow().paths_to(self.id(), to)
    }

    /// For an edge: the relays it is connected to, best first.
    pub fn attached(&self) -> Vec<NodeId> {
        self.shared.attached()
    }

    /// Watches a room until the watch is dropped.
    pub fn watch_room(&self, room: RoomName) -> RoomWatch {
        RoomWatch::new(self.shared.rooms.clone(), room)
    }

    /// Whether a room's residency forbids this edge to serve the room's users.
    pub fn is_excluded_from(&self, room: &RoomState) -> bool {
        let country = graph::country(&self.shared.config.country);
        Terms::read(&room.media_ticket).is_ok_and(|terms| !terms.admit(Role::Edge, country))
    }

    /// Replaces directory and table of a node without controllers (see [`super::Config::fixed`]). Later subscriptions
    /// and calls use them.
    pub fn set_world(&self, world: Fixed) {
        self.shared
            .directory
            .send_replace(Arc::new(world.directory));
        self.shared.routes.send_replace(Arc::new(world.routes));
        self.shared.update_routes();
    }

    /// Sets the state of a watched room on a node without controllers (see [`super::Config::fixed`]). An older
    /// revision is ignored.
    pub fn set_room(&self, room: RoomState) {
        self.shared.set_room(room);
    }

    /// Sets the placement groups of a node without controllers (see [`super::Config::fixed`]).
    pub fn set_groups(&self, groups: Groups) {
        self.shared.set_groups(groups);
    }

    /// Sets the rooms that are to leave this node's placement groups, on a node without controllers (see
    /// [`super::Config::fixed`]).
    pub fn set_moves(&self, moves: Moves) {
        if let Some(log) = self.shared.room_log.get() {
            log.set_moves(moves);
        }
    }

    /// The progress of those transfers.
    pub fn moves(&self) -> Vec<MoveStatus> {
        let log = self.shared.room_log.get();
        log.map_or_else(Vec::new, |log| log.status().moves)
    }

    /// The group that kept a room's log announced its transfer. It is used until the controllers send this transfer
    /// or a later one, so an edge goes on without them.
    pub fn room_moved(&self, room: &RoomName, moved: &TransferTarget) {
        self.shared.rooms.moved(room, moved);
    }

    /// The id of the file with this node's room logs; 0: it keeps none.
    pub fn disk(&self) -> u64 {
        self.shared.room_log.get().map_or(0, |log| log.disk())
    }

    /// The rooms whose messages or events this node has stored at some time since the last call.
    pub fn take_stored_rooms(&self) -> BTreeSet<RoomName> {
        let log = self.shared.room_log.get();
        log.map_or_else(BTreeSet::new, |log| log.take_stored_rooms())
    }

    /// The placement groups this node is a member of.
    pub fn groups(&self) -> Vec<GroupStatus> {
        let log = self.shared.room_log.get();
        log.map_or_else(Vec::new, |log| log.status().groups)
    }

    /// Sends a packet of the room log to the neighbour that hosts its receiver, or loses it.
    pub fn send_packet(&self, to: &NodeId, packet: Bytes) {
        match self.shared.peers.get(to) {
            Some(peer) => peer.packets.push(packet),
            None => count_lost_packet("unreachable"),
        }
    }

    /// The clock of all tasks of this node.
    pub fn clock(&self) -> Clock {
        self.shared.engine.clock()
    }

    /// Cancelled when the node closes its connections. Cancelling it from here has no effect on the node.
    pub fn stopping(&self) -> CancellationToken {
        self.shared.stop.child_token()
    }
}

#[cfg(test)]
mod tests;
