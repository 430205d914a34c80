//! A running forwarding node. A relay is one; an edge contains one.
//!
//! ```no_run
//! # async fn example(config: longspan_relay::node::Config) -> Result<(), Box<dyn std::error::Error>> {
//! use longspan_relay::node::Node;
//! let shutdown = tokio_util::sync::CancellationToken::new();
//! let node = Node::bind(config).await?;
//! let handle = node.handle();
//! node.run(shutdown).await;
//! # drop(handle); Ok(()) }
//! ```

mod autonomy;
mod check;
mod debug;
mod handle;
mod media;
mod metrics;
mod sampler;

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::future::BoxFuture;
use longspan_proto::{ids::NodeId, wire::Role};
use longspan_task::essential;
use longspan_topology::{graph, routes::Routes};
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{interval, timeout},
};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

pub use crate::inbox::Arrival;
pub use crate::{
    calls::call::{Call, CallError, CallReceiver, CallSender, IncomingCall},
    config::{BindError, Config, Fixed, Hooks, Io, Limits, NetConfig, WrapSocket, WrapStream},
    control::{
        client::Session,
        queries::{IncomingQuery, Responder},
    },
    engine::Clock,
    room_log::{MAX_PACKET, RoomLog, RoomLogStatus, SMALL_PACKET, count_lost_packet},
};
pub use handle::Handle;
pub use longspan_autonomy::{
    AutonomyStatus, Knowledge, RoomStatus,
    directory::{Directory, NetInfo, NodeInfo, Nodes},
    rooms::{Claim, ClaimError, FORGOTTEN_AFTER, RoomView, RoomWatch, Rooms},
};
pub use longspan_proto::wire::call::{Open as CallOpen, Status as CallStatus, Verb};
pub use media::{Publisher, Subscription};
pub use sampler::{Sampler, Wire};

use crate::{
    calls::served::Served,
    control::{self, NoAddress},
    engine::Engine,
    forward::{self, Forwarder},
    peers::Peers,
    probe, quic,
    registries::{self, hub::Hub},
    revocation::Revocations,
    shared::Shared,
    tables,
    tickets::Tickets,
};

/// A node that listens and does not run yet.
pub struct Node {
    shared: Arc<Shared>,
    services: Vec<Service>,
    /// Ends the forwarding threads.
    _threads: DropGuard,
}

type Service = BoxFuture<'static, ()>;

impl Node {
    /// Opens the socket and reads the certificate and the last good table. Peers can connect from here on; they are
    /// answered once [`Node::run`] runs.
    pub fn bind(config: Config) -> BoxFuture<'static, Result<Node, BindError>> {
        Box::pin(Node::open(config))
    }

    async fn open(config: Config) -> Result<Node, BindError> {
        let core = Forwarder::new(forward::Config {
            cache: config.cache.clone(),
            country: graph::country(&config.country),
            retry_for: config.limits.search,
            ..forward::Config::new(config.node.clone(), config.role)
        });
        let engine = Engine::new(core, Clock::new(config.clock_ahead));
        let control = control::client::Client::new(&config)?;
        let end = CancellationToken::new();
        let threads = end.clone().drop_guard();
        let endpoint = quic::bind(&config, &engine, &end)?;
        // What is unknown for now may be known once the network is up.
        if let Err(why @ NoAddress::OnlyLoopback) =
            control.own_address.find(&config, endpoint.address()).await
            && config.role == Role::Relay
        {
            return Err(BindError::NoAddress(why.to_string()));
        }
        metrics::describe();
        let revocations = Revocations::default();
        let fixed = match config.fixed.clone() {
            Some(fixed) => fixed,
            None => last_good((&config.node, config.role), &control, &revocations),
        };
        let rooms = Arc::<Rooms>::default();
        let shared = Arc::new(Shared {
            peers: Peers::new((config.node.clone(), config.role), config.limits.peers),
            choosing: Mutex::default(),
            drop_large_packets: Mutex::default(),
            served: Served::new(config.limits.waiting_calls),
            passed_on: Default::default(),
            autonomy: Hub::new(&config, engine.clock(), rooms.clone()),
            rooms,
            tickets: Tickets::default(),
            control,
            directory: watch::Sender::new(Arc::new(fixed.directory)),
            revocations,
            routes: watch::Sender::new(Arc::new(fixed.routes)),
            derived_routes: watch::Sender::default(),
            deriving: Mutex::default(),
            reports: watch::Sender::default(),
            unreachable: watch::Sender::new(BTreeSet::new()),
            message_handler: OnceLock::new(),
            queries: OnceLock::new(),
            special_queries: Mutex::default(),
            load: Mutex::default(),
            delivery: Mutex::default(),
            own_keys: Mutex::default(),
            handed_over: Default::default(),
            cpu_percent: Mutex::default(),
            pools: Default::default(),
            is_overloaded: false.into(),
            other_warnings: Default::default(),
            name_in_use: watch::Sender::new(false),
            is_revoked: watch::Sender::new(false),
            room_log: OnceLock::new(),
            has_confined_group: true.into(),
            stop: CancellationToken::new(),
            endpoint,
            engine,
            config,
        });
        shared.update_routes();
        tracing::info!(
            node = %shared.config.node,
            address = %shared.endpoint.address(),
            "listening"
        );
        Ok(Node {
            shared,
            services: Vec::new(),
            _threads: threads,
        })
    }

    /// As it was given to [`Node::bind`].
    pub fn config(&self) -> &Config {
        &self.shared.config
    }

    /// Runs this with the node. It ends by itself once [`Handle::stopping`] is cancelled, within
    /// [`Limits::shutdown`].
    pub fn add_service(&mut self, service: impl Future<Output = ()> + Send + 'static) {
        self.services.push(Box::pin(service));
    }

    /// Connects the room log that this relay hosts. The first one stays.
    pub fn host(&self, room_log: Arc<dyn RoomLog>) {
        let _ = self.shared.room_log.set(room_log);
    }

    /// The interface for the process around the node, usable at once.
    pub fn handle(&self) -> Handle {
        Handle::new(self.shared.clone())
    }

    /// Runs until `shutdown` is cancelled. Then it announces that to its neighbours, serves them until they get their
    /// tracks elsewhere ([`Limits::leave`]), and closes every connection, within [`Limits::shutdown`].
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(self.run_tasks(shutdown))
    }

    async fn run_tasks(self, shutdown: CancellationToken) {
        let shared = self.shared;
        let tasks = TaskTracker::new();
        let stop = shared.stop.clone();
        let work = TaskTracker::new();
        let run = |task| {
            let stop = stop.clone();
            work.spawn(async move {
                let task: Service = task;
                tokio::select! {
                    () = stop.cancelled() => {}
                    () = essential("node", task) => {}
                }
            });
        };
        let engine = shared.engine.clone();
        let timers = essential(
            "forwarding timers",
            async move { engine.run_timers().await },
        );
        // A batch that is due then wakes no other thread.
        let forwarding = &shared.endpoint.ports[0].workers[0].thread.runtime;
        work.spawn_on(stop.clone().run_until_cancelled_owned(timers), forwarding);
        run(Box::pin(quic::accept(shared.clone(), tasks.clone())));
        run(Box::pin(quic::keep_neighbours(
            shared.clone(),
            tasks.clone(),
        )));
        run(Box::pin(probe::report(shared.clone())));
        run(Box::pin(probe::mark_backups(shared.clone())));
        run(Box::pin(probe::divide_uplinks(shared.clone())));
        run(Box::pin(quic::follow_devices(shared.clone())));
        run(Box::pin(control::run(shared.clone())));
        run(Box::pin(registries::driver::run(shared.clone())));
        work.spawn(essential(
            "snapshot",
            registries::driver::keep_saved(shared.clone()),
        ));
        run(Box::pin(keep_routes(shared.clone())));
        run(Box::pin(metrics::keep(shared.clone())));
        for service in self.services {
            work.spawn(essential("node service", service));
        }

        shutdown.cancelled().await;
        tracing::info!(node = %shared.config.node, "shutting down");
        if let Some(room_log) = shared.room_log.get() {
            room_log.resign();
        }
        quic::announce_close(&shared);
        shared.peers.close();
        shared.engine.end_locals("this node is shutting down");
        leave(&shared).await;
        stop.cancel();
        quic::close_all(&shared, b"shutting down");
        tasks.close();
        work.close();
        // After its close a connection only answers a peer that missed it. A young or dead one stays for seconds (RFC 9000
        // §10.2: three times the probe timeout), which is not worth the wait: the peer knows from the goodbye.
        let lingering = timeout(LINGER, shared.endpoint.close(b"shutting down"));
        let closed = async { tokio::join!(tasks.wait(), work.wait(), lingering) };
        if timeout(shared.config.limits.shutdown, closed)
            .await
            .is_err()
        {
            tracing::warn!("shutdown timed out; closing the remaining connections");
        }
    }
}

/// How long neighbours have at least: they receive the announcement, and what is on its way.
const GOODBYE: Duration = Duration::from_millis(100);

/// How long closed connections may answer what still arrives.
const LINGER: Duration = Duration::from_millis(500);

/// Waits until no neighbour needs this node any more.
async fn leave(shared: &Shared) {
    let mut ticks = interval(GOODBYE.min(shared.config.limits.shutdown / 4));
    ticks.tick().await;
    let left = async {
        loop {
            ticks.tick().await;
            if !shared.engine.view(Forwarder::is_serving) {
                return;
            }
        }
    };
    if timeout(shared.config.limits.leave, left).await.is_err() {
        tracing::warn!("some neighbours did not reroute their tracks before shutdown");
    }
}

/// The directory and the table from the last run of this node.
fn last_good(
    me: (&NodeId, Role),
    control: &control::client::Client,
    revocations: &Revocations,
) -> Fixed {
    let (directory, table) = control.last_good().load();
    if let Some(directory) = &directory {
        revocations.replace(directory);
        control.controllers.set_told(&directory.controllers);
    }
    let directory = directory.map(Directory::from_control).unwrap_or_default();
    let routes = table
        .map(|table| tables::parse(&table, me, &directory, &Routes::default(), None))
        .transpose()
        .unwrap_or_else(|why| {
            tracing::warn!(%why, "ignoring the saved route table");
            None
        });
    Fixed {
        directory,
        routes: routes.unwrap_or_default(),
    }
}

async fn keep_routes(shared: Arc<Shared>) {
    let mut routes = shared.routes.subscribe();
    let mut directory = shared.directory.subscribe();
    let mut peers = shared.peers.changes();
    loop {
        shared.update_routes();
        let changed = tokio::select! {
            changed = routes.changed() => changed,
            changed = directory.changed() => changed,
            changed = peers.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}
