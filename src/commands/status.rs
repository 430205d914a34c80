//! `longspan status`

use longspan_api::{
    BackboneVersion, Controller, Controllers, Link, LinkState, Node, Problem, ProblemCause, Role,
    Room, Severity, Transport,
};
use longspan_command::{
    Context, Format, Kind, Outcome, Watch, fields,
    http::Api,
    output::{self, counted},
};
use serde::Serialize;
use serde_json::json;

use super::{links, on_time::OnTime, printable::escaped, problems, versions::Versions};

/// The problems that are printed.
const MAX_PROBLEMS: usize = 15;

/// Show the health of the backbone and what needs attention
///
/// Summarizes controllers, nodes, links and rooms, and lists the problems with their classes and the next step. Packet loss,
/// and the share of audio and video that reached edges on time, cover the last 60 s. Exits with 1 if no leader responds.
#[derive(Debug, clap::Args)]
pub struct Options {
    #[command(flatten)]
    watch: Watch,
}

/// The output of `-o json`.
#[derive(Debug, Default, Serialize)]
struct Status {
    leader: Option<String>,
    controllers: Vec<Controller>,
    /// These three are null without a leader.
    nodes: Option<NodeCounts>,
    links: Option<LinkCounts>,
    rooms: Option<RoomCounts>,
    /// Null while no edge has reported a stream in the last minute.
    on_time: Option<OnTime>,
    /// The newest first. Empty without a leader.
    versions: Versions,
    /// Null without a leader, and with one of release 0.9.0.
    backbone: Option<BackboneVersion>,
    /// The worst first.
    problems: Vec<Problem>,
}

#[derive(Debug, Serialize)]
struct NodeCounts {
    relays: usize,
    edges: usize,
    up: usize,
}

#[derive(Debug, Serialize)]
struct LinkCounts {
    total: usize,
    up: usize,
    degraded: usize,
}

#[derive(Debug, Serialize)]
struct RoomCounts {
    total: usize,
    streams: usize,
    viewers: u64,
    members: u64,
}

pub async fn run(options: Options, context: &Context) -> Outcome {
    let api = context.api()?;
    let show = async || {
        let all: Controllers = api.read("/controllers").await?;
        let mut status = Status {
            leader: all.leader,
            controllers: all.controllers,
            ..Status::default()
        };
        let result = status.add_backbone(&api).await;
        match &result {
            Ok(()) => {}
            // The token's role says nothing about the backbone's health.
            Err(why) if why.kind == Kind::Refused => return result,
            // Only a leader lists problems.
            Err(why) => {
                let store = all
                    .store_error
                    .map(|why| (ProblemCause::Store, "store", why));
                let all = store.into_iter().chain([(
                    ProblemCause::Controller,
                    "control plane",
                    why.to_string(),
                )]);
                status.problems = Vec::from_iter(all.map(|(cause, object, why)| {
                    Problem::new(Severity::Critical, cause, object.into(), why)
                }));
            }
        }
        match context.format {
            Format::Json => output::json(&json!(status))?,
            Format::Table => output::print(&status.text())?,
        }
        // A watch continues through an election.
        if options.watch.is_on() {
            Ok(())
        } else {
            result
        }
    };
    options.watch.repeat(show).await
}

impl Status {
    async fn add_backbone(&mut self, api: &Api) -> Outcome {
        let (nodes, mut links, mut rooms): (Vec<Node>, Vec<Link>, Vec<Room>) =
            tokio::try_join!(api.read("/nodes"), api.read("/links"), api.read("/rooms"))?;
        self.problems = problems::read(api, "/problems?fresh=true").await?;
        self.backbone = match api.read("/version").await {
            // A leader of the previous release (`release_0_9`) has no such route.
            Err(why) if why.kind == Kind::NotFound => None,
            backbone => Some(backbone?),
        };
        self.on_time = OnTime::of(&nodes);
        let controllers = self.controllers.iter();
        self.versions = Versions::new(
            controllers.map(|controller| (&*controller.id, &*controller.version)),
            nodes
                .iter()
                .map(|node| (node.info.id.as_str(), &*node.info.version)),
        );
        let with_role = |role| nodes.iter().filter(|it| it.info.role == role).count();
        self.nodes = Some(NodeCounts {
            relays: with_role(Role::Relay),
            edges: with_role(Role::Edge),
            up: nodes.iter().filter(|node| node.up).count(),
        });

        links.retain(|it| it.link.neighbours);
        let up = links.iter().map(|it| &it.link).filter(|it| it.up);
        let degraded = up.clone().filter(|it| {
            links::state(it) != LinkState::Ok || it.full || it.transport == Some(Transport::Tcp)
        });
        self.links = Some(LinkCounts {
            total: links.len(),
            up: up.count(),
            degraded: degraded.count(),
        });

        rooms.retain(|room| !room.settings.closed);
        self.rooms = Some(RoomCounts {
            total: rooms.len(),
            streams: rooms.iter().map(|room| room.streams.len()).sum(),
            viewers: rooms.iter().map(Room::viewers).sum(),
            members: rooms.iter().map(Room::members).sum(),
        });
        Ok(())
    }

    fn text(&self) -> String {
        let controllers = self.controllers.iter().map(|it| match it.reachable {
            _ if self.leader.as_ref() == Some(&it.id) => format!("{} (leader)", it.id),
            Some(false) => format!("{} (unreachable)", it.id),
            _ => it.id.clone(),
        });
        let nodes = self.nodes.as_ref().map(|it| {
            let (relays, edges) = (counted(it.relays, "relay"), counted(it.edges, "edge"));
            format!(
                "{} of {} up ({relays}, {edges})",
                it.up,
                it.relays + it.edges
            )
        });
        let links = self
            .links
            .as_ref()
            .map(|it| format!("{} of {} up, {} degraded", it.up, it.total, it.degraded));
        let rooms = self.rooms.as_ref().map(|it| {
            let (viewers, members) = (counted(it.viewers, "viewer"), counted(it.members, "member"));
            format!(
                "{} ({}, {viewers}, {members})",
                it.total,
                counted(it.streams, "stream")
            )
        });
        let uncounted = match self
            .problems
            .iter()
            .any(|it| it.cause == ProblemCause::Partition)
        {
            true => "; streams from behind the partition are not counted",
            false => "",
        };
        let backbone = self.backbone.as_ref();
        let backbone = backbone.map(|backbone| format!("; backbone {}", backbone.version));
        let summary = fields! {
            "Controllers" => output::join(controllers, ", "),
            "Nodes" => nodes,
            "Versions" => escaped(&(self.versions.summary() + &backbone.unwrap_or_default())),
            "Links" => links,
            "Rooms" => rooms,
            "On time" => self.on_time.as_ref().map(|share| format!("{share}{uncounted}")),
        };
        let problems = String::from_iter(
            self.problems
                .iter()
                .take(MAX_PROBLEMS)
                .map(problems::with_advice),
        );
        match self.problems.len() {
            0 => format!("{summary}\nNothing needs attention.\n"),
            1..=MAX_PROBLEMS => format!("{summary}\n{problems}"),
            all => format!(
                "{summary}\n{problems}and {} more; -o json lists all\n",
                all - MAX_PROBLEMS
            ),
        }
    }
}
