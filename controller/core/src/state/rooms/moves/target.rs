//! Chooses the placement group that a room is moved to.

use longspan_proto::ids::{Region, RoomName};

use super::MAX_MOVES;
use crate::state::{
    MoveRequest, MoveTarget, RequestError, RoomsMut, groups::pool::Pool, key::GroupId, nearest,
};

/// Why a move cannot start.
pub(crate) enum NoTarget {
    /// It may be possible soon.
    NotYet(String),
    Never(RequestError),
}

impl From<RequestError> for NoTarget {
    fn from(why: RequestError) -> NoTarget {
        NoTarget::Never(why)
    }
}

impl RoomsMut<'_> {
    /// The group that has the room's log, and the one it is to be moved to.
    pub(super) fn move_target(
        &mut self,
        request: &MoveRequest,
    ) -> Result<(GroupId, GroupId), NoTarget> {
        self.store.check_up()?;
        let name = &request.room;
        let Some(room) = self.rooms.by_name.get(name) else {
            return Err(self.rooms.no_room(name).into());
        };
        if let Some(moving) = &room.moving {
            return refused(format!(
                "{name} is already moving to group {} (move {})",
                moving.to, moving.transfer_id
            ));
        }
        if self.rooms.moves.under_way.len() >= MAX_MOVES {
            return refused(format!(
                "the limit of {MAX_MOVES} concurrent room moves is reached"
            ));
        }
        let Some(from) = room.group else {
            let why = format!("{name} is not in a placement group yet");
            return Err(NoTarget::NotYet(why));
        };
        if self.grace.is_running() || room.commit_pending {
            let why = "this controller has just become the leader; retry shortly";
            return Err(NoTarget::NotYet(why.into()));
        }
        let to = match &request.to {
            MoveTarget::Group(to) => self.check_target_group(name, from, *to)?,
            MoveTarget::Region(region) => self.target_in_region(name, from, region)?,
            MoveTarget::Any => {
                let others = self.groups.ids().into_iter();
                let others = others.filter(|id| *id != from && self.suits(name, *id));
                match self.least_loaded(others.collect()) {
                    Some(to) => to,
                    None => {
                        let why = "no other placement group has a leader; specify a region with relays to create \
                                   one there";
                        return refused(why.into());
                    }
                }
            }
        };
        Ok((from, to))
    }

    fn check_target_group(
        &self,
        room: &RoomName,
        from: GroupId,
        to: GroupId,
    ) -> Result<GroupId, NoTarget> {
        let ids = self.groups.ids();
        if !ids.contains(&to) {
            let names: Vec<String> = ids.iter().map(ToString::to_string).collect();
            return Err(NoTarget::Never(RequestError::NotFound {
                what: format!("placement group {to} not found"),
                near: nearest(&to.to_string(), names.iter().map(|n| &**n)),
            }));
        }
        if to == from {
            return refused(format!("{room} is already in group {to}"));
        }
        if self.policies.allowed_countries(room).is_some() && !self.suits(room, to) {
            return refused(format!(
                "group {to} is not confined to the residency of {room}"
            ));
        }
        if self.groups.report(self.nodes, to).is_none() {
            return refused(format!("group {to} currently has no leader"));
        }
        Ok(to)
    }

    fn target_in_region(
        &mut self,
        room: &RoomName,
        from: GroupId,
        region: &Region,
    ) -> Result<GroupId, NoTarget> {
        if self.nodes.in_region(region).next().is_none() {
            let regions = self.nodes.values().map(|n| n.info.region.as_str());
            return Err(NoTarget::Never(RequestError::NotFound {
                what: format!("region {region} has no nodes"),
                near: nearest(region, regions),
            }));
        }
        let pool = Pool {
            region: region.clone(),
            residency: self.policies.allowed_countries(room).unwrap_or_default(),
        };
        let mut nodes = self.nodes.in_region(region);
        if !pool.residency.is_empty() && !nodes.any(|it| pool.residency.contains(&it.info.country))
        {
            return refused(format!(
                "region {region} is outside the residency of {room}"
            ));
        }
        drop(nodes);
        self.rooms.moves.targets.push((pool, room.tenant.clone()));
        let others = self.groups.ids().into_iter().filter(|id| {
            let group = self.groups.resource(*id);
            *id != from
                && self.suits(room, *id)
                && group.is_some_and(|group| group.region == *region)
        });
        self.least_loaded(others.collect()).ok_or_else(|| {
            let why = format!("region {region} has no other placement group with a leader");
            NoTarget::NotYet(why)
        })
    }

    /// Whether a group is within a room's residency, or has none like the room.
    fn suits(&self, room: &RoomName, group: GroupId) -> bool {
        let group = self.groups.resource(group);
        group.is_some_and(|group| match self.policies.allowed_countries(room) {
            Some(countries) => group.is_within(&countries),
            None => group.residency.is_empty(),
        })
    }

    /// The group with the fewest rooms among those that have a leader.
    fn least_loaded(&self, groups: Vec<GroupId>) -> Option<GroupId> {
        let rooms = self.rooms.count_by_group();
        let led = groups
            .into_iter()
            .filter(|id| self.groups.report(self.nodes, *id).is_some());
        led.min_by_key(|id| (rooms.get(id).copied().unwrap_or_default(), *id))
    }
}

fn refused<T>(why: String) -> Result<T, NoTarget> {
    Err(NoTarget::Never(RequestError::Refused(why)))
}
