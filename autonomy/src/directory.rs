//! All nodes of the backbone, as the controller sends them.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use bytes::Bytes;
use longspan_proto::{
    control,
    ids::{BootId, Net, NodeId, Region, Zone},
    release_0_9,
    wire::Role,
};
use longspan_topology::geo::distance_km;

/// The nodes. Kept while no controller can be reached.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Directory {
    /// Relays and edges by name.
    pub nodes: Nodes,
    /// The controllers' public keys for room tickets. With any, edges are let into rooms by ticket only.
    pub ticket_keys: Vec<Bytes>,
    /// Those of the edges that are confined to a tenant. They have no URLs in `nodes`.
    pub tenant_edges: BTreeMap<NodeId, control::TenantEdge>,
    /// The backbone's version, for [`Version::from_wire`](longspan_proto::version::Version::from_wire).
    pub backbone_version: u32,
    /// It lacks some edges: those that are down, or distant ones of a large backbone.
    pub is_subset: bool,
}

impl Directory {
    /// The node of this name.
    pub fn get(&self, node: &NodeId) -> Option<&NodeInfo> {
        self.nodes.get(node)
    }

    /// All relays, nearest first: those of the region, then by distance over the globe, then by name, so that all
    /// nodes agree. Draining ones come last.
    pub fn relays_near(&self, region: &Region, lat: f64, lon: f64) -> Vec<&NodeInfo> {
        let relays = self.nodes.values();
        let relays = relays.filter(|node| node.role == Role::Relay && node.has_address());
        let far = |n: &NodeInfo| distance_km((lat, lon), (n.lat, n.lon));
        let mut relays: Vec<_> = relays.map(|node| (far(node), node)).collect();
        relays.sort_by(|(a_km, a), (b_km, b)| {
            a.draining
                .cmp(&b.draining)
                .then((a.region != *region).cmp(&(b.region != *region)))
                .then(a_km.total_cmp(b_km))
                .then(a.id.cmp(&b.id))
        });
        relays.into_iter().map(|(_, node)| node).collect()
    }

    /// Decodes the controller's message. A node with an invalid record is logged and left out, so that it does not
    /// hide the others.
    pub fn from_control(directory: control::Directory) -> Directory {
        let mut nodes = Nodes::new();
        let mut tenant_edges = BTreeMap::new();
        for mut node in directory.nodes {
            let id = node.id.clone();
            if let Some(edge) = node.tenant_edge.take() {
                tenant_edges.extend(NodeId::new(&id).map(|id| (id, edge)));
            }
            match NodeInfo::from_control(node) {
                Ok(Some(node)) => drop(nodes.insert(node.id.clone(), node)),
                Ok(None) => {}
                Err(why) => tracing::warn!(node = id, why, "invalid node in the directory"),
            }
        }
        Directory {
            nodes,
            ticket_keys: directory.ticket_keys,
            tenant_edges,
            backbone_version: directory.backbone_version,
            is_subset: directory.is_subset,
        }
    }
}

/// A node as the directory describes it.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeInfo {
    /// Its name.
    pub id: NodeId,
    /// Relay or edge.
    pub role: Role,
    /// The present process.
    pub boot: BootId,
    /// Its region.
    pub region: Region,
    /// Its IDC; the region's name if it has none.
    pub zone: Zone,
    /// ISO 3166-1 alpha-2.
    pub country: String,
    /// Its city, for display.
    pub city: String,
    /// Degrees north.
    pub lat: f64,
    /// Degrees east.
    pub lon: f64,
    /// The addresses of its QUIC socket on `internet`, best first.
    pub quic: Vec<SocketAddr>,
    /// Its nets; if there are none, it is on `internet` at `quic`.
    pub nets: Vec<NetInfo>,
    /// Its address for users; empty if it has none.
    pub http_url: String,
    /// Its address for publishers and players; empty if it has none.
    pub rtmp_url: String,
    /// The address of its private listener.
    pub admin_url: String,
    /// The release of its binary.
    pub version: String,
    /// For an edge: the relays it is attached to, best first.
    pub attached: Vec<NodeId>,
    /// An operator drains it.
    pub draining: bool,
    /// An operator has cordoned it: it gets nothing new.
    pub cordoned: bool,
    /// The time that its users have left when it drains, from when this message was sent.
    pub drain_left: Duration,
}

/// A node on one net.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetInfo {
    /// The net.
    pub net: Net,
    /// `ip:port` or `host:port`, best first.
    pub addresses: Vec<String>,
    /// Whether it supports the TCP transport.
    pub tcp: bool,
}

/// All nodes by name.
pub type Nodes = BTreeMap<NodeId, NodeInfo>;

impl NodeInfo {
    /// The node on a net; `None` if it is not there.
    pub fn on(&self, net: &Net) -> Option<NetInfo> {
        if self.nets.is_empty() && *net == Net::internet() {
            return Some(NetInfo {
                net: net.clone(),
                addresses: self.quic.iter().map(ToString::to_string).collect(),
                tcp: false,
            });
        }
        self.nets.iter().find(|info| info.net == *net).cloned()
    }

    fn has_address(&self) -> bool {
        !self.quic.is_empty() || self.nets.iter().any(|info| !info.addresses.is_empty())
    }

    /// The distance to another node over the globe.
    pub fn distance_km(&self, other: &NodeInfo) -> f64 {
        self.distance_km_to((other.lat, other.lon))
    }

    /// The same to a latitude and longitude.
    pub fn distance_km_to(&self, position: (f64, f64)) -> f64 {
        distance_km((self.lat, self.lon), position)
    }

    /// The node as controllers describe it.
    pub fn to_control(&self) -> control::Node {
        control::Node {
            id: self.id.to_string(),
            role: match self.role {
                Role::Relay => control::Role::Relay,
                Role::Edge => control::Role::Edge,
            }
            .into(),
            boot_id: self.boot.0,
            region: self.region.to_string(),
            zone: self.zone.to_string(),
            country: self.country.clone(),
            city: self.city.clone(),
            latitude: self.lat,
            longitude: self.lon,
            quic_addresses: self.quic.iter().map(ToString::to_string).collect(),
            http_url: self.http_url.clone(),
            rtmp_url: self.rtmp_url.clone(),
            admin_url: self.admin_url.clone(),
            version: self.version.clone(),
            features: release_0_9::NODE_FEATURES,
            tenant_edge: None,
            attached: self.attached.iter().map(ToString::to_string).collect(),
            draining: self.draining,
            cordoned: self.cordoned,
            drain_left_ms: u32::try_from(self.drain_left.as_millis()).unwrap_or(u32::MAX),
            nets: (self.nets.iter().cloned())
                .map(
                    |NetInfo {
                         net,
                         addresses,
                         tcp,
                     }| control::NodeNet {
                        net: net.to_string(),
                        addresses,
                        tcp,
                    },
                )
                .collect(),
        }
    }

    /// `None` for a controller, which forwards nothing.
    fn from_control(node: control::Node) -> Result<Option<NodeInfo>, String> {
        let role = match node.role() {
            control::Role::Relay => Role::Relay,
            control::Role::Edge => Role::Edge,
            control::Role::Controller | control::Role::Unspecified => return Ok(None),
        };
        let text = |e: longspan_proto::ids::NameError| e.to_string();
        let region = Region::new(&node.region).map_err(text)?;
        let zone = if node.zone.is_empty() {
            &node.region
        } else {
            &node.zone
        };
        Ok(Some(NodeInfo {
            id: NodeId::new(&node.id).map_err(text)?,
            role,
            boot: BootId(node.boot_id),
            zone: Zone::new(zone).map_err(text)?,
            region,
            country: node.country,
            city: node.city,
            lat: node.latitude,
            lon: node.longitude,
            quic: node
                .quic_addresses
                .iter()
                .map(|a| a.parse().map_err(|e| format!("address {a:?}: {e}")))
                .collect::<Result<_, _>>()?,
            nets: (node.nets.into_iter())
                .map(
                    |control::NodeNet {
                         net,
                         addresses,
                         tcp,
                     }| {
                        let net = Net::new(&net).map_err(text)?;
                        Ok(NetInfo {
                            net,
                            addresses,
                            tcp,
                        })
                    },
                )
                .collect::<Result<_, String>>()?,
            http_url: node.http_url,
            rtmp_url: node.rtmp_url,
            admin_url: node.admin_url,
            version: node.version,
            attached: node
                .attached
                .iter()
                .map(|n| NodeId::new(n).map_err(text))
                .collect::<Result<_, _>>()?,
            draining: node.draining,
            cordoned: node.cordoned,
            drain_left: Duration::from_millis(node.drain_left_ms.into()),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(name: &str) -> NodeInfo {
        let node = control::Node {
            id: name.into(),
            role: control::Role::Relay.into(),
            region: "r".into(),
            ..control::Node::default()
        };
        NodeInfo::from_control(node).unwrap().unwrap()
    }

    #[test]
    fn a_draining_relay_is_attached_to_only_where_there_is_no_other() {
        let near = info("near");
        let far = NodeInfo {
            region: Region::new("elsewhere").unwrap(),
            ..info("far")
        };
        let order = |draining: bool| {
            let address = vec!["127.0.0.1:1".parse().unwrap()];
            let near = NodeInfo {
                draining,
                quic: address.clone(),
                ..near.clone()
            };
            let far = NodeInfo {
                quic: address,
                ..far.clone()
            };
            let nodes = [near, far].map(|node| (node.id.clone(), node));
            let directory = Directory {
                nodes: nodes.into(),
                ..Directory::default()
            };
            let near = directory.relays_near(&Region::new("r").unwrap(), 0.0, 0.0);
            let names: Vec<String> = near.iter().map(|node| node.id.to_string()).collect();
            names.join(" ")
        };
        assert_eq!(order(false), "near far");
        assert_eq!(order(true), "far near");
    }

    #[test]
    fn what_is_asked_of_a_node_is_told() {
        let drains = NodeInfo {
            draining: true,
            drain_left: Duration::from_secs(600),
            ..info("drains")
        };
        let cordoned = NodeInfo {
            cordoned: true,
            ..info("cordoned")
        };
        let nodes = [&drains, &cordoned].map(NodeInfo::to_control).to_vec();
        let directory = Directory::from_control(control::Directory {
            nodes,
            ..control::Directory::default()
        });
        assert_eq!(directory.get(&drains.id), Some(&drains));
        assert_eq!(directory.get(&cordoned.id), Some(&cordoned));
    }
}
