//! The values of the state's keys in the store.

mod encodings;
mod policies;

use std::collections::BTreeSet;

pub use longspan_api::{NodeNet, Retention, Revocation, TenantEdge};
use longspan_proto::{
    ids::{BootId, Generation, NodeId, Region, Zone},
    wire::Role,
};
use longspan_routing as routing;
use longspan_topology::{
    geo,
    graph::{self, Country},
};
use serde::{Deserialize, Serialize};

use super::key::{GroupId, Key};
pub use encodings::AllFeatures;
use encodings::{generation, hex, hex_u64, optional_generation, role};
use longspan_store::{Compare, LeaseId, Txn, Write};
pub use policies::{Expiry, PathPolicy, Policy, PolicyClass, Scope};

/// `nodes/{id}`: a node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Node {
    /// Its name.
    pub id: NodeId,
    /// Relay or edge.
    #[serde(with = "role")]
    pub role: Role,
    /// Distinguishes restarts (in hex: JSON numbers are exact up to 2^53 only).
    #[serde(with = "hex")]
    pub boot: BootId,
    /// Its region.
    pub region: Region,
    /// Its data centre within the region.
    pub zone: Zone,
    /// ISO 3166-1 alpha-2, or empty.
    pub country: String,
    /// For display only.
    pub city: String,
    /// Degrees north.
    pub lat: f64,
    /// Degrees east.
    pub lon: f64,
    /// The addresses of its QUIC listener, best first.
    pub quic: Vec<String>,
    /// The nets that it is on. Empty in a record of an early release.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nets: Vec<NodeNet>,
    /// An edge's HTTP URL for users.
    pub http: String,
    /// An edge's RTMP URL for users.
    pub rtmp: String,
    /// The URL of its private listener.
    pub admin: String,
    /// The program's version.
    pub version: String,
    /// Only for release 0.9.0.
    #[serde(skip_deserializing)]
    pub features: AllFeatures,
    /// The relays an edge is attached to, best first.
    pub attached: Vec<NodeId>,
    /// Set for an edge that is confined to a tenant. Its other URLs are empty, so that no release lists it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant_edge: Option<TenantEdge>,
}

impl Node {
    /// The node as the router takes it.
    pub(super) fn member(&self, has_session: bool, is_derived: bool) -> routing::Member {
        routing::Member {
            id: self.id.clone(),
            role: self.role,
            has_session,
            is_derived,
            country: self.known_country(),
            best: self.attached.first().cloned(),
            region: self.region.clone(),
            lat: self.lat,
            lon: self.lon,
        }
    }

    /// Its country; none: empty or malformed.
    pub(super) fn known_country(&self) -> Option<Country> {
        graph::country(&self.country)
    }

    pub(super) fn distance_km(&self, other: &Node) -> f64 {
        geo::distance_km((self.lat, self.lon), (other.lat, other.lon))
    }
}

/// `controllers/{id}`: a controller, written by itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Controller {
    /// Its URL for nodes.
    pub url: String,
    /// When it wrote this, Unix ms.
    pub seen_ms: u64,
    /// Only for release 0.9.0.
    #[serde(skip_deserializing)]
    pub features: AllFeatures,
    /// Its version. Controllers of 0.1.0 wrote none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

impl Controller {
    /// The release that it runs.
    pub fn release(&self) -> &str {
        self.version.as_deref().unwrap_or("0.1.0")
    }
}

/// `known/{id}`: a node that was here once.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct KnownNode {
    /// As it joined last, without the relays it was attached to.
    #[serde(flatten)]
    pub info: Node,
    /// When it was seen last, Unix ms; none: it is here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub down_ms: Option<u64>,
    /// The rooms that had users there when it was cut off, as `tenant/room`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rooms: Vec<String>,
    /// It is an edge that has stopped with nothing that only it knows, so nobody waits for it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_handed_over: bool,
}

/// `tenants/{tenant}/rooms/{room}`: which placement group has the room's log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Room {
    /// When the room was created, Unix ms.
    pub created_ms: u64,
    /// The placement group that has its log; none: not placed yet.
    #[serde(
        default,
        with = "optional_generation",
        skip_serializing_if = "Option::is_none"
    )]
    pub group: Option<GroupId>,
    /// The move that brought it to that group; none: it was placed there.
    #[serde(
        default,
        with = "optional_generation",
        skip_serializing_if = "Option::is_none"
    )]
    pub moved: Option<TransferId>,
    /// A move to another group that has not ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moving: Option<PendingMove>,
    /// How the last move ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_move: Option<LastMove>,
    /// The countries in which it has been served. Their relays' snapshots have it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub countries: Vec<String>,
}

/// Identifies a move of a room's log; higher than that of every earlier move of the room.
pub type TransferId = Generation;

/// A move of a room's log to another group. The group that has the log carries it out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingMove {
    /// The move.
    #[serde(rename = "word", with = "generation")]
    pub transfer_id: TransferId,
    /// The target group.
    #[serde(with = "generation")]
    pub to: GroupId,
    /// The operator's reason.
    pub reason: String,
    /// Who requested it.
    pub owner: String,
    /// When it was requested, Unix ms.
    pub since_ms: u64,
}

/// A move that has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastMove {
    /// The move.
    #[serde(rename = "word", with = "generation")]
    pub transfer_id: TransferId,
    /// The group that had the log.
    #[serde(with = "generation")]
    pub from: GroupId,
    /// The target group.
    #[serde(with = "generation")]
    pub to: GroupId,
    /// When it ended, Unix ms.
    pub ended_ms: u64,
    /// Why the room stayed; none: it moved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed: Option<String>,
}

/// `groups/{id}`: a placement group, the relays that replicate the logs of its rooms.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// The region whose rooms are placed in it.
    pub region: Region,
    /// The countries to which its members are confined for good; empty: none.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub residency: BTreeSet<String>,
    /// The tenant for whose residency it was created, against whose share it counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<longspan_proto::ids::Tenant>,
    /// Raised when the group is formed anew because most members are lost for good.
    pub era: u16,
    /// Rises with each change of this resource within an era.
    pub revision: u64,
    /// The members it is to have.
    pub members: Vec<Member>,
    /// The numbers of its first members.
    pub born: Vec<u64>,
    /// Members that are being replaced. They belong to the group until its leader reports that they
    /// do not.
    pub leaving: Vec<Member>,
    /// The number of the next new member.
    pub next: u64,
}

impl Group {
    /// Orders the resources of one group by age.
    pub fn age(&self) -> (u16, u64) {
        (self.era, self.revision)
    }

    /// The countries of its residency.
    pub fn countries(&self) -> BTreeSet<Country> {
        let texts = self.residency.iter();
        texts.filter_map(|text| graph::country(text)).collect()
    }

    /// Whether its members can only be in these countries.
    pub fn is_within(&self, countries: &BTreeSet<String>) -> bool {
        !self.residency.is_empty() && self.residency.is_subset(countries)
    }

    /// All members, including those that leave.
    pub fn all(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().chain(&self.leaving)
    }
}

/// A member of a placement group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Above 0; never reused within a group.
    pub number: u64,
    /// The relay.
    pub node: NodeId,
    /// The id of the relay's log file. A relay that lost the file is a new member.
    #[serde(with = "hex_u64")]
    pub disk: u64,
}

/// `groups/last`: the last group id that was assigned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastGroup {
    /// The id.
    #[serde(with = "generation")]
    pub id: GroupId,
}

/// `…/streams/{stream}`: a published stream.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Stream {
    /// The edge of its publisher.
    pub origin: NodeId,
    /// The fencing number.
    #[serde(with = "generation")]
    pub generation: Generation,
    /// The HLS media sequence number of group 0.
    pub hls_base: u64,
    /// The publisher's identity; empty: the anonymous publisher of an open room.
    pub identity: String,
    /// When it was claimed, Unix ms.
    pub claimed_ms: u64,
    /// The room's path policy when it was claimed, which applies while some node cannot change that of a running
    /// track; none: any path.
    #[serde(rename = "ways", default, skip_serializing_if = "Option::is_none")]
    pub paths: Option<PathPolicy>,
}

/// `…/edges/{edge}`: an edge serves the room.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Edge {
    /// Since when, Unix ms.
    pub since_ms: u64,
}

/// `generations/…`: the last generation of a stream that was granted.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Issued {
    /// The generation.
    #[serde(with = "generation")]
    pub generation: Generation,
    /// Its HLS base; that of the next generation is higher.
    pub hls_base: u64,
}

/// No generation of a deleted [`Issued`] is higher. A stream without one continues above it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GenerationFloor {
    /// The generation.
    #[serde(with = "generation")]
    pub generation: Generation,
}

impl longspan_store::Resource for GenerationFloor {
    const KIND: &str = "generation floor";
    const KEYS: &[&str] = super::key::GENERATION_FLOOR;
    type Id = ();
}

/// `overrides/…`: an operator's override.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Override {
    /// What it does.
    #[serde(flatten)]
    pub kind: OverrideKind,
    /// The operator's reason.
    pub reason: String,
    /// Who requested it.
    pub owner: String,
    /// When it was requested, Unix ms.
    pub since_ms: u64,
    /// When it expires, Unix ms; none: never.
    pub until_ms: Option<u64>,
}

/// What an override does.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum OverrideKind {
    /// No path crosses the relay or takes the link; no new users are sent to the edge.
    Cordon,
    /// Paths cross the relay only where there is no other; those that cross it now move away. The
    /// edge accepts no new users and sends its present ones to other edges.
    Drain {
        /// When it should be empty, Unix ms.
        deadline_ms: u64,
    },
    /// The link costs more than is measured.
    CostAdded {
        /// By this much, µs.
        added_us: u64,
    },
    /// The link's measured cost is multiplied.
    CostFactor {
        /// 0.1 … 100.
        factor: f64,
    },
    /// The price of a GB over the link.
    Price {
        /// In the operator's currency, 0 … 1000.
        price: f64,
    },
    /// The path to take.
    Pin {
        /// The nodes after the first, including the last.
        nodes: Vec<longspan_api::Scope>,
    },
}

/// `election`: the controller that leads.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Election {
    /// The controller.
    pub id: NodeId,
    /// Its URL for nodes.
    pub url: String,
    /// Its URL for operators, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http: Option<String>,
    /// The machine it runs on, since that was started; none: not told.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<String>,
}

impl Election {
    /// Makes this controller lead for as long as the lease lives; fails if another one leads.
    pub fn campaign(&self, lease: LeaseId) -> Txn {
        let key = Key::Election.to_string();
        Txn {
            compares: vec![Compare::Absent(key.clone())],
            writes: vec![Write::Put {
                key,
                value: longspan_store::encode(self),
                lease: Some(lease),
            }],
        }
    }
}

/// `relay` or `edge`.
pub fn role_name(role: Role) -> &'static str {
    match role {
        Role::Relay => "relay",
        Role::Edge => "edge",
    }
}

#[cfg(test)]
mod tests {
    use longspan_store::{decode, encode};

    use super::*;

    /// What operators see in `etcdctl get --prefix /longspan/v1/`.
    #[test]
    fn stream_resource_has_golden_bytes_and_newer_versions_are_not_read() {
        let stream = Stream {
            origin: NodeId::new("hk-edge-1").unwrap(),
            generation: Generation::new(1, 7),
            hls_base: 1_700_000_000,
            identity: "ann".into(),
            claimed_ms: 1_700_000_000_000,
            paths: None,
        };
        let text = encode(&stream);
        assert_eq!(
            text,
            r#"{"v":1,"origin":"hk-edge-1","generation":"1.7","hls_base":1700000000,"identity":"ann","claimed_ms":1700000000000}"#
        );
        assert_eq!(decode::<Stream>(&text), Some(stream));
        assert_eq!(decode::<Stream>(&text.replace("\"v\":1", "\"v\":2")), None);
        assert_eq!(decode::<Stream>(&text.replace("1.7", "7")), None);
        assert_eq!(decode::<Stream>("nonsense"), None);
    }

    #[test]
    fn a_path_policy_without_a_scope_binds_media() {
        let before = r#"{"v":1,"class":1,"mode":"lecture","residency":["CN"]}"#;
        let mut paths: PathPolicy = decode(before).unwrap();
        assert_eq!((paths.scope, &*encode(&paths)), (Scope::Media, before));
        paths.scope = Scope::All;
        assert_eq!(encode(&paths), before.replace('}', r#","scope":"all"}"#));
        assert_eq!(decode(&encode(&paths)), Some(paths));
    }

    #[test]
    fn group_and_room_resources_have_golden_bytes() {
        let group = Group {
            tenant: None,
            region: "hk".parse().unwrap(),
            residency: BTreeSet::new(),
            era: 1,
            revision: 2,
            members: vec![Member {
                number: 4,
                node: NodeId::new("hk-relay-1").unwrap(),
                disk: u64::MAX,
            }],
            born: vec![1, 2, 3],
            leaving: Vec::new(),
            next: 5,
        };
        let text = encode(&group);
        assert_eq!(
            text,
            r#"{"v":1,"region":"hk","era":1,"revision":2,"members":[{"number":4,"node":"hk-relay-1","disk":"ffffffffffffffff"}],"born":[1,2,3],"leaving":[],"next":5}"#
        );
        assert_eq!(decode::<Group>(&text), Some(group));
        let before = r#"{"v":1,"created_ms":5}"#;
        let room: Room = decode(before).unwrap();
        assert_eq!(room.group, None);
        assert_eq!(encode(&room), before);
        let placed = Room {
            group: Some(Generation::new(2, 7)),
            ..room
        };
        assert!(encode(&placed).ends_with(r#""group":"2.7"}"#));
        assert_eq!(decode::<Room>(&encode(&placed)), Some(placed.clone()));
        let (from, to, transfer_id) = (
            Generation::new(2, 7),
            Generation::new(2, 8),
            Generation::new(1, 40),
        );
        let moving = Room {
            moving: Some(PendingMove {
                transfer_id,
                to,
                reason: "new disks".into(),
                owner: "ann".into(),
                since_ms: 9,
            }),
            ..placed
        };
        assert_eq!(
            encode(&moving),
            r#"{"v":1,"created_ms":5,"group":"2.7","moving":{"word":"1.40","to":"2.8","reason":"new disks","owner":"ann","since_ms":9}}"#
        );
        let moved = Room {
            group: Some(to),
            moved: Some(transfer_id),
            moving: None,
            last_move: Some(LastMove {
                transfer_id,
                from,
                to,
                ended_ms: 11,
                failed: None,
            }),
            ..moving
        };
        assert_eq!(
            encode(&moved),
            r#"{"v":1,"created_ms":5,"group":"2.8","moved":"1.40","last_move":{"word":"1.40","from":"2.7","to":"2.8","ended_ms":11}}"#
        );
        assert_eq!(decode::<Room>(&encode(&moved)), Some(moved));
    }
}
