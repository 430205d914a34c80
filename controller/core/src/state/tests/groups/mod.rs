//! Placement groups.

mod creation;
mod repair;
mod restore;

use std::collections::BTreeSet;

use super::*;
use crate::state::{key::GroupId, resource::OverrideKind};

/// The limits of all groups.
pub const LIMITS: RetentionLimits = RetentionLimits {
    messages: 1_024,
    bytes: 2 << 20,
    age_ms: 86_400_000,
};
/// The join of a relay that keeps logs.
pub fn relay_with_disk(id: &str, boot: u64, disk: u64) -> Join {
    let mut join = join(id, boot, 0);
    let zone = id.rsplit('-').next().unwrap();
    join.node.zone = format!("z{zone}").parse().unwrap();
    join.disk = disk;
    join
}

/// Three relays in Hong Kong, in three zones, with disks 1 to 3, and an edge there.
pub fn hong_kong() -> (World, [Conn; 3], Conn) {
    let mut world = World::new();
    let relays =
        [1, 2, 3].map(|n| world.join_with(0, relay_with_disk(&format!("hk-relay-{n}"), 1, n)));
    let edge = world.join("hk-edge-1", 1, 0);
    world.settle();
    (world, relays, edge)
}

/// Lets the controller reconcile its groups, also after its own commits.
pub fn reconcile(world: &mut World) {
    for _ in 0..3 {
        world.advance(Duration::from_millis(100));
    }
}

/// The groups that a relay was last sent.
fn groups_sent(world: &World, index: usize, conn: Conn) -> Vec<control::PlacementGroup> {
    let pushed = world.controllers[index].pushed.get(&conn).into_iter();
    let mut groups = pushed.flatten().rev().filter_map(|m| match m {
        to_node::Message::Groups(groups) => Some(groups.groups.clone()),
        _ => None,
    });
    groups.next().unwrap_or_default()
}

pub fn stored(world: &World, id: GroupId) -> resource::Group {
    let key = key::Key::Group(id).to_string();
    let found = world.engine.read(&key, None).unwrap().entries;
    let entry = found.iter().find(|entry| *entry.key == *key);
    longspan_store::decode(&entry.expect("it is stored").value).unwrap()
}

pub fn all_stored(world: &World) -> Vec<GroupId> {
    let keys = world.keys();
    let ids = keys.iter().filter_map(|key| key.strip_prefix("groups/"));
    ids.filter_map(key::parse_generation).collect()
}

fn numbers(group: &resource::Group) -> (Vec<u64>, Vec<u64>) {
    let of = |members: &[resource::Member]| members.iter().map(|m| m.number).collect();
    (of(&group.members), of(&group.leaving))
}

/// The status that member `number` reports while `leader` leads in `term`.
pub fn status_of(id: GroupId, number: u64, leader: u64, term: u64, voters: &[u64]) -> GroupStatus {
    GroupStatus {
        id,
        number,
        leader,
        generation: Generation::new(1, term),
        voters: voters.to_vec(),
        learners: Vec::new(),
        applied: 10,
        rooms: 1,
        halted: String::new(),
        most: Some(LIMITS),
    }
}

pub fn report_status(world: &mut World, index: usize, conn: Conn, groups: Vec<GroupStatus>) {
    let message = NodeMessage::Status(NodeStatus::default(), groups, Vec::new(), Vec::new());
    world.input(index, Input::Received(conn, message));
    reconcile(world);
}

/// The number of a relay in a group.
pub fn member_number(world: &World, id: GroupId, relay: &str) -> u64 {
    let group = stored(world, id);
    let member = group.members.iter().find(|m| *m.node == *relay);
    member.expect("it belongs to it").number
}

/// A region with groups, all led by `hk-relay-1`, and one room.
pub fn led_groups() -> (World, [Conn; 3], Conn, Vec<GroupId>) {
    let (mut world, relays, edge) = hong_kong();
    world.watch(edge, "class");
    reconcile(&mut world);
    let ids = all_stored(&world);
    let all = ids.iter().map(|id| {
        let first = member_number(&world, *id, "hk-relay-1");
        status_of(*id, first, first, 1, &[1, 2, 3])
    });
    let all = all.collect();
    report_status(&mut world, 0, relays[0], all);
    (world, relays, edge, ids)
}

fn view(world: &World, index: usize, id: GroupId) -> api::Group {
    let all = query::view_groups(&world.controllers[index].state);
    let found = all.into_iter().find(|group| group.group == id.to_string());
    found.expect("it is known")
}

fn set_override(world: &mut World, target: &str, action: OverrideAction) {
    let change = OverrideRequest {
        target: Target::Node(node(target)),
        action,
        reason: "new disks".into(),
        owner: "ann".into(),
        ttl: None,
        force: false,
        both: false,
    };
    world.set_override(0, &change).unwrap();
}

const DRAIN: OverrideAction = OverrideAction::Set(OverrideKind::Drain { deadline_ms: 0 });

fn state_of(world: &World, id: &str) -> String {
    let nodes = query::view_nodes(world.state());
    let found = nodes.iter().find(|n| *n.info.id == *id);
    found.expect("it is known").state.to_string()
}

fn number_of(world: &World, id: GroupId, relay: &str) -> u64 {
    let group = stored(world, id);
    let member = group.all().find(|m| *m.node == *relay).cloned();
    member.expect("it is named").number
}
