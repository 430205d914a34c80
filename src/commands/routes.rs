//! `longspan route …`

use clap::Subcommand;
use longspan_api::{
    Candidate, Explained, LinkCost, PinRequest, RoomExplanation, RouteTable, Switch, hop_nets,
};
use longspan_command::{
    Context, Outcome, Watch,
    http::escape,
    output::{self, frame_path_over},
    table,
};

use super::{
    cost::{Cost, tenths},
    links::delivery_text,
    overrides::{Intent, Ttl, change},
    tariffs::amount,
};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Show a node's route table: the paths over which it receives from each relay
    Table {
        /// The relay or edge
        node: String,
        #[command(flatten)]
        watch: Watch,
    },
    /// Pin the path over which a node or region receives from a relay or region
    Pin {
        /// The edge, relay or region that receives the media
        #[arg(value_name = "RECEIVER")]
        from: String,
        /// The relay or region that the media comes from
        #[arg(value_name = "SENDER")]
        to: String,
        /// The relays or regions in between, starting next to the receiver [default: the direct link]
        #[arg(long, value_name = "RELAY,…", value_delimiter = ',')]
        via: Vec<String>,
        #[command(flatten)]
        why: Intent,
        #[command(flatten)]
        ttl: Ttl,
        /// Pin even if that stops running classes
        #[arg(long)]
        force: bool,
    },
    /// Unpin a path so that routing chooses it again
    Unpin {
        /// The edge, relay or region that receives the media
        #[arg(value_name = "RECEIVER")]
        from: String,
        /// The relay or region that the media comes from
        #[arg(value_name = "SENDER")]
        to: String,
        #[command(flatten)]
        why: Intent,
    },
    /// Explain the paths of a room's streams: candidates, costs, constraints and recent changes
    Explain {
        /// The room
        room: String,
        /// The receiving edge, or its region
        #[arg(long, value_name = "EDGE|REGION")]
        from: String,
        /// The room's tenant
        #[arg(long, default_value = "default")]
        tenant: String,
        #[command(flatten)]
        watch: Watch,
    },
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    let request = |from, to, why: Intent| PinRequest {
        reason: why.reason,
        dry_run: why.dry_run,
        owner: why.owner.name(),
        from,
        to,
        ..PinRequest::default()
    };
    match verb {
        Verb::Table { node, watch } => {
            let path = format!("/routes/table?node={}", escape(&node));
            context.show(&path, watch, route_table).await
        }
        Verb::Pin {
            from,
            to,
            via,
            why,
            ttl,
            force,
        } => {
            let body = PinRequest {
                via,
                force,
                ttl_s: ttl.seconds(),
                ..request(from, to, why)
            };
            let path = [&body.to]
                .into_iter()
                .chain(body.via.iter().rev())
                .chain([&body.from]);
            let result = format!("pinned; media flows {}", output::join(path, " → "));
            change(context, "/routes/pin", &body, &result).await
        }
        Verb::Unpin { from, to, why } => {
            change(
                context,
                "/routes/unpin",
                &request(from, to, why),
                "unpinned",
            )
            .await
        }
        Verb::Explain {
            room,
            from,
            tenant,
            watch,
        } => {
            let (room, from, tenant) = (escape(&room), escape(&from), escape(&tenant));
            let path = format!("/routes/explain?room={room}&from={from}&tenant={tenant}");
            context.show(&path, watch, explain).await
        }
    }
}

fn route_table(
    RouteTable {
        node,
        version,
        routes,
    }: RouteTable,
) -> String {
    let paths = routes
        .iter()
        .flat_map(|(from, paths)| paths.iter().map(move |path| (from, path)));
    let paths = table! { (from, path) in paths;
        "FROM" => from,
        "COST MS" => tenths(path.cost_ms),
        "PATH" => {
            let hops = path.nodes.iter().zip(&path.nets);
            frame_path_over(&path.nodes, &node, &hop_nets(hops.map(|(node, net)| (&**node, &**net))))
        },
    };
    format!("{node}, route table {version}\n\n{paths}")
}

fn explain(room: RoomExplanation) -> String {
    if room.streams.is_empty() {
        return format!("No streams are published in {}.\n", room.room);
    }
    let streams = room.streams.iter().map(|stream| {
        let why = &stream.why;
        let title = format!("{}: from {} to {}\n\n", stream.stream, why.origin, why.from);
        let changes = why.moves.iter().map(path_change).collect();
        [
            title,
            candidates(why),
            forecasts(why),
            deliveries(why),
            ruled_out(why),
            changes,
        ]
        .concat()
            + "\n"
    });
    streams.collect()
}

fn candidates(why: &Explained) -> String {
    if why.candidates.is_empty() {
        return "No path is available.\n".to_owned();
    }
    table! { (path, cost) in why.candidates.iter().map(|path| (path, cost(path)));
        "RANK" => path.rank,
        "COST MS" => cost.total,
        "DELAY" => cost.delay,
        "JITTER" => cost.parts[0],
        "REPAIR" => cost.parts[1],
        "HOP" => cost.parts[2],
        "ADDED" => cost.parts[3],
        "STANDBY" => cost.parts[4],
        "PRICE/GB" => sum(path, |link| link.price),
        "PATH" => frame_path_over(&path.nodes, &why.from, &path.nets()),
        "WHY NOT USED" => path.not_taken,
    }
}

fn forecasts(why: &Explained) -> String {
    if why.forecasts.is_empty() {
        return String::new();
    }
    // Rounded down, so that a share below the required one does not look the same.
    let percent = |share: f64| format!("{:.2}", (share * 1e4 + 1e-6).floor() / 1e2);
    let rows = table! { it in &why.forecasts;
        "TRACKS" => format!("{} at {} Mbit/s", it.media, it.mbps),
        "ON TIME %" => percent(it.on_time),
        "REQUIRED" => format!("{} in {} ms", percent(it.required_on_time), it.deadline_ms),
        "FEC %" => format!("{:.0}", 100.0 * it.fec_overhead),
        "COST/H" => amount(it.cost_per_hour),
        "PATH" => frame_path_over(&it.nodes, &why.from, &it.nets),
        "WHY NOT USED" => it.not_taken,
    };
    format!("\n{rows}\n")
}

/// The jitter is the whole path's, as that of its links adds in quadrature.
fn cost(path: &Candidate) -> Cost<5> {
    let (repair, hop) = (sum(path, |it| it.repair_ms), sum(path, |it| it.hop_ms));
    let parts = [
        path.jitter_ms,
        repair,
        hop,
        path.operator_ms,
        path.standby_ms,
    ];
    Cost::new(path.cost_ms, parts)
}

fn sum(path: &Candidate, term: fn(&LinkCost) -> f64) -> f64 {
    // An empty `sum()` is -0.
    path.links.iter().fold(0.0, |sum, link| sum + term(link))
}

/// How frames are sent over each link of the best path, starting at the origin.
fn deliveries(why: &Explained) -> String {
    let links = why.candidates.first().map_or(&[][..], |best| &best.links);
    let line = |(at, link): (usize, &LinkCost)| {
        let to = at
            .checked_sub(1)
            .map_or(&why.from, |before| &links[before].node);
        Some(delivery_text(
            &link.node,
            to,
            &link.net,
            link.delivery.as_ref()?,
        ))
    };
    links.iter().enumerate().rev().filter_map(line).collect()
}

fn path_change(change: &Switch) -> String {
    format!(
        "{} {}switched from {} to {}: {}\n",
        output::utc_time(change.at_ms),
        if change.is_audio {
            "audio and messages "
        } else {
            ""
        },
        frame_path_over(&change.before, &change.from, &change.before_nets),
        frame_path_over(&change.after, &change.from, &change.after_nets),
        change.reason
    )
}

/// Ignored pins and faster paths that are ruled out, with the reasons.
fn ruled_out(why: &Explained) -> String {
    let pins = why.passed_over_pins.iter().map(|pin| format!("{pin}\n"));
    let paths = why.ruled_out.iter().map(|path| {
        let (nodes, cost) = (
            frame_path_over(&path.nodes, &why.from, &path.nets),
            tenths(path.cost_ms),
        );
        format!(
            "excluded: {nodes}, {cost} ms: {}\n",
            path.because.join("; ")
        )
    });
    pins.chain(paths).collect()
}
