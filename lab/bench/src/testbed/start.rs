//! Starts the processes of a testbed.

use std::{net::SocketAddr, path::Path, time::Duration};

use longspan_command::{
    Failure, Outcome,
    local::{
        backbone::Backbone,
        data_dir::DataDir,
        files,
        plan::{Area, Layout, Plan},
        ports::Purpose,
    },
};
use longspan_lab::{
    matrix::{Matrix, Split},
    tun::{self, Lab, Spec},
    wan::{Loss, Profile},
    world::{Change, Effect, Everywhere, World},
};
use longspan_proto::{ids::NodeId, time::Time, wire::Role};
use longspan_relay::{node::Config, tls};
use rand::Rng;

use super::{
    CONTROL, EdgePlacement, Testbed, TestbedConfig, choose_regions, edge_host,
    site::{Site, bench_edge},
    user_host,
};
use crate::{
    binary,
    embedded_edge::Edge,
    etcd::{self, Etcd},
    runtime::SideRuntime,
};

/// Time limit for the start. Fifteen regions on two cores take ten seconds.
const START_TIMEOUT: Duration = Duration::from_secs(60);

impl Testbed {
    /// Starts a testbed with random regions of the bundled matrix and one profile for all links.
    pub async fn with_random_regions(
        count: u32,
        profile: &str,
        seed: u64,
        rng: &mut impl Rng,
    ) -> Outcome<Testbed> {
        let everywhere = Everywhere::named(profile).map_err(Failure::usage)?;
        let matrix = Matrix::bundled();
        let regions = choose_regions(&matrix, count, rng);
        Testbed::start(TestbedConfig {
            matrix,
            everywhere,
            regions,
            edges: EdgePlacement::RelayHost,
            seed,
        })
        .await
    }

    /// Starts all processes and waits until they are connected.
    pub async fn start(config: TestbedConfig) -> Outcome<Testbed> {
        let TestbedConfig {
            matrix, regions, ..
        } = &config;
        let relay_hosts = regions.iter().map(|region| (region.to_string(), region));
        let edge_hosts = regions.iter().flat_map(|region| match config.edges {
            EdgePlacement::OwnHost { .. } => {
                vec![(edge_host(region), region), (user_host(region), region)]
            }
            EdgePlacement::RelayHost => Vec::new(),
        });
        let specs: Vec<Spec> = relay_hosts
            .chain([(CONTROL.to_owned(), &regions[0])])
            .chain(edge_hosts)
            .map(|(name, region)| {
                Ok(Spec {
                    name: NodeId::new(&name).map_err(Failure::failed)?,
                    region: region.clone(),
                    zone: None,
                    lines: Vec::new(),
                })
            })
            .collect::<Outcome<_>>()?;
        let placed = tun::place(&specs).map_err(Failure::failed)?;
        let world = World::new(matrix, Split::Half, &config.everywhere, placed, config.seed);
        let lab = Lab::start(world).map_err(Failure::failed)?;
        let folder = tempfile::tempdir().map_err(Failure::failed)?;
        let (backbone, etcd) = create_backbone(&config, &lab, folder.path())?;
        let mut testbed = Testbed {
            sites: Vec::new(),
            backbone,
            etcd,
            config,
            lab,
            _folder: folder,
        };
        if let EdgePlacement::OwnHost { access } = testbed.config.edges {
            testbed.delay_users(access)?;
        }
        // This thread does not reach their admin listeners, so all start at once, and the sites wait for them.
        for spec in &testbed.backbone.specs {
            testbed.backbone.nodes.spawn(spec.clone())?;
        }
        for area in &testbed.backbone.plan.regions {
            let site = testbed.start_site(area).await?;
            testbed.sites.push(site);
        }
        testbed.wait_connected(START_TIMEOUT).await?;
        testbed.wait_attached(START_TIMEOUT).await?;
        Ok(testbed)
    }

    /// Adds the users' access network to all links of their hosts.
    ///
    /// Its losses are independent. The bursts of the profiles are counted in packets: where each packet waits for an
    /// answer, as in a handshake, one burst would last for seconds.
    fn delay_users(&self, access: Duration) -> Outcome {
        let TestbedConfig {
            regions,
            everywhere,
            ..
        } = &self.config;
        let (within_region, loss) = match everywhere {
            Everywhere::Same(profile) => {
                let mean = profile.loss.mean(Time::ZERO);
                (profile.clone(), Some(Loss::Bernoulli { mean }))
            }
            Everywhere::ChinaInbound => (Profile::internet(), None),
        };
        for users in regions {
            for to in regions {
                let effect = Effect {
                    extra_ms: Some(access.as_secs_f64() * 1_000.0),
                    // Links within a region have neither losses nor jitter otherwise.
                    profile: (users == to).then(|| within_region.clone()),
                    loss,
                    ..Effect::default()
                };
                self.change(&Change::fault(&user_host(users), to, effect))?;
            }
        }
        Ok(())
    }

    async fn start_site(&self, area: &Area) -> Outcome<Site> {
        let mut site = Site {
            area: area.clone(),
            runtime: SideRuntime::on_host(self.host(&area.region)?)?,
            bench_node: None,
            users: None,
        };
        match self.config.edges {
            EdgePlacement::RelayHost => {
                let config = bench_edge_config(area, &self.backbone)?;
                site.bench_node = Some(site.runtime.run(Edge::start(config)).await??);
            }
            EdgePlacement::OwnHost { .. } => {
                site.users = Some(SideRuntime::on_host(self.host(&user_host(&area.region))?)?);
            }
        }
        Ok(site)
    }
}

/// The configuration of the bench's own edge in a region.
fn bench_edge_config(area: &Area, backbone: &Backbone) -> Outcome<Config> {
    let name = bench_edge(&area.region);
    let pair = backbone.authority.issue(&name)?;
    let mut config = Config::new(
        NodeId::new(&name).map_err(Failure::failed)?,
        Role::Edge,
        area.region.clone(),
        SocketAddr::new(area.relay.quic.ip(), 0),
        tls::Identity::Pem {
            ca: backbone.authority.pem(),
            cert: pair.certificate,
            key: pair.key,
        },
    );
    config.country.clone_from(&area.place.country);
    (config.lat, config.lon) = (area.place.lat, area.place.lon);
    config.controllers.clone_from(&backbone.controller_urls);
    config.controller_tls = Some(config.tls.clone());
    Ok(config)
}

/// Each process has the default ports on its host's address. Also returns the name of etcd, if that is installed.
fn create_backbone(
    config: &TestbedConfig,
    lab: &Lab,
    folder: &Path,
) -> Outcome<(Backbone, Option<NodeId>)> {
    use Purpose::*;
    let address = |host: &str, port| {
        let ip = lab.address(host).map_err(Failure::failed)?;
        Outcome::Ok(SocketAddr::from((ip, port)))
    };
    let layout = Layout::regional(&config.regions);
    let plan = Plan::new(layout, &config.matrix, |purpose, index| {
        let region = &config.regions[index];
        let host = match (purpose, config.edges) {
            (Grpc | Dashboard | ControllerAdmin | Control, _) => CONTROL.to_owned(),
            (RelayQuic | RelayAdmin, _) => region.to_string(),
            (_, EdgePlacement::OwnHost { .. }) => edge_host(region),
            _ => region.to_string(),
        };
        address(&host, purpose.default_port())
    })?;
    let etcd = Etcd {
        binary: Path::new("etcd"),
        no_fsync: false,
    };
    let addresses = (address(CONTROL, 2379)?, address(CONTROL, 2380)?);
    let etcd = etcd.members(folder, is_installed("etcd").then_some(addresses).as_slice());
    let options = files::Options {
        etcd: &etcd::urls(&etcd),
        controller_tls: true,
        open: true,
        ..files::Options::default()
    };
    let mut backbone = Backbone::create(DataDir::take(folder)?, plan, &options)?;
    let binary = binary::find()?;
    for spec in &mut backbone.specs {
        spec.program.clone_from(&binary);
    }
    let etcd_id = etcd.first().map(|member| member.id.clone());
    backbone.specs.splice(..0, etcd);
    for spec in &mut backbone.specs {
        let host = lab.hosts().find(|(_, ip)| spec.admin.ip() == *ip);
        spec.host = host.map(|(host, _)| host.clone());
        let mut areas = backbone.plan.regions.iter();
        if areas.any(|area| area.edge.id == spec.id) {
            // `history` checks only messages that members publish.
            spec.set("messages.presence", false);
        }
    }
    Ok((backbone, etcd_id))
}

fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|folder| Path::new(&folder).join(program).is_file())
}
