//! `longspan up`: starts a whole backbone on this machine, and stops it when this process ends.

mod earlier_run;
mod ready_message;

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket},
    path::PathBuf,
    sync::Arc,
};

use longspan_command::{
    Context, Failure, Format, Outcome, block_on,
    local::{
        backbone::Backbone,
        control::{self, Action, EmulatedNetwork, WorldFile},
        data_dir::{DataDir, RunningUp},
        files, network,
        plan::{self, LOOPBACK, Plan, REGIONS},
        ports::{PortBase, Ports},
    },
    open_files,
    signals::Signals,
};
use longspan_lab::world::{Change, World};
use longspan_proto::ids::NodeId;
use tokio_util::sync::CancellationToken;

/// Run a complete local backbone: a controller, a relay and an edge per region, an emulated network and a sample lesson
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// Regions to run; the first hosts the controller and the sample lesson
    #[arg(long, value_name = "A,B,C", value_delimiter = ',', default_values = REGIONS)]
    regions: Vec<String>,
    /// Round-trip time matrix, in the format of lab/data/rtt_internet_ms.csv
    #[arg(long, value_name = "FILE.csv")]
    wan: Option<PathBuf>,
    /// Network profile: clean, internet, china-inbound, brownout, or a TOML file
    #[arg(long, value_name = "NAME|FILE", default_value = "clean")]
    profile: String,
    /// Up to two more networks between all relays, such as line or line=brownout; the default profile is clean
    #[arg(long, value_name = "NAME[=PROFILE],…", value_delimiter = ',')]
    nets: Vec<String>,
    /// Use this etcd instead of the embedded store
    #[arg(long, value_name = "URL")]
    etcd: Option<String>,
    /// Do not publish the sample lesson
    #[arg(long)]
    no_sample: bool,
    /// First port of a range, or auto for free ports (default: the standard ports, where they are free)
    #[arg(long, value_name = "N|auto")]
    port_base: Option<PortBase>,
    /// Listen address for users (HTTP, RTMP, dashboard)
    #[arg(long, value_name = "ADDR", default_value_t = LOOPBACK)]
    listen: IpAddr,
    /// Allow anyone who can reach --listen to join rooms without a token
    #[arg(long)]
    insecure_open: bool,
    /// Exit when standard input closes, so that it never outlives the benchmark that started it
    #[arg(long, hide = true)]
    with_parent: bool,
}

/// Runs the backbone until a signal stops it.
pub fn run(options: &Options, context: &Context) -> Outcome {
    open_files::raise();
    block_on(serve(options, context))
}

async fn serve(options: &Options, context: &Context) -> Outcome {
    // Before everything else, so that a signal during the start stops it too.
    let mut signals = Signals::at_terminal(options.with_parent)?;
    let matrix = network::matrix("--wan", options.wan.as_deref())?;
    let everywhere = network::everywhere(&options.profile)?;
    let regions = plan::regions(&options.regions, &matrix)?;
    if let Some(url) = options
        .etcd
        .as_deref()
        .filter(|url| !url.starts_with("http"))
    {
        return Err(Failure::usage(format!(
            "--etcd {url:?} is not a URL like http://127.0.0.1:2379"
        )));
    }
    let dir = DataDir::take(&context.data_dir()?)?;
    let mut ports = Ports::new(options.port_base)?;
    let plan = Plan::regional(&regions, &matrix, options.listen, &mut ports)?;
    let nets = plan.extra_nets(&options.nets, &mut ports)?;
    let open = options.listen.is_loopback() || options.insecure_open;
    let users = users_address(options.listen);
    let settings = files::Options {
        nets: &nets,
        wan: Some((&matrix, &everywhere)),
        etcd: options.etcd.as_slice(),
        controller_tls: false,
        open,
        sample: !options.no_sample,
        development: true,
        users: Some(users),
    };
    let backbone = Arc::new(Backbone::create(dir, plan, &settings)?);
    let (dir, plan, nodes) = (&backbone.dir, &backbone.plan, &backbone.nodes);
    let dashboard = files::reachable(plan.controllers[0].http, users);
    let running = RunningUp {
        pid: std::process::id(),
        dashboard: format!("http://{dashboard}/"),
        admin_token: backbone.token.clone(),
        control: format!("http://{}", plan.control),
        jwt_keys: dir.file("jwt-keys.toml"),
    };
    let command = context.command()?;
    nodes.report_as_up(command.clone());
    let stop_control = CancellationToken::new();
    let started = tokio::select! {
        started = start_nodes(&backbone, &running, &stop_control) => Some(started),
        () = signals.stop() => None,
    };
    let outcome = match started {
        Some(Ok(())) => {
            let ready = ready_message::Ready::new(plan, &running, users, !options.no_sample, open)?;
            let entry = ready_message::TextOptions {
                open,
                listen: options.listen,
                everywhere: &options.profile,
                data: dir.path(),
                command: &command,
            };
            match context.format {
                Format::Json => ready.print_json()?,
                Format::Table => ready.print_text(&entry)?,
            }
            signals.stop().await;
            Ok(())
        }
        Some(Err(failure)) => Err(failure),
        None => Ok(()),
    };
    eprintln!("longspan up: stopping");
    stop_control.cancel();
    let stopped = tokio::select! {
        stopped = nodes.stop() => stopped,
        // After a second signal this process exits at once. The nodes stop when their standard input closes.
        () = signals.stop() => Ok(()),
    };
    outcome.and(stopped)
}

async fn start_nodes(
    backbone: &Arc<Backbone>,
    running: &RunningUp,
    stop: &CancellationToken,
) -> Outcome {
    backbone.start_controllers().await?;
    let names: Vec<NodeId> = backbone.specs.iter().map(|spec| spec.id.clone()).collect();
    earlier_run::forget(running, &names).await?;
    backbone.start_nodes().await?;
    let world = backbone.dir.file("world.json");
    let token = running.admin_token.clone();
    let emulated = Arc::new(UpNetwork {
        backbone: backbone.clone(),
        world: WorldFile::open(&world)?,
    });
    control::serve(backbone.plan.control, token, emulated, stop.clone()).await?;
    backbone.dir.announce(running)
}

/// What `longspan lab` can do with a running backbone.
struct UpNetwork {
    backbone: Arc<Backbone>,
    world: WorldFile,
}

impl EmulatedNetwork for UpNetwork {
    fn nodes(&self) -> Vec<serde_json::Value> {
        let planned = self.backbone.plan.nodes();
        let nodes = self.backbone.nodes.list().into_iter().filter_map(|child| {
            let (id, role, region, _) = planned.iter().find(|node| *node.0 == child.spec.id)?;
            let mut node = serde_json::to_value(child.state()).unwrap_or_default();
            node["id"] = id.to_string().into();
            node["role"] = role.to_string().into();
            node["region"] = region.to_string().into();
            node["log"] = child.spec.log.to_string_lossy().into();
            Some(node)
        });
        nodes.collect()
    }

    async fn run_action(&self, id: &str, action: Action) -> Outcome {
        match action {
            Action::Kill => self.backbone.nodes.kill(id).await,
            Action::Freeze => self.backbone.nodes.freeze(id, true).await,
            Action::Thaw => self.backbone.nodes.freeze(id, false).await,
            Action::Restart => self.backbone.nodes.restart(id).await,
        }
    }

    fn world(&self) -> World {
        self.world.world()
    }

    fn change(&self, change: &Change) -> Outcome {
        self.world.change(change)
    }
}

/// The address for users if we listen on all addresses: the one of the default route. This sends no packet.
fn users_address(listen: IpAddr) -> IpAddr {
    if !listen.is_unspecified() {
        return listen;
    }
    let towards = || -> std::io::Result<IpAddr> {
        // TEST-NET-1 (RFC 5737) belongs to nobody, so this takes the default route.
        let elsewhere = SocketAddr::from(([192, 0, 2, 1], 9));
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        socket.connect(elsewhere)?;
        Ok(socket.local_addr()?.ip())
    };
    towards().unwrap_or(LOOPBACK)
}

#[cfg(test)]
mod tests {
    use longspan_command::{Role, jwt_keys};
    use longspan_lab::{matrix::Matrix, wan::Profile, world::Everywhere};

    use super::*;
    use crate::config::{self, Document};

    #[test]
    fn the_written_configurations_are_valid() {
        let temp = tempfile::tempdir().expect("a folder");
        let dir = DataDir::take(temp.path()).expect("ours");
        let matrix = Matrix::bundled();
        let regions = ["hk", "sg"].map(|name| name.parse().expect("a region"));
        let mut ports = Ports::auto().expect("free ports");
        let plan = Plan::regional(&regions, &matrix, LOOPBACK, &mut ports).expect("a plan");
        let nets = plan
            .extra_nets(&["line=brownout".into()], &mut ports)
            .expect("a net");
        let settings = files::Options {
            nets: &nets,
            wan: Some((&matrix, &Everywhere::Same(Profile::clean()))),
            open: true,
            sample: true,
            development: true,
            ..files::Options::default()
        };
        let written = Backbone::create(dir, plan, &settings).expect("written");
        let (dir, plan) = (&written.dir, &written.plan);
        assert_eq!(written.token.len(), 64);
        let load = |id: &str, role| {
            Document::load(&dir.node(id).join("config.toml"), Some(role), &[])
                .expect("it is checked")
        };
        let relay: config::Relay = load("hk-relay-1", Role::Relay).parse().expect("a relay");
        assert_eq!(relay.node.city, "Hong Kong");
        assert_eq!(relay.quic.listen, plan.regions[0].relay.quic);
        let edge: config::Edge = load("hk-edge-1", Role::Edge).parse().expect("an edge");
        assert!(edge.auth.open && edge.sample.is_some());
        let edge: config::Edge = load("sg-edge-1", Role::Edge).parse().expect("an edge");
        assert!(edge.sample.is_none());
        let _: config::Controller = load("controller-1", Role::Controller)
            .parse()
            .expect("a controller");
        let world = World::read(&dir.file("world.json")).expect("a world");
        assert_eq!(world.nodes.len(), 5);
        assert_eq!(world.links.len(), 4);
        let (hk, line) = world.at(relay.nets[&nets[0].net].listen).expect("there");
        let (sg, internet) = world.at(plan.regions[1].relay.quic).expect("there");
        let profiles = [line, internet].map(|net| world.between(&hk, &sg, &net).1);
        assert_eq!(
            profiles,
            [Profile::named("brownout").expect("known"), Profile::clean()]
        );
        assert_eq!(
            world.at(plan.controllers[0].grpc).expect("there").0.region,
            regions[0]
        );
        assert_eq!(
            jwt_keys::read(&dir.file("jwt-keys.toml"))
                .expect("keys")
                .len(),
            1
        );
    }
}
