//! The control plane of a large backbone: real controllers and a real etcd against light nodes.
//!
//! The phases of a run: the nodes join; rooms are filled in; nothing happens; classes start; the leader is killed.
//!
//! * `meter`: what a phase has cost etcd and the controllers.
//! * `node`, `session`, `directory`: a light node. `layout`: where nodes are.

mod connection;
mod directory;
mod layout;
mod meter;
mod node;
mod session;

use std::{
    path::PathBuf,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use clap::value_parser;
use futures_util::{StreamExt, stream};
use longspan_command::{Failure, Outcome, open_files};
use longspan_proto::hash::mix64;
use serde_json::{Value, json};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout, timeout_at},
};

use self::{
    layout::Layout,
    meter::Reading,
    node::{Connection, Node, Until},
};
use crate::{
    etcd::Etcd,
    loopback::{Config, Loopback},
    report::{self, Distribution},
    wait,
};

/// Between the starts of two nodes.
const JOIN_PAUSE: Duration = Duration::from_millis(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Rooms that are being filled in at once.
const FILLING: usize = 256;
/// A failover is over when no room has been sent for this long.
const QUIET: Duration = Duration::from_secs(3);
/// An edge refuses a publisher after this.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Number of relays, spread over the bundled regions
    #[arg(long, default_value_t = 200, value_parser = value_parser!(u16).range(3..=1_024))]
    relays: u16,
    /// Number of edges
    #[arg(long, default_value_t = 2_000, value_parser = value_parser!(u16).range(1..))]
    edges: u16,
    /// Number of rooms, each served by one edge
    #[arg(long, default_value_t = 100_000)]
    rooms: u32,
    /// Percentage of the rooms without a publisher that a second, random edge serves too
    #[arg(long, default_value_t = 0, value_parser = value_parser!(u32).range(..=100))]
    shared_percent: u32,
    /// Number of those rooms that open with a publisher during the measurement
    #[arg(long, default_value_t = 10_000)]
    publishers: u32,
    /// Publishers per second
    #[arg(long, default_value_t = 500, value_parser = value_parser!(u32).range(1..))]
    rate: u32,
    /// Links between relays whose delay changes, per second; at most one per link report
    #[arg(long, default_value_t = 10)]
    link_changes: u16,
    /// Lengthen the intervals of nodes' pings and link reports by this factor, for a machine with few cores
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..=100))]
    stretch: u32,
    /// Number of controllers
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u8).range(2..=7))]
    controllers: u8,
    /// Duration of the idle phase, in seconds
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u16).range(1..))]
    seconds: u16,
    /// Time limit of each other phase, in seconds
    #[arg(long, default_value_t = 180)]
    timeout: u16,
    /// The etcd binary
    #[arg(long, default_value = "etcd")]
    etcd: PathBuf,
    /// Run etcd without fsync, for a disk that is too slow for three members
    #[arg(long)]
    no_fsync: bool,
}

/// What all light nodes share.
struct Backbone {
    layout: Layout,
    /// Of the controllers.
    urls: Vec<String>,
    /// The chance that a relay's report has a changed link.
    change_chance: f64,
    /// The factor on the intervals of pings and link reports.
    stretch: u32,
    /// Received in directories, in route tables, and in other messages.
    bytes: [AtomicU64; 3],
    /// Sessions that have begun.
    sessions: AtomicU64,
}

struct Run<'a> {
    args: &'a Args,
    /// Stops the nodes when it is dropped.
    tasks: JoinSet<()>,
    nodes: Vec<Arc<Node>>,
    backbone: Arc<Backbone>,
    cluster: Loopback,
}

pub async fn run(args: &Args) -> Outcome<Value> {
    if args.publishers > args.rooms {
        return Err(Failure::usage("--publishers must not exceed --rooms"));
    }
    let mut run = Run::start(args).await?;
    let began = run.reading(0).await?;
    eprintln!("starting the nodes");
    run.join().await?;
    let joined = run.reading(0).await?;
    eprintln!("opening the rooms without a publisher");
    run.fill().await?;
    let filled = run.reading(0).await?;
    sleep(Duration::from_secs(args.seconds.into())).await;
    let rested = run.reading(0).await?;
    eprintln!("opening the rooms with a publisher");
    let accepted = run.open_classes().await;
    let opened = run.reading(0).await?;
    eprintln!("killing the leader");
    let failover = run.fail_over().await?;
    let [db_bytes, ..] = (run.cluster.etcd_metric("etcd_mvcc_db_total_size_in_bytes")).await?;
    let figures = json!({
        "relays": args.relays,
        "edges": args.edges,
        "rooms": args.rooms,
        "shortcuts": { "stretch": args.stretch, "no_fsync": args.no_fsync },
        "join": joined.since(&began),
        "fill": filled.since(&joined),
        "idle": rested.since(&filled),
        "opening": opened.since(&rested),
        // From the edge's first message about the room to the granted claim.
        "accept_ms": accepted.json(),
        "refused": u64::from(args.publishers) - accepted.count(),
        "failover": failover,
        "expired_leases": opened.expired_leases + failover["expired_leases"].as_u64().unwrap_or(0),
        "etcd_db_mb": (db_bytes / 1e6).round(),
    });
    Ok(report::report(0, figures))
}

impl Run<'_> {
    async fn start(args: &Args) -> Outcome<Run<'_>> {
        let layout = Layout::new(args.relays.into(), args.edges.into());
        let count = layout.relays + layout.edges;
        open_files::raise();
        if let Some(why) = open_files::shortfall(count) {
            return Err(Failure::failed(why));
        }
        let config = Config {
            controllers: args.controllers.into(),
            relays: 0,
            edges: 0,
            etcd: Some(Etcd {
                binary: &args.etcd,
                no_fsync: args.no_fsync,
            }),
            is_secure: true,
            ..Config::default()
        };
        let cluster = Loopback::start(config).await?;
        let authority = &cluster.authority;
        let node = |number| {
            let info = layout.node(number);
            let pair = authority.issue(&info.id)?;
            Ok(Arc::new(Node::new(number, info, &authority.pem(), pair)))
        };
        let nodes = (0..count).map(node).collect::<Outcome<_>>()?;
        let changes = f64::from(u32::from(args.link_changes) * args.stretch);
        let backbone = Arc::new(Backbone {
            layout,
            urls: cluster.controller_urls.clone(),
            change_chance: (changes / f64::from(args.relays)).min(1.0),
            stretch: args.stretch,
            bytes: Default::default(),
            sessions: AtomicU64::new(0),
        });
        Ok(Run {
            args,
            tasks: JoinSet::new(),
            nodes,
            backbone,
            cluster,
        })
    }

    async fn reading(&self, controller: usize) -> Outcome<Reading> {
        Reading::take(&self.cluster, controller, &self.backbone).await
    }

    fn limit(&self) -> Duration {
        Duration::from_secs(self.args.timeout.into())
    }

    /// The name of a room, and its edge.
    fn room(&self, n: u32) -> (String, Arc<Node>) {
        let edges = &self.nodes[self.backbone.layout.relays..];
        (format!("room-{n}"), edges[n as usize % edges.len()].clone())
    }

    /// When the last node reached a stage; none: some have not.
    fn reached(&self, stage: impl Fn(&Connection) -> Option<Instant>) -> Option<Instant> {
        let times = self
            .nodes
            .iter()
            .map(|node| stage(node.state.lock().connection.as_ref()?));
        times.collect::<Option<Vec<_>>>()?.into_iter().max()
    }

    fn late(&self, what: &str) -> Failure {
        let mut errors = self.nodes.iter().map(|it| it.state.lock().error.clone());
        let error = errors.find(|it| !it.is_empty());
        let error = error.map(|it| format!("; a session ended with: {it}"));
        let (limit, error) = (self.limit(), error.unwrap_or_default());
        Failure::failed(format!(
            "timed out after {limit:?} waiting until {what}{error}"
        ))
    }

    async fn join(&mut self) -> Outcome {
        let began = Instant::now();
        for (n, node) in (0..).zip(&self.nodes) {
            sleep_until(began + JOIN_PAUSE * n).await;
            self.tasks
                .spawn(connection::run(node.clone(), self.backbone.clone()));
        }
        let is_routed = async || self.reached(|it| it.routed).is_some();
        let routed = wait::until(self.limit(), POLL_INTERVAL, is_routed)
            .await
            .then_some(());
        routed.ok_or_else(|| self.late("all nodes have routes"))
    }

    /// Opens the rooms that have no publisher, as fast as they are stored.
    async fn fill(&self) -> Outcome {
        let rooms = stream::iter(self.args.publishers..self.args.rooms);
        let filled = rooms.for_each_concurrent(FILLING, async |n| {
            let (room, edge) = self.room(n);
            edge.open(&room, Until::Placed).await;
            let (_, second) = self.room(mix64(n.into()) as u32);
            if n % 100 < self.args.shared_percent && second.number != edge.number {
                second.open(&room, Until::Placed).await;
            }
        });
        let filled = timeout(self.limit(), filled).await;
        filled.map_err(|_| self.late("all rooms are open"))
    }

    /// Returns how long each accepted publisher has waited. They come on time, whether or not earlier ones still wait.
    async fn open_classes(&self) -> Distribution {
        let (began, mut publishers) = (Instant::now(), JoinSet::new());
        for n in 0..self.args.publishers {
            let due = began + Duration::from_secs(n.into()) / self.args.rate;
            sleep_until(due).await;
            let (room, edge) = self.room(n);
            publishers.spawn(timeout_at(due + ACCEPT_TIMEOUT, async move {
                edge.open(&room, Until::Known).await;
                edge.claim(&room).await.map(|()| due.elapsed())
            }));
        }
        let mut accepted = Distribution::new();
        for waited in publishers.join_all().await.into_iter().flatten().flatten() {
            accepted.record(waited);
        }
        accepted
    }

    /// Kills the leader. A time is null if some node did not get that far.
    async fn fail_over(&mut self) -> Outcome<Value> {
        if self.cluster.leading_controller().await != Some(0) {
            return Err(Failure::failed(
                "the leader lost its election under the load",
            ));
        }
        let mut before = Vec::new();
        for standby in 1..self.cluster.controller_urls.len() {
            before.push(self.reading(standby).await?);
        }
        let killed = Instant::now();
        self.cluster.nodes.kill("controller-1").await?;
        let stages = || {
            let stages = [
                self.reached(|it| Some(it.welcomed).filter(|at| *at > killed)),
                self.reached(|it| it.routed.filter(|at| *at > killed)),
                self.reached(|it| Some(it.rooms_complete).filter(|at| *at > killed)),
            ];
            stages.map(|at| Some(report::round((at? - killed).as_secs_f64(), 1)))
        };
        let is_over = async || stages().iter().all(Option::is_some);
        wait::until(self.limit(), POLL_INTERVAL, is_over).await;
        // A room that a node holds is not sent again, so the last one is known only when none has come for a while.
        let is_quiet = async || {
            self.reached(|it| Some(it.rooms_complete))
                .is_none_or(|at| at.elapsed() > QUIET)
        };
        sleep(QUIET).await;
        wait::until(self.limit(), POLL_INTERVAL, is_quiet).await;
        let [sessions, routes, rooms] = stages();
        let leader = self.cluster.leading_controller().await;
        let leader = leader.ok_or_else(|| self.late("another controller leads"))?;
        let mut after = self.reading(leader).await?;
        // Without that of the killed leader's election.
        after.expired_leases = after.expired_leases.saturating_sub(1);
        let mut figures = after.since(&before[leader - 1]);
        figures["sessions_s"] = sessions.into();
        figures["routes_s"] = routes.into();
        figures["rooms_s"] = rooms.into();
        Ok(figures)
    }
}
