//! Keys of resources in the store.

use std::fmt;

pub use longspan_api::Scope;
use longspan_proto::ids::{Generation, Net, NodeId, Region, Room, RoomName, Stream, Tenant};
use longspan_store::{ELECTION, ROOT, format_key, parse_key};

/// The keys of the platform's resources that the state mirrors ([`longspan_store::Resource::KEYS`]).
pub(super) const TENANT: &[&str] = &["platform/tenants/{}/tenant"];
pub(super) const CONTROL: &[&str] = &["platform/tenants/{}/rooms/{}/control"];
pub(super) const RESTRICTION: &[&str] = &["platform/tenants/{}/rooms/{}/identities/{}"];
pub(super) const CDN: &[&str] = &[
    "platform/tenants/{}/cdn",
    "platform/tenants/{}/rooms/{}/cdn",
];
pub(super) const PREPARED: &[&str] = &["platform/tenants/{}/rooms/{}/prepared"];
pub(super) const GENERATION_FLOOR: &[&str] = &["platform/generation-floor"];
/// The keys of what the platform remembers of erasures.
pub const TOMBSTONE: &[&str] = &["platform/tombstones/{}"];
const STORE_LOSS: &[&str] = &["platform/store-loss"];
pub(super) const VERSION: &[&str] = &["platform/version"];
pub(super) const TARIFF: &[&str] = &["platform/tariffs/{}"];

/// The prefixes below [`ROOT`] that a controller reads when it is elected. Generations are not among
/// them: there is one for every stream of the last hours, so they are read one by one when needed.
pub const READ_TO_LEAD: [&str; 10] = [
    "platform/",
    "nodes/",
    "tenants/",
    "classes/",
    "overrides/",
    "groups/",
    "controllers/",
    "known/",
    "members/",
    "revoked/",
];

/// Identifies a placement group; shown as `era.counter` like a generation, never reused.
pub type GroupId = Generation;

/// A resource's key. Names contain no `/`, so a key can be parsed unambiguously.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Key {
    /// `nodes/{id}`; leased.
    Node(NodeId),
    /// `controllers/{id}`: where a controller is; never leased.
    Controller(NodeId),
    /// `known/{id}`: a node that was here once; never leased.
    Known(NodeId),
    /// `members/{id}`: a node or controller that joined by a token; never leased.
    Member(NodeId),
    /// `revoked/{id}`; never leased.
    Revoked(NodeId),
    /// `tenants/{tenant}/rooms/{room}`; never leased.
    Room(RoomName),
    /// `tenants/{tenant}/rooms/{room}/policy`; never leased.
    Policy(RoomName),
    /// `tenants/{tenant}/rooms/{room}/streams/{stream}`; leased by the origin edge.
    Stream(RoomName, Stream),
    /// `tenants/{tenant}/rooms/{room}/edges/{edge}`; leased by the edge.
    Edge(RoomName, NodeId),
    /// `generations/{tenant}/{room}/{stream}`; never leased. Deleted after its room, below the floor.
    Generation(RoomName, Stream),
    /// `groups/{id}`: a placement group; never leased, never deleted.
    Group(GroupId),
    /// `groups/last`: the last group's id; never leased, never deleted.
    LastGroup,
    /// `classes/{number}`: a policy class; never leased, never deleted.
    Class(u8),
    /// `overrides/…`; never leased.
    Override(Target),
    /// `election`; leased by the leader.
    Election,
    /// `platform/…`; never leased.
    Platform(PlatformKey),
}

/// A resource below `platform/` that the state mirrors.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PlatformKey {
    /// A tenant.
    Tenant(Tenant),
    /// A room's control.
    Control(RoomName),
    /// A restriction, by its room and the hash of its identity.
    Restriction((RoomName, String)),
    /// The CDN of a tenant or room.
    Cdn((Tenant, Option<Room>)),
    /// A room whose log is kept for its class.
    Prepared(RoomName),
    /// The highest generation that was deleted.
    GenerationFloor,
    /// The last time that the store has lost changes.
    StoreLoss,
    /// What is remembered of an erasure, by its ID.
    Tombstone(String),
    /// A net's tariff.
    Tariff(Net),
    /// The backbone's version.
    Version,
}

/// What an override applies to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Target {
    /// `nodes/{id}`: a cordon or a drain.
    Node(NodeId),
    /// `regions/{region}`: a cordon or a drain of all its nodes.
    Region(Region),
    /// `links/{from}/{to}/{net}/cordon`; the net `*` means all.
    Cordon(Link),
    /// `links/{from}/{to}/{net}/cost`.
    Cost(Link),
    /// `links/{from}/{to}/{net}/price`.
    Price(Link),
    /// `pins/{from}/{to}`: a pinned path, from the receiver to the sender.
    Pin(Scope, Scope),
}

impl Target {
    /// The link that it applies to, if any.
    pub fn link(&self) -> Option<&Link> {
        match self {
            Target::Cordon(link) | Target::Cost(link) | Target::Price(link) => Some(link),
            Target::Node(_) | Target::Region(_) | Target::Pin(..) => None,
        }
    }

    /// The nodes and regions that it names.
    pub fn scopes(&self) -> Vec<Scope> {
        match self {
            Target::Node(id) => vec![Scope::Node(id.clone())],
            Target::Region(region) => vec![Scope::Region(region.clone())],
            Target::Cordon(Link { from, to, .. })
            | Target::Cost(Link { from, to, .. })
            | Target::Price(Link { from, to, .. })
            | Target::Pin(from, to) => vec![from.clone(), to.clone()],
        }
    }

    /// The same for the opposite direction of a link.
    pub fn reversed(&self) -> Target {
        let mut target = self.clone();
        if let Target::Cordon(link) | Target::Cost(link) | Target::Price(link) = &mut target {
            std::mem::swap(&mut link.from, &mut link.to);
        }
        target
    }
}

/// One direction of the links between two nodes or regions, over one network or all.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Link {
    /// The sending end.
    pub from: Scope,
    /// The receiving end.
    pub to: Scope,
    /// None: all networks.
    pub net: Option<Net>,
}

/// The text in messages and events.
impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Node(id) => write!(f, "node {id}"),
            Target::Region(region) => write!(f, "region {region}"),
            Target::Cordon(link) => write!(f, "link {link}"),
            Target::Cost(link) => write!(f, "cost of link {link}"),
            Target::Price(link) => write!(f, "price of link {link}"),
            Target::Pin(from, to) => write!(f, "path from {from} to {to}"),
        }
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "from {} to {}", self.from, self.to)?;
        match &self.net {
            Some(net) => write!(f, " over {net}"),
            None => Ok(()),
        }
    }
}

/// Means all networks in a key; no network has that name.
const ALL_NETS: &str = "*";

impl Key {
    /// Whether the resource restricts somebody, or records an erasure or a join, and so stays in force when the store loses it.
    pub(crate) fn is_safeguard(&self) -> bool {
        use PlatformKey::{Restriction, Tenant, Tombstone};
        matches!(
            self,
            Key::Revoked(_)
                | Key::Member(_)
                | Key::Policy(_)
                | Key::Class(_)
                | Key::Platform(Tenant(_) | Restriction(_) | Tombstone(_))
        )
    }

    /// Parses a key. `None`: none of these (`era`, `audit/…`, foreign keys).
    pub fn parse(key: &str) -> Option<Key> {
        let parts: Vec<&str> = key.strip_prefix(ROOT)?.split('/').collect();
        let room = |tenant: &str, room: &str| {
            Some(RoomName {
                tenant: Tenant::new(tenant).ok()?,
                room: Room::new(room).ok()?,
            })
        };
        Some(match parts[..] {
            ["election"] => Key::Election,
            ["nodes", id] => Key::Node(NodeId::new(id).ok()?),
            ["controllers", id] => Key::Controller(NodeId::new(id).ok()?),
            ["known", id] => Key::Known(NodeId::new(id).ok()?),
            ["members", id] => Key::Member(NodeId::new(id).ok()?),
            ["revoked", id] => Key::Revoked(NodeId::new(id).ok()?),
            ["tenants", t, "rooms", r] => Key::Room(room(t, r)?),
            ["tenants", t, "rooms", r, "policy"] => Key::Policy(room(t, r)?),
            ["tenants", t, "rooms", r, "streams", s] => {
                Key::Stream(room(t, r)?, Stream::new(s).ok()?)
            }
            ["tenants", t, "rooms", r, "edges", id] => {
                Key::Edge(room(t, r)?, NodeId::new(id).ok()?)
            }
            ["overrides", "nodes", id] => Key::Override(Target::Node(NodeId::new(id).ok()?)),
            ["overrides", "regions", region] => Key::Override(Target::Region(region.parse().ok()?)),
            ["overrides", "pins", from, to] => {
                Key::Override(Target::Pin(from.parse().ok()?, to.parse().ok()?))
            }
            ["overrides", "links", from, to, net, kind] => {
                let link = Link {
                    from: from.parse().ok()?,
                    to: to.parse().ok()?,
                    net: match net {
                        ALL_NETS => None,
                        net => Some(Net::new(net).ok()?),
                    },
                };
                Key::Override(match kind {
                    "cordon" => Target::Cordon(link),
                    "cost" => Target::Cost(link),
                    "price" => Target::Price(link),
                    _ => return None,
                })
            }
            ["platform", ..] => Key::Platform(
                (parse_key(TENANT, key).map(PlatformKey::Tenant))
                    .or_else(|| parse_key(CONTROL, key).map(PlatformKey::Control))
                    .or_else(|| parse_key(RESTRICTION, key).map(PlatformKey::Restriction))
                    .or_else(|| parse_key(CDN, key).map(PlatformKey::Cdn))
                    .or_else(|| parse_key(PREPARED, key).map(PlatformKey::Prepared))
                    .or_else(|| {
                        parse_key(GENERATION_FLOOR, key).map(|()| PlatformKey::GenerationFloor)
                    })
                    .or_else(|| parse_key(STORE_LOSS, key).map(|()| PlatformKey::StoreLoss))
                    .or_else(|| parse_key(TOMBSTONE, key).map(PlatformKey::Tombstone))
                    .or_else(|| parse_key(VERSION, key).map(|()| PlatformKey::Version))
                    .or_else(|| parse_key(TARIFF, key).map(PlatformKey::Tariff))?,
            ),
            ["groups", "last"] => Key::LastGroup,
            ["groups", id] => Key::Group(parse_generation(id)?),
            ["classes", number] => Key::Class(number.parse().ok()?),
            ["generations", t, r, s] => Key::Generation(room(t, r)?, Stream::new(s).ok()?),
            _ => return None,
        })
    }
}

/// The key in the store.
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let room =
            |RoomName { tenant, room }: &RoomName| format!("{ROOT}tenants/{tenant}/rooms/{room}");
        let of_link = |f: &mut fmt::Formatter<'_>, link: &Link, kind: &str| {
            let net = link.net.as_ref().map_or(ALL_NETS, Net::as_str);
            let Link { from, to, .. } = link;
            write!(f, "{ROOT}overrides/links/{from}/{to}/{net}/{kind}")
        };
        match self {
            Key::Node(id) => write!(f, "{ROOT}nodes/{id}"),
            Key::Controller(id) => write!(f, "{ROOT}controllers/{id}"),
            Key::Known(id) => write!(f, "{ROOT}known/{id}"),
            Key::Member(id) => write!(f, "{ROOT}members/{id}"),
            Key::Revoked(id) => write!(f, "{ROOT}revoked/{id}"),
            Key::Room(name) => f.write_str(&room(name)),
            Key::Policy(name) => write!(f, "{}/policy", room(name)),
            Key::Stream(name, stream) => write!(f, "{}/streams/{stream}", room(name)),
            Key::Edge(name, edge) => write!(f, "{}/edges/{edge}", room(name)),
            Key::Generation(name, stream) => {
                write!(
                    f,
                    "{ROOT}generations/{}/{}/{stream}",
                    name.tenant, name.room
                )
            }
            Key::Group(id) => write!(f, "{ROOT}groups/{id}"),
            Key::LastGroup => write!(f, "{ROOT}groups/last"),
            Key::Class(number) => write!(f, "{ROOT}classes/{number}"),
            Key::Override(Target::Node(id)) => write!(f, "{ROOT}overrides/nodes/{id}"),
            Key::Override(Target::Region(region)) => write!(f, "{ROOT}overrides/regions/{region}"),
            Key::Override(Target::Pin(from, to)) => write!(f, "{ROOT}overrides/pins/{from}/{to}"),
            Key::Override(Target::Cordon(link)) => of_link(f, link, "cordon"),
            Key::Override(Target::Cost(link)) => of_link(f, link, "cost"),
            Key::Override(Target::Price(link)) => of_link(f, link, "price"),
            Key::Election => f.write_str(ELECTION),
            Key::Platform(key) => f.write_str(&match key {
                PlatformKey::Tenant(id) => format_key(TENANT, id),
                PlatformKey::Control(id) => format_key(CONTROL, id),
                PlatformKey::Restriction(id) => format_key(RESTRICTION, id),
                PlatformKey::Cdn(id) => format_key(CDN, id),
                PlatformKey::Prepared(id) => format_key(PREPARED, id),
                PlatformKey::GenerationFloor => format_key(GENERATION_FLOOR, &()),
                PlatformKey::StoreLoss => format_key(STORE_LOSS, &()),
                PlatformKey::Tombstone(id) => format_key(TOMBSTONE, id),
                PlatformKey::Version => format_key(VERSION, &()),
                PlatformKey::Tariff(id) => format_key(TARIFF, id),
            }),
        }
    }
}

/// Parses `era.counter`.
pub fn parse_generation(text: &str) -> Option<Generation> {
    let (era, counter) = text.split_once('.')?;
    let counter: u64 = counter.parse().ok()?;
    (counter < 1 << 48).then_some(Generation::new(era.parse().ok()?, counter))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_their_documented_text_and_parse_back() {
        for text in [
            "/longspan/v1/nodes/hk-relay-1",
            "/longspan/v1/controllers/controller-1",
            "/longspan/v1/known/hk-relay-1",
            "/longspan/v1/members/hk-relay-1",
            "/longspan/v1/revoked/hk-relay-1",
            "/longspan/v1/tenants/default/rooms/math.7",
            "/longspan/v1/tenants/default/rooms/math.7/policy",
            "/longspan/v1/tenants/default/rooms/math.7/streams/teacher",
            "/longspan/v1/tenants/default/rooms/math.7/edges/hk-edge-1",
            "/longspan/v1/generations/default/math.7/teacher",
            "/longspan/v1/generations/default/math.7/@room",
            "/longspan/v1/groups/1.7",
            "/longspan/v1/groups/last",
            "/longspan/v1/classes/7",
            "/longspan/v1/overrides/nodes/hk-relay-1",
            "/longspan/v1/overrides/links/hk-relay-1/sg-relay-1/*/cordon",
            "/longspan/v1/overrides/links/hk-relay-1/sg-relay-1/leased-7/cost",
            "/longspan/v1/overrides/links/hk-relay-1/sg-relay-1/leased-7/price",
            "/longspan/v1/overrides/regions/hk",
            "/longspan/v1/overrides/links/region:hk/sg-relay-1/*/cordon",
            "/longspan/v1/overrides/pins/hk-relay-1/sg-relay-1",
            "/longspan/v1/election",
            "/longspan/v1/platform/tenants/school/tenant",
            "/longspan/v1/platform/tenants/school/rooms/math.7/control",
            "/longspan/v1/platform/tenants/school/rooms/math.7/identities/00ff",
            "/longspan/v1/platform/tenants/school/cdn",
            "/longspan/v1/platform/tenants/school/rooms/math.7/cdn",
            "/longspan/v1/platform/tariffs/leased",
            "/longspan/v1/platform/version",
        ] {
            let key = Key::parse(text).unwrap_or_else(|| panic!("{text} is a key"));
            assert_eq!(key.to_string(), text);
        }
        for text in [
            "/longspan/v1/era",
            "/longspan/v1/nodes/UPPER",
            "/longspan/v1/nodes/a/b",
            "/longspan/v1/groups/7",
            "/longspan/v1/classes/256",
            "/longspan/v2/nodes/a",
            "/longspan/v1/tenants/t/rooms/r/streams",
            "/longspan/v1/audit/1",
            "/longspan/v1/overrides/links/a/b/*/colour",
        ] {
            assert_eq!(Key::parse(text), None, "{text}");
        }
    }
}
