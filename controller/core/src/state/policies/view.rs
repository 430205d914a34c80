//! Policies of rooms as operators see them.

use longspan_api::{PolicyState, RequestedPolicy, Retention, RetentionLimits, RoomPolicy};
use longspan_proto::ids::RoomName;

use super::Policies;
use crate::state::{
    RequestError, groups::Groups, nodes::Nodes, overrides::Overrides, rooms::Rooms,
};

impl Policies {
    /// A room's policy, and what is in effect.
    pub fn view(
        &self,
        nodes: &Nodes,
        rooms: &Rooms,
        groups: &Groups,
        overrides: &Overrides,
        name: &RoomName,
    ) -> Result<RoomPolicy, RequestError> {
        let policy = self.policy_of(name);
        let policy = policy.as_ref();
        let room = rooms.get(name);
        if room.is_none() && !self.by_room.contains_key(name) && self.control(name).is_none() {
            return Err(rooms.no_room(name));
        }
        let group = room.and_then(|room| room.group);
        let leader = group.and_then(|group| Some((group, groups.leader(nodes, group)?.0)));
        let leader = leader.and_then(|(group, id)| Some((group, nodes.get(id)?)));
        let limits = leader.and_then(|(group, node)| node.group_status.get(&group)?.most);
        let reported =
            leader.and_then(|(group, node)| node.policies_in_effect.get(&(group, name.clone())));
        let in_effect = match policy {
            Some(_) => reported.copied().flatten(),
            None => limits,
        };
        let (state, why) = match (policy, limits) {
            (None, _) => (PolicyState::Default, None),
            (Some(_), _) if room.is_none() => {
                let why = format!(
                    "room {name} does not exist yet{}",
                    similar_room(rooms, name)
                );
                (PolicyState::NotOpen, Some(why))
            }
            (Some(_), _) if group.is_none() => {
                let why = "the room is not in a placement group yet".to_owned();
                (PolicyState::Pending, Some(why))
            }
            (Some(policy), Some(limits)) => match reported {
                Some(None) => {
                    let why = "no message has been sent in the room yet".to_owned();
                    (PolicyState::NotOpen, Some(why))
                }
                Some(Some(in_effect)) if *in_effect == clamp(&policy.retention, limits) => {
                    match fits(&policy.retention, limits) {
                        true => (PolicyState::InEffect, None),
                        false => {
                            let why = "the retention exceeds the placement group's limit per room"
                                .to_owned();
                            (PolicyState::Clamped, Some(why))
                        }
                    }
                }
                _ => {
                    let id = leader.map(|(_, node)| node.info.id.to_string());
                    let why = format!(
                        "{}, the leader of the room's group, has not confirmed the policy yet",
                        id.unwrap_or_default()
                    );
                    (PolicyState::Pending, Some(why))
                }
            },
            (Some(_), None) => {
                let why = match leader {
                    None => "the room's group currently has no leader".to_owned(),
                    Some((_, node)) => format!(
                        "{}, the leader of the room's group, has not reported its limits yet",
                        node.info.id
                    ),
                };
                (PolicyState::Pending, Some(why))
            }
        };
        let (state, why) = match self.scope_pending(nodes, rooms, groups, overrides, name) {
            Some(why) => (PolicyState::Pending, Some(why)),
            None => (state, why),
        };
        Ok(RoomPolicy {
            impact: None,
            room: name.room.to_string(),
            tenant: name.tenant.to_string(),
            state,
            why,
            in_effect,
            limits,
            policy: policy.map(RequestedPolicy::from),
        })
    }
}

/// ` (did you mean …?)`, or nothing.
fn similar_room(rooms: &Rooms, name: &RoomName) -> String {
    match rooms.no_room(name) {
        RequestError::NotFound {
            near: Some(near), ..
        } => format!(" (did you mean {near}?)"),
        _ => String::new(),
    }
}

/// What is in effect under a group's limits.
fn clamp(requested: &Retention, limits: RetentionLimits) -> RetentionLimits {
    let bounded = |requested: Option<u64>, limit: u64| requested.map_or(limit, |r| r.min(limit));
    RetentionLimits {
        messages: bounded(requested.messages, limits.messages),
        bytes: bounded(requested.bytes, limits.bytes),
        age_ms: bounded(requested.age_ms, limits.age_ms),
    }
}

fn fits(requested: &Retention, limits: RetentionLimits) -> bool {
    let is_within = |requested: Option<u64>, limit: u64| requested.is_none_or(|r| r <= limit);
    is_within(requested.messages, limits.messages)
        && is_within(requested.bytes, limits.bytes)
        && is_within(requested.age_ms, limits.age_ms)
}
