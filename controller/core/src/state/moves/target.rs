//! Chooses the placement group that a room is moved to.

use std::collections::BTreeMap;

use longspan_proto::ids::{Region, RoomName};

use super::{
    super::{MoveRequest, MoveTarget, Now, RequestError, State, key::GroupId, nearest, pool::Pool},
    MAX_MOVES,
};

/// Why a move cannot start.
pub(super) enum NoTarget {
    /// It may be possible soon.
    NotYet(String),
    Never(RequestError),
}

impl From<RequestError> for NoTarget {
    fn from(why: RequestError) -> NoTarget {
        NoTarget::Never(why)
    }
}

fn refused<T>(why: String) -> Result<T, NoTarget> {
    Err(NoTarget::Never(RequestError::Refused(why)))
}

impl State {
    /// The group that has the room's log, and the one it is to be moved to.
    pub(super) fn move_target(
        &mut self,
        now: Now,
        request: &MoveRequest,
    ) -> Result<(GroupId, GroupId), NoTarget> {
        self.check_store()?;
        let name = &request.room;
        let Some(room) = self.rooms.get(name) else {
            return Err(self.no_room(name).into());
        };
        if let Some(moving) = &room.moving {
            return refused(format!(
                "{name} is already moving to group {} (move {})",
                moving.to, moving.transfer_id
            ));
        }
        if self.moves.under_way.len() >= MAX_MOVES {
            return refused(format!(
                "the limit of {MAX_MOVES} concurrent room moves is reached"
            ));
        }
        let Some(from) = room.group else {
            let why = format!("{name} is not in a placement group yet");
            return Err(NoTarget::NotYet(why));
        };
        if self.grace.until().is_some() || room.commit_pending {
            let why = "this controller has just become the leader; retry shortly";
            return Err(NoTarget::NotYet(why.into()));
        }
        let to = match &request.to {
            MoveTarget::Group(to) => self.check_target_group(name, from, *to)?,
            MoveTarget::Region(region) => self.target_in_region(now, name, from, region)?,
            MoveTarget::Any => {
                let others = self.group_ids().into_iter();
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
        let ids = self.group_ids();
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
        if self.allowed_countries(room).is_some() && !self.suits(room, to) {
            return refused(format!(
                "group {to} is not confined to the residency of {room}"
            ));
        }
        if self.group_report(to).is_none() {
            return refused(format!("group {to} currently has no leader"));
        }
        Ok(to)
    }

    fn target_in_region(
        &mut self,
        now: Now,
        room: &RoomName,
        from: GroupId,
        region: &Region,
    ) -> Result<GroupId, NoTarget> {
        if !self.nodes.values().any(|node| node.info.region == *region) {
            let regions = self.nodes.values().map(|n| n.info.region.as_str());
            return Err(NoTarget::Never(RequestError::NotFound {
                what: format!("region {region} has no nodes"),
                near: nearest(region, regions),
            }));
        }
        let pool = Pool {
            region: region.clone(),
            residency: self.allowed_countries(room).unwrap_or_default(),
        };
        let mut nodes = self.nodes_in(region);
        if !pool.residency.is_empty() && !nodes.any(|it| pool.residency.contains(&it.info.country))
        {
            return refused(format!(
                "region {region} is outside the residency of {room}"
            ));
        }
        drop(nodes);
        self.request_groups(now, &pool, &room.tenant);
        let others = self.group_ids().into_iter().filter(|id| {
            let group = self.group_resource(*id);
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
        let group = self.group_resource(group);
        group.is_some_and(|group| match self.allowed_countries(room) {
            Some(countries) => group.is_within(&countries),
            None => group.residency.is_empty(),
        })
    }

    /// The group with the fewest rooms among those that have a leader.
    fn least_loaded(&self, groups: Vec<GroupId>) -> Option<GroupId> {
        let mut rooms: BTreeMap<GroupId, usize> = BTreeMap::new();
        for group in self.rooms.values().filter_map(|room| room.group) {
            *rooms.entry(group).or_default() += 1;
        }
        let led = groups
            .into_iter()
            .filter(|id| self.group_report(*id).is_some());
        led.min_by_key(|id| (rooms.get(id).copied().unwrap_or_default(), *id))
    }
}
