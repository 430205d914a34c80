//! Recovers a group that has lost its quorum for good (docs/decisions/placement-groups.md).
//!
//! The group begins a new era with one member, which keeps what it has stored. Packets of another era are dropped, so that
//! fences the lost members. The usual repair then adds two more.

use longspan_api::GroupRecovery;

use super::nodes::view_partition;
use crate::{
    placement::{self, Requirements},
    state::{
        RequestError, State,
        groups::{
            members::group_status,
            reconcile::{backbone, countries_for},
        },
        key::GroupId,
        resource::{Group, Member},
    },
};

/// What a recovery would do, and the group after it. Fails as the request itself would.
pub fn plan_recovery(state: &State, id: GroupId) -> Result<(GroupRecovery, Group), RequestError> {
    let groups = &state.groups;
    state.store.check_up()?;
    let old = groups.resource(id).ok_or_else(|| RequestError::NotFound {
        what: format!("group {id} not found"),
        near: None,
    })?;
    let refuse = |why: String| RequestError::Refused(format!("group {id} {why}"));
    let (alive, lost): (Vec<&Member>, Vec<&Member>) = old
        .all()
        .partition(|member| groups.can_vote(&state.cx, &state.nodes, &state.overrides, id, member));
    let applied = |member: &Member| Some(group_status(&state.nodes, id, member)?.applied);
    if state.grace.is_running() || alive.iter().any(|member| applied(member).is_none()) {
        return Err(RequestError::Unavailable(format!(
            "a member of group {id} has not reported yet; retry in 20 s"
        )));
    }
    // While its members change, a group needs a majority of both the old and the new ones.
    let is_stuck =
        !old.leaving.is_empty() && !lost.is_empty() && groups.report(&state.nodes, id).is_none();
    if !groups.lacks_quorum(&state.cx, &state.nodes, &state.overrides, id) && !is_stuck {
        return Err(refuse("has a quorum, and repairs itself".into()));
    }
    let survivor = alive.into_iter().max_by_key(|member| applied(member));
    let (node, disk) = match survivor {
        Some(member) => (member.node.clone(), member.disk),
        None => {
            let requirements = Requirements {
                region: &old.region,
                residency: &countries_for(&state.store, &state.nodes, old),
            };
            let halted = lost.iter().filter(|member| applied(member).is_some());
            let (backbone, halted) = (
                backbone(&state.nodes, &state.overrides, &state.router),
                Vec::from_iter(halted.map(|member| member.node.clone())),
            );
            let site = placement::choose(&backbone, requirements, &[], &halted, &groups.loads());
            site.and_then(|site| Some((site.id.clone(), site.usable_disk?)))
                .ok_or_else(|| refuse("has no relay that could take it".into()))?
        }
    };
    let group = Group {
        era: old
            .era
            .checked_add(1)
            .ok_or_else(|| refuse("has used up its eras".into()))?,
        revision: old.revision + 1,
        members: vec![Member {
            number: old.next,
            node,
            disk,
        }],
        born: vec![old.next],
        leaving: Vec::new(),
        next: old.next + 1,
        ..old.clone()
    };
    let rooms = state
        .rooms
        .iter()
        .filter(|(_, room)| room.group == Some(id));
    let mut plan = GroupRecovery {
        group: id.to_string(),
        era: group.era,
        survivor: survivor.map(|member| member.node.to_string()),
        fenced: lost.iter().map(|member| member.node.to_string()).collect(),
        rooms: rooms.map(|(name, _)| name.to_string()).collect(),
        loss: match survivor {
            Some(Member { node, .. }) => {
                format!("the messages, state, events and erasures that {node} has not received")
            }
            None => "all messages, state and undelivered events of its rooms".into(),
        },
    };
    if let Some(partition) = view_partition(state)
        && plan
            .fenced
            .iter()
            .any(|node| partition.nodes.contains(node))
    {
        plan.loss += &format!(
            ". WARNING: {} may only be cut off, and the group may still be working there",
            partition.regions.join(", ")
        );
    }
    Ok((plan, group))
}
