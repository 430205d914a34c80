//! The nodes of a backbone and their addresses, planned before anything is started.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use longspan_lab::{
    matrix::{Matrix, Place},
    world::Everywhere,
};
use longspan_proto::ids::{Net, NodeId, Region};

use super::{
    network,
    ports::{NETS, Ports, Purpose},
};
use crate::{
    Role,
    failure::{Failure, Outcome, hint},
};

/// Default of `--regions`. The fastest path from the first region to Singapore crosses Shanghai and Hong Kong.
pub const REGIONS: [&str; 6] = [
    "cn-beijing",
    "cn-shanghai",
    "hk",
    "sg",
    "de-frankfurt",
    "us-virginia",
];

/// Nodes on one machine reach each other here only.
pub const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// How many nodes a backbone has, and where.
#[derive(Debug, Clone)]
pub struct Layout {
    /// Relays and edges take these in turn. The controllers are in the first.
    pub regions: Vec<Region>,
    /// More than one need etcd.
    pub controllers: usize,
    /// The number of relays.
    pub relays: usize,
    /// The number of edges.
    pub edges: usize,
    /// Nodes are named `relay-1`, `relay-2` and so on, instead of `REGION-relay-1`.
    pub is_numbered: bool,
}

impl Layout {
    /// One controller, and a relay and an edge in each region.
    pub fn regional(regions: &[Region]) -> Layout {
        Layout {
            regions: regions.to_vec(),
            controllers: 1,
            relays: regions.len(),
            edges: regions.len(),
            is_numbered: false,
        }
    }
}

/// All nodes of a backbone.
#[derive(Debug, Clone)]
pub struct Plan {
    /// What was planned.
    pub layout: Layout,
    /// The first one starts first, and so becomes the leader.
    pub controllers: Vec<Controller>,
    /// As many as there are relays or edges, whichever are more. The surplus nodes are not started.
    pub regions: Vec<Area>,
    /// The listener for `longspan lab`.
    pub control: SocketAddr,
}

/// The addresses of a controller.
#[derive(Debug, Clone)]
pub struct Controller {
    /// Node id.
    pub id: NodeId,
    /// gRPC, for nodes.
    pub grpc: SocketAddr,
    /// Operator API and dashboard.
    pub http: SocketAddr,
    /// Admin listener.
    pub admin: SocketAddr,
}

/// The relay and the edge of a region.
#[derive(Debug, Clone)]
pub struct Area {
    /// The region.
    pub region: Region,
    /// Its country, city and coordinates.
    pub place: Place,
    /// Its relay.
    pub relay: Relay,
    /// Its edge.
    pub edge: Edge,
}

/// The addresses of a relay.
#[derive(Debug, Clone)]
pub struct Relay {
    /// Node id.
    pub id: NodeId,
    /// QUIC, for nodes (UDP).
    pub quic: SocketAddr,
    /// Admin listener.
    pub admin: SocketAddr,
}

/// The addresses of an edge.
#[derive(Debug, Clone)]
pub struct Edge {
    /// Node id.
    pub id: NodeId,
    /// QUIC, for nodes (UDP).
    pub quic: SocketAddr,
    /// HTTP, for browsers and players.
    pub http: SocketAddr,
    /// RTMP, for encoders.
    pub rtmp: SocketAddr,
    /// WebRTC, for browsers (UDP).
    pub webrtc: SocketAddr,
    /// Admin listener.
    pub admin: SocketAddr,
}

/// A net of all relays besides `internet`.
#[derive(Debug, Clone)]
pub struct ExtraNet {
    /// Its name.
    pub net: Net,
    /// Its loss and jitter.
    pub everywhere: Everywhere,
    /// The address of each relay on it.
    pub relays: BTreeMap<NodeId, SocketAddr>,
}

impl Plan {
    /// Parses the values of `--nets`, each `NAME` or `NAME=PROFILE`, and chooses their ports.
    pub fn extra_nets(&self, asked: &[String], ports: &mut Ports) -> Outcome<Vec<ExtraNet>> {
        if asked.len() > NETS {
            return Err(Failure::usage(format!(
                "--nets: at most {NETS} networks are supported"
            )));
        }
        let mut nets: Vec<ExtraNet> = Vec::new();
        for (number, text) in (0..).zip(asked) {
            let (name, profile) = text.split_once('=').unwrap_or((text, "clean"));
            let net = Net::new(name).map_err(|why| Failure::usage(format!("--nets: {why}")))?;
            if net == Net::internet() || nets.iter().any(|known| known.net == net) {
                return Err(Failure::usage(format!(
                    "--nets: network {net} already exists"
                )));
            }
            let relays = self.regions.iter().enumerate().map(|(index, area)| {
                let address = ports.take(Purpose::RelayNet(number), index, LOOPBACK)?;
                Ok((area.relay.id.clone(), address))
            });
            nets.push(ExtraNet {
                net,
                everywhere: network::everywhere_for("--nets", profile)?,
                relays: relays.collect::<Outcome<_>>()?,
            });
        }
        Ok(nets)
    }

    /// The plan of `longspan up`. `users` is the IP address of listeners for users.
    pub fn regional(
        regions: &[Region],
        matrix: &Matrix,
        users: IpAddr,
        ports: &mut Ports,
    ) -> Outcome<Plan> {
        use Purpose::{Dashboard, EdgeHttp, EdgeRtmp, EdgeWebRtc};
        Plan::new(Layout::regional(regions), matrix, |purpose, index| {
            let is_public = matches!(purpose, Dashboard | EdgeHttp | EdgeRtmp | EdgeWebRtc);
            ports.take(purpose, index, if is_public { users } else { LOOPBACK })
        })
    }

    /// `address` chooses the address of a listener, given the index of its node among those of its role.
    pub fn new(
        layout: Layout,
        matrix: &Matrix,
        mut address: impl FnMut(Purpose, usize) -> Outcome<SocketAddr>,
    ) -> Outcome<Plan> {
        let id = |name: String| NodeId::new(&name).map_err(Failure::usage);
        let controllers = (0..layout.controllers).map(|index| {
            Ok(Controller {
                id: id(format!("controller-{}", index + 1))?,
                grpc: address(Purpose::Grpc, index)?,
                http: address(Purpose::Dashboard, index)?,
                admin: address(Purpose::ControllerAdmin, index)?,
            })
        });
        let controllers = controllers.collect::<Outcome<_>>()?;
        let control = address(Purpose::Control, 0)?;
        let areas = (0..layout.relays.max(layout.edges)).map(|index| {
            let region = &layout.regions[index % layout.regions.len()];
            let id = |role: Role| match layout.is_numbered {
                true => id(format!("{role}-{}", index + 1)),
                false => id(format!("{region}-{role}-1")),
            };
            Ok(Area {
                region: region.clone(),
                place: matrix.places()[region].clone(),
                relay: Relay {
                    id: id(Role::Relay)?,
                    quic: address(Purpose::RelayQuic, index)?,
                    admin: address(Purpose::RelayAdmin, index)?,
                },
                edge: Edge {
                    id: id(Role::Edge)?,
                    quic: address(Purpose::EdgeQuic, index)?,
                    http: address(Purpose::EdgeHttp, index)?,
                    rtmp: address(Purpose::EdgeRtmp, index)?,
                    webrtc: address(Purpose::EdgeWebRtc, index)?,
                    admin: address(Purpose::EdgeAdmin, index)?,
                },
            })
        });
        Ok(Plan {
            regions: areas.collect::<Outcome<_>>()?,
            layout,
            controllers,
            control,
        })
    }

    /// All nodes in start order, as (id, role, region, admin listener).
    pub fn nodes(&self) -> Vec<(&NodeId, Role, &Region, SocketAddr)> {
        let mut nodes = Vec::new();
        for Controller { id, admin, .. } in &self.controllers {
            nodes.push((id, Role::Controller, &self.layout.regions[0], *admin));
        }
        for Area { relay, region, .. } in &self.regions[..self.layout.relays] {
            nodes.push((&relay.id, Role::Relay, region, relay.admin));
        }
        for Area { edge, region, .. } in &self.regions[..self.layout.edges] {
            nodes.push((&edge.id, Role::Edge, region, edge.admin));
        }
        nodes
    }
}

/// Finds a region by the name that a user gave.
pub fn region<'a>(name: &str, matrix: &'a Matrix) -> Outcome<&'a Region> {
    matrix.region(name).ok_or_else(|| {
        let all: Vec<&str> = matrix.places().keys().map(Region::as_str).collect();
        Failure::usage(format!(
            "region {name:?} is not in the matrix{}; available regions: {}",
            hint(name, all.iter().copied()),
            all.join(", ")
        ))
    })
}

/// Parses the value of `--regions`.
pub fn regions(asked: &[String], matrix: &Matrix) -> Outcome<Vec<Region>> {
    let mut regions: Vec<Region> = Vec::new();
    for name in asked.iter().map(|name| name.trim()) {
        let region = region(name, matrix)?;
        if regions.contains(region) {
            return Err(Failure::usage(format!("region {region} is listed twice")));
        }
        regions.push(region.clone());
    }
    if regions.is_empty() {
        return Err(Failure::usage("--regions is empty"));
    }
    Ok(regions)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regions_are_checked() {
        let matrix = Matrix::bundled();
        let asked = |names: &[&str]| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            regions(&names, &matrix)
        };
        assert_eq!(asked(&REGIONS).expect("known").len(), 6);
        assert_eq!(asked(&["HK", " Sg "]), asked(&["hk", "sg"]));
        let error = asked(&["hk", "cn-shangai"])
            .expect_err("refused")
            .to_string();
        assert!(error.contains("did you mean cn-shanghai?"), "{error}");
        assert!(
            asked(&["hk", "hk"])
                .expect_err("refused")
                .to_string()
                .contains("twice")
        );
        assert!(asked(&[]).is_err());
    }

    #[test]
    fn every_listener_has_a_port_of_its_own() {
        let matrix = Matrix::bundled();
        let all: Vec<Region> = matrix.places().keys().cloned().collect();
        let mut ports = Ports::auto().expect("free ports");
        let plan = Plan::regional(&all, &matrix, LOOPBACK, &mut ports).expect("a plan");
        let mut used = vec![
            plan.control,
            plan.controllers[0].grpc,
            plan.controllers[0].http,
        ];
        for area in &plan.regions {
            used.extend([area.relay.quic, area.relay.admin, area.edge.quic]);
            used.extend([area.edge.http, area.edge.rtmp, area.edge.admin]);
            used.push(area.edge.webrtc);
        }
        let mut nets = |names: &str| {
            let names: Vec<String> = names.split(',').map(String::from).collect();
            plan.extra_nets(&names, &mut ports)
        };
        for invalid in ["a,b,c", "a,a", "internet", "A!", "a=nonsense"] {
            assert!(nets(invalid).is_err(), "{invalid}");
        }
        assert!(nets("a=foo").is_err_and(|why| why.to_string().starts_with("--nets: ")));
        for net in nets("a,b=brownout").expect("two nets") {
            used.extend(net.relays.values());
        }
        let count = used.len();
        used.sort();
        used.dedup();
        assert_eq!(used.len(), count);
        assert_eq!(plan.nodes().len(), 31);
        // A second backbone gets other ports.
        let mut others = Ports::auto().expect("free ports");
        let other = Plan::regional(&all, &matrix, LOOPBACK, &mut others).expect("a plan");
        assert!(!used.contains(&other.control));
    }
}
