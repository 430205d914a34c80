//! Operators' overrides: cordons, drains, costs, prices, pins (`overrides/…` in the store).
//!
//! No lease holds their records, so they outlive the controller that wrote them. An expired override
//! loses its effect at once, even while the store is lost; its record is deleted when the store is back.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use longspan_proto::{ids::NodeId, time::Time};
use longspan_routing::{CostOverride, NodeOverride, Overrides as RouterOverrides};

use super::{
    Event, Now, Output, OverrideAction, OverrideRequest, RequestError, RequestId, State,
    calls::Initiator,
    commit::{Change, refusal},
    key::{Key, Link, Target},
    record::{self, OverrideKind},
};
use crate::store::Error;

/// The pause before the record of an expired override is deleted again after a failure.
const RETRY: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Overrides {
    in_force: BTreeMap<Target, record::Override>,
    /// Expired overrides whose records are still in the store.
    expired: BTreeSet<Target>,
    due: Option<Time>,
}

impl Overrides {
    /// When the next override expires, or an expired record is to be deleted.
    pub fn due(&self) -> Option<Time> {
        self.due
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Target, &record::Override)> {
        self.in_force.iter()
    }

    /// All overrides of nodes.
    pub fn of_nodes(&self) -> impl Iterator<Item = (&NodeId, &record::Override)> {
        self.in_force
            .iter()
            .filter_map(|(target, set)| match target {
                Target::Node(id) => Some((id, set)),
                _ => None,
            })
    }

    pub fn node(&self, node: &NodeId) -> Option<&record::Override> {
        self.in_force.get(&Target::Node(node.clone()))
    }

    pub fn is_draining(&self, node: &NodeId) -> bool {
        let kind = self.node(node).map(|set| &set.kind);
        matches!(kind, Some(OverrideKind::Drain { .. }))
    }

    /// What the router would take if one were set, or ended.
    pub fn with(&self, target: &Target, set: Option<record::Override>) -> RouterOverrides {
        let mut in_force = self.in_force.clone();
        match set {
            Some(set) => in_force.insert(target.clone(), set),
            None => in_force.remove(target),
        };
        let then = Overrides {
            in_force,
            ..Overrides::default()
        };
        then.for_router()
    }

    /// The overrides as the router takes them. Combinations of target and kind that make no sense (only
    /// somebody else can have written them) are ignored.
    fn for_router(&self) -> RouterOverrides {
        let mut all = RouterOverrides::default();
        let ends = |link: &Link| (link.from.clone(), link.to.clone(), link.net.clone());
        for (target, set) in &self.in_force {
            match (target, &set.kind) {
                (Target::Node(id), OverrideKind::Cordon) => {
                    all.nodes.insert(id.clone(), NodeOverride::Cordoned);
                }
                (Target::Node(id), OverrideKind::Drain { .. }) => {
                    all.nodes.insert(id.clone(), NodeOverride::Draining);
                }
                (Target::Cordon(link), OverrideKind::Cordon) => {
                    all.links.entry(ends(link)).or_default().cordoned = true;
                }
                (Target::Cost(link), OverrideKind::CostAdded { added_us }) => {
                    let cost = CostOverride::Added(*added_us as i64);
                    all.links.entry(ends(link)).or_default().cost = Some(cost);
                }
                (Target::Cost(link), OverrideKind::CostFactor { factor }) => {
                    let cost = CostOverride::Factor(*factor);
                    all.links.entry(ends(link)).or_default().cost = Some(cost);
                }
                (Target::Price(link), OverrideKind::Price { price }) => {
                    // In millionths; the cast saturates.
                    let price = (price * 1e6).round() as u32;
                    all.links.entry(ends(link)).or_default().price = Some(price);
                }
                (Target::Pin(from, to), OverrideKind::Pin { nodes }) => {
                    all.pins.insert((from.clone(), to.clone()), nodes.clone());
                }
                _ => {}
            }
        }
        all
    }

    /// When the next override expires.
    fn next_expiry(&self, now: Now) -> Option<Time> {
        let next = self.in_force.values().filter_map(|set| set.until_ms).min();
        next.map(|at| now.time + Duration::from_millis(at.saturating_sub(now.unix_ms)))
    }
}

fn has_expired(set: &record::Override, now: Now) -> bool {
    set.until_ms.is_some_and(|until| until <= now.unix_ms)
}

impl State {
    /// All overrides in force.
    pub fn overrides(&self) -> impl Iterator<Item = (&Target, &record::Override)> {
        self.overrides.iter()
    }

    /// Takes all overrides from the store's snapshot.
    pub(super) fn read_overrides(&mut self, now: Now) {
        let stored = self.mirror.iter().filter_map(|(key, stored)| match key {
            Key::Override(target) => Some((target.clone(), record::read(&stored.value)?)),
            _ => None,
        });
        self.overrides.in_force = stored.collect();
        self.overrides.expired.clear();
        self.overrides_changed(now);
    }

    /// An override's record was written or deleted, by this controller or anybody else.
    pub(super) fn override_stored(
        &mut self,
        now: Now,
        target: Target,
        stored: Option<record::Override>,
    ) {
        self.overrides.expired.remove(&target);
        let in_force = &mut self.overrides.in_force;
        let before = match stored.clone() {
            Some(set) => in_force.insert(target, set),
            None => in_force.remove(&target),
        };
        if before != stored {
            self.overrides_changed(now);
        }
    }

    /// Carries out an operator's request.
    pub(super) fn request_override(&mut self, now: Now, id: RequestId, request: OverrideRequest) {
        let answer = match self.check_override(now, &request) {
            Err(why) => Err(why),
            Ok(None) => Ok(false),
            Ok(Some(new)) => {
                let OverrideRequest {
                    target,
                    reason,
                    owner,
                    ..
                } = request;
                return self.commit_override(Some(id), target, new, reason, owner);
            }
        };
        self.outputs.push_back(Output::AnswerOverride(id, answer));
    }

    /// The record to write, or `Some(None)` to delete it. `None`: there is nothing to end.
    pub(super) fn check_override(
        &self,
        now: Now,
        request: &OverrideRequest,
    ) -> Result<Option<Option<record::Override>>, RequestError> {
        if let Some(why) = self.store_refuses("nothing can be changed now") {
            return Err(RequestError::Unavailable(why));
        }
        let before = self.overrides.in_force.get(&request.target);
        let OverrideAction::Set(kind) = &request.action else {
            let why = match (&request.action, before.map(|before| &before.kind)) {
                (_, None) => return Ok(None),
                (OverrideAction::Uncordon, Some(OverrideKind::Drain { .. })) => {
                    "draining, not cordoned: undrain it"
                }
                (OverrideAction::Undrain, Some(OverrideKind::Cordon)) => {
                    "cordoned, not draining: uncordon it"
                }
                _ => return Ok(Some(None)),
            };
            return Err(RequestError::Refused(format!(
                "{} is {why}",
                request.target
            )));
        };
        self.check_target(&request.target, kind)?;
        if let (Target::Node(id), OverrideKind::Drain { .. }) = (&request.target, kind)
            && let Some(edge) = self.nodes.get(id).filter(|node| !node.is_relay())
            && !request.force
            && !self.overrides.is_draining(id)
        {
            self.check_edge_drain(edge).map_err(RequestError::Refused)?;
        }
        let limit = self.limits.overrides;
        if before.is_none() && self.overrides.in_force.len() >= limit {
            return Err(RequestError::Refused(format!(
                "overrides: the limit of {limit} is reached"
            )));
        }
        Ok(Some(Some(record::Override {
            kind: kind.clone(),
            reason: request.reason.clone(),
            owner: request.owner.clone(),
            since_ms: now.unix_ms,
            until_ms: request.ttl.map(|ttl| now.unix_ms + ttl.as_millis() as u64),
        })))
    }

    /// Whether the target exists and allows this kind of override.
    fn check_target(&self, target: &Target, kind: &OverrideKind) -> Result<(), RequestError> {
        let node = |id: &NodeId| self.nodes.get(id).ok_or_else(|| self.no_node(id));
        match target {
            Target::Node(id) => node(id).map(|_| ()),
            Target::Cordon(link) | Target::Cost(link) | Target::Price(link) => {
                node(&link.from)?;
                node(&link.to)?;
                let exists = self.router.links().iter().any(|known| {
                    known.from == link.from
                        && known.to == link.to
                        && link.net.as_ref().is_none_or(|net| *net == known.net)
                });
                match exists {
                    true => Ok(()),
                    false => Err(RequestError::NotFound {
                        what: format!("link {link} not found"),
                        near: None,
                    }),
                }
            }
            Target::Pin(from, to) => {
                node(from)?;
                if !node(to)?.is_relay() {
                    return Err(RequestError::Refused(format!(
                        "{to} is an edge, and paths end at relays; pin the path to a relay that it is attached \
                         to"
                    )));
                }
                let OverrideKind::Pin { nodes } = kind else {
                    return Ok(());
                };
                for id in nodes {
                    node(id)?;
                }
                let possible = self.router.check_pin(from, nodes);
                possible.map_err(|why| RequestError::Refused(why.to_string()))
            }
        }
    }

    /// The error for an unknown node, with the most similar known name.
    pub fn no_node(&self, id: &str) -> RequestError {
        RequestError::NotFound {
            what: format!("node {id} not found"),
            near: super::nearest(id, self.nodes.keys().map(|known| known.as_str())),
        }
    }

    /// The error for an unknown room, with the most similar name among its tenant's rooms.
    pub fn no_room(&self, name: &longspan_proto::ids::RoomName) -> RequestError {
        let rooms = self.rooms.keys().filter(|room| room.tenant == name.tenant);
        RequestError::NotFound {
            what: format!("room {name} not found"),
            near: super::nearest(&name.room, rooms.map(|room| room.room.as_str())),
        }
    }

    /// Without a request id: an override that has expired is deleted.
    fn commit_override(
        &mut self,
        id: Option<RequestId>,
        target: Target,
        new: Option<record::Override>,
        reason: String,
        owner: String,
    ) {
        let key = Key::Override(target.clone());
        let actor = match id {
            Some(_) => format!("operator {owner}"),
            None => "the clock".to_owned(),
        };
        let value = new.as_ref().map(record::write);
        let stored = self.mirror.get(&key);
        let before = stored.and_then(|stored| record::read::<record::Override>(&stored.value));
        let event = match new {
            Some(new) => Event::OverrideSet {
                target: target.to_string(),
                kind: new.kind.into(),
                reason,
                owner,
                until_ms: new.until_ms,
            },
            None => Event::OverrideEnded {
                target: target.to_string(),
                kind: before.map(|before| before.kind.into()),
                reason,
                owner,
            },
        };
        self.commit(Change {
            initiator: Initiator::Override(target, id),
            records: vec![(key, value)],
            condition: None,
            event: Some(event),
            audit_actor: Some(actor),
        });
    }

    pub(super) fn override_committed(
        &mut self,
        now: Now,
        target: Target,
        id: Option<RequestId>,
        result: Result<(), Error>,
    ) {
        match (id, result) {
            (Some(id), result) => {
                let answer = result.map(|()| true);
                let answer = answer.map_err(|why| refusal(why, target, "was changed"));
                self.outputs.push_back(Output::AnswerOverride(id, answer));
            }
            // After a conflict somebody else has changed the record.
            (None, Ok(()) | Err(Error::Conflict)) => {}
            (None, Err(why)) => {
                tracing::debug!(%why, "cannot delete an expired override yet");
                self.overrides.expired.insert(target);
                self.overrides.due = Some(now.time + RETRY);
            }
        }
    }

    /// Passes the overrides in force to the router and, in the directory, to all nodes.
    fn overrides_changed(&mut self, now: Now) {
        let overrides = &mut self.overrides;
        let expired = overrides
            .in_force
            .extract_if(.., |_, set| has_expired(set, now));
        overrides.expired.extend(expired.map(|(target, _)| target));
        overrides.due = match overrides.expired.is_empty() {
            true => overrides.next_expiry(now),
            false => Some(now.time),
        };
        let in_force = overrides.for_router();
        self.router.set_overrides(now.time, in_force);
        self.membership_changed(now);
    }

    /// Ends expired overrides and deletes their records.
    pub(super) fn expire_overrides(&mut self, now: Now) {
        if self.overrides.due.is_none_or(|due| due > now.time) {
            return;
        }
        let mut in_force = self.overrides.in_force.values();
        if in_force.any(|set| has_expired(set, now)) {
            self.overrides_changed(now);
        }
        let expired = std::mem::take(&mut self.overrides.expired);
        self.overrides.due = self.overrides.next_expiry(now);
        for target in expired {
            if !self.mirror.contains_key(&Key::Override(target.clone())) {
                continue;
            }
            if !self.store_up {
                // All overrides are read again when the store is back.
                self.overrides.expired.insert(target);
                continue;
            }
            let reason = "its time is over".to_owned();
            self.commit_override(None, target, None, reason, String::new());
        }
    }
}
