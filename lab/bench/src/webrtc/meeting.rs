//! Classes in which everybody publishes and watches over WebRTC, as on the classroom page.

use std::{net::Ipv4Addr, time::Duration};

use hyper::Method;
use longspan_command::{Failure, Outcome, Role, http, open_files};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::janus::Janus;
use super::{
    client::Clients,
    connection::{Connection, Offer, Offered},
    member::Member,
};
use crate::{
    loopback::{Config, Loopback, admin_text},
    report::{self, round},
    usage::Usage,
};

/// Half of each class is in each.
const REGIONS: [&str; 2] = ["cn-beijing", "sg"];
/// The streams of one session at an edge. A participant of a larger class has several.
const SESSION_STREAMS: usize = 32;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Number of classes
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=200))]
    classes: u32,
    /// Participants of each class; all have a microphone, and one speaks
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u32).range(2..=200))]
    size: u32,
    /// Participants with a camera: simulcast up to 720p, of which the others display the speaker at 720p and the rest at 180p
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u32).range(1..=12))]
    cameras: u32,
    /// The listeners' microphones send the noise of their rooms instead of silence
    #[arg(long)]
    noise: bool,
    /// Divide each class between two regions, each with an edge, its relay and a standby, on an emulated link
    #[arg(long)]
    two_regions: bool,
    /// Packet loss between the regions, as a ratio from 0 to 1
    #[arg(long, default_value_t = 0.0, requires = "two_regions")]
    loss: f64,
    /// Time from the last participant's first packet to the measurement, in seconds
    #[arg(long, default_value_t = 15, value_parser = clap::value_parser!(u64).range(1..=600))]
    settle: u64,
    /// Measurement duration, in seconds
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// The video room of the `janus` binary in place of the edge, with this many threads
    #[arg(long, hide = true, conflicts_with = "two_regions")]
    janus: Option<u32>,
}

pub async fn run(args: &Args) -> Outcome<Value> {
    open_files::raise();
    str0m::crypto::from_feature_flags().install_process_default();
    let members = Vec::from_iter((0..args.size).map(|number| Member {
        number,
        has_camera: number < args.cameras,
        has_noise: args.noise,
    }));
    let (server, mut clients) = (Server::start(args).await?, Clients::default());
    let empty = server.usage()?;
    eprintln!("connecting {} participants", args.classes * args.size);
    for class in 0..args.classes {
        server.open_class(class, &members, &mut clients).await?;
    }
    clients.wait_for_packets().await?;
    sleep(Duration::from_secs(args.settle)).await;

    let (bytes_before, before, own) = (
        server.backbone_bytes().await?,
        server.usage()?,
        Usage::own(),
    );
    let took = clients.measure(Duration::from_secs(args.seconds)).await;
    let (after, own_us) = (server.usage()?, Usage::own().cpu_us - own.cpu_us);
    let backbone_bytes = server.backbone_bytes().await? - bytes_before;
    let received = clients.finish().await?;
    let videos = (args.classes * args.cameras.min(args.size) * (args.size - 1)) as usize;
    if received.videos < videos {
        let arrived = received.videos;
        return Err(Failure::failed(format!(
            "only {arrived} of {videos} videos were playing; run fewer classes"
        )));
    }

    let classes = f64::from(args.classes);
    let mbps = |bytes: f64| round(bytes * 8.0 / 1e6 / took / classes, 2);
    let mut figures = json!({
        "mbps_to_users_per_class": mbps(received.bytes as f64),
        "backbone_mbps_per_class": mbps(backbone_bytes),
        "delivered_per_s": round(received.packets as f64 / took, 1),
        "latency_ms": received.latency.json(),
        "lost": received.lost,
        "generator_cores": round(own_us as f64 / 1e6 / took, 2),
    });
    for (index, (name, after)) in after.into_iter().enumerate() {
        let cores = (after.cpu_us - before[index].1.cpu_us) as f64 / 1e6 / took;
        let grown = after.rss_bytes.saturating_sub(empty[index].1.rss_bytes);
        figures[name] = json!({
            "cores": round(cores, 3),
            "classes_per_core": round(classes / cores, 1),
            "rss_bytes": after.rss_bytes,
            "rss_bytes_per_class": grown / u64::from(args.classes),
        });
    }
    Ok(report::report(0, figures))
}

enum Server {
    Edges(Box<Loopback>),
    Janus(Box<Janus>),
}

impl Server {
    async fn start(args: &Args) -> Outcome<Server> {
        if args.janus.is_some() {
            return Ok(Server::Janus(Box::new(Janus::start(args.janus).await?)));
        }
        let mut config = Config::default();
        if args.two_regions {
            // An edge attaches to two relays. If one of them were abroad, it would bypass the link between relays.
            (config.regions, config.relays, config.edges) = (&REGIONS, 4, 2);
            (config.has_delays, config.has_zones, config.loss) = (true, true, args.loss);
        }
        Ok(Server::Edges(Box::new(Loopback::start(config).await?)))
    }

    async fn open_class(&self, class: u32, members: &[Member], clients: &mut Clients) -> Outcome {
        match self {
            Server::Edges(backbone) => {
                for (member, edge) in members.iter().zip(backbone.edges.iter().cycle()) {
                    let url = format!("http://{edge}/webrtc/class-{class}");
                    let streams =
                        Vec::from_iter([*member].into_iter().chain(member.others(members)));
                    let mut source = Some(member.source());
                    for streams in streams.chunks(SESSION_STREAMS) {
                        let session = open_session(&url, *member, streams).await?;
                        clients.add(session, source.take(), true);
                    }
                }
            }
            Server::Janus(janus) => {
                janus.create_room(class, members.len()).await?;
                for member in members {
                    let connection = janus.join(class, *member).await?;
                    clients.add(connection, Some(member.source()), false);
                }
                for member in members {
                    let others = Vec::from_iter(member.others(members));
                    let (pause, what) = (Duration::from_millis(200), "the members have connected");
                    let subscribe = async || janus.subscribe(class, &others).await;
                    let connection = crate::wait::retry(REQUEST_TIMEOUT, pause, what, subscribe);
                    clients.add(connection.await?, None, true);
                }
            }
        }
        Ok(())
    }

    /// Of the servers that clients connect to, and of the relays between them.
    fn usage(&self) -> Outcome<Vec<(&'static str, Usage)>> {
        Ok(match self {
            Server::Edges(backbone) => {
                let mut all = vec![("servers", backbone.usage(Role::Edge)?)];
                if backbone.edges.len() > 1 {
                    all.push(("relays", backbone.usage(Role::Relay)?));
                }
                all
            }
            Server::Janus(janus) => vec![("servers", janus.usage()?)],
        })
    }

    /// What the edges have sent into the backbone, with FEC.
    async fn backbone_bytes(&self) -> Outcome<f64> {
        let edges = match self {
            Server::Edges(backbone) => backbone.specs_of(Role::Edge),
            Server::Janus(_) => Vec::new(),
        };
        let mut bytes = 0.0;
        for edge in edges {
            let metrics = admin_text(edge.admin, "/metrics", REQUEST_TIMEOUT).await;
            let metrics =
                metrics.ok_or_else(|| Failure::failed(format!("{} does not respond", edge.id)))?;
            let series = metrics
                .lines()
                .filter(|line| line.starts_with("longspan_link_bytes_total{"));
            bytes += series
                .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
                .sum::<f64>();
        }
        Ok(bytes)
    }
}

/// Opens a session at an edge, in which `own` publishes its stream and watches the others.
async fn open_session(url: &str, own: Member, streams: &[Member]) -> Outcome<Connection> {
    let offered = streams.iter().map(|member| Offered {
        is_published: *member == own,
        has_video: member.has_camera,
        has_layers: true,
    });
    let offer = Offer::new(Ipv4Addr::LOCALHOST, &Vec::from_iter(offered)).await?;
    let listed = streams
        .iter()
        .zip(&offer.sections)
        .map(|(member, (audio, video))| {
            json!({
                "id": member.number + 1,
                "stream": format!("member-{}", member.number),
                "audio": audio.to_string(),
                "video": video.map(|mid| mid.to_string()),
                "publish": *member == own,
                "speaker": member.speaks(),
                "height": if member.speaks() { 720 } else { 180 },
            })
        });
    let body = json!({ "sdp": offer.sdp, "streams": Vec::from_iter(listed) });
    let answer = http::request(Method::POST, url, None, Some(&body), REQUEST_TIMEOUT).await?;
    let answer: Value = serde_json::from_slice(&answer.body).map_err(Failure::failed)?;
    match answer["sdp"].as_str() {
        Some(sdp) if answer["refused"] == json!([]) => offer.accept(sdp),
        Some(_) => Err(Failure::failed(format!("{url}: {}", answer["refused"]))),
        None => Err(Failure::failed(format!("{url}: {answer}"))),
    }
}
