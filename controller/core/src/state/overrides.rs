//! Operators' overrides: cordons, drains, costs, prices, pins (`overrides/…` in the store).
//!
//! No lease holds their resources, so they outlive the controller that wrote them. An expired override
//! loses its effect at once, even while the store is lost; its resource is deleted when the store is back.

mod regions;
pub mod tariffs;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use longspan_proto::{
    ids::{Net, NodeId, Region},
    time::Time,
};
use longspan_routing::{
    CostOverride, LinkOverride, NodeOverride, Overrides as RouterOverrides, PinRefused,
};

use super::{
    Event, Now, Output, OverrideAction, OverrideRequest, RequestError, RequestId, State,
    calls::Initiator,
    commit::{Change, refusal},
    key::{Key, Link, Scope, Target},
    mirror::set_entry,
    resource::{self, OverrideKind},
};
use longspan_store::Error;

/// The pause before the resource of an expired override is deleted again after a failure.
const RETRY: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Overrides {
    in_force: BTreeMap<Target, resource::Override>,
    /// Expired overrides whose resources are still in the store.
    expired: BTreeSet<Target>,
    due: Option<Time>,
    /// The region of each node. Only kept up to date while an override names a region, or there are tariffs.
    regions: BTreeMap<NodeId, Region>,
    tariffs: BTreeMap<Net, tariffs::Tariff>,
}

impl Overrides {
    /// When the next override expires, or an expired resource is to be deleted.
    pub fn due(&self) -> Option<Time> {
        self.due
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Target, &resource::Override)> {
        self.in_force.iter()
    }

    /// All nodes that are cordoned or draining; some of them twice.
    pub fn of_nodes(&self) -> impl Iterator<Item = (&NodeId, &resource::Override)> {
        let named = self.in_force.keys().filter_map(|target| match target {
            Target::Node(id) => Some(id),
            _ => None,
        });
        let nodes = named.chain(self.regions.keys());
        nodes.filter_map(|id| Some((id, self.node(id)?)))
    }

    /// A node's own override or its region's. A drain takes precedence over a cordon.
    pub fn node(&self, node: &NodeId) -> Option<&resource::Override> {
        let own = self.in_force.get(&Target::Node(node.clone()));
        let both = own
            .into_iter()
            .chain(self.of_region(node).map(|(_, set)| set));
        both.min_by_key(|set| set.kind == OverrideKind::Cordon)
    }

    /// Whether the overrides of regions were last extended to this node in this region.
    pub fn has_region(&self, node: &NodeId, region: &Region) -> bool {
        self.regions.get(node) == Some(region)
    }

    fn of_region(&self, node: &NodeId) -> Option<(&Target, &resource::Override)> {
        let region = self.regions.get(node)?.clone();
        self.in_force.get_key_value(&Target::Region(region))
    }

    /// The regions that overrides name.
    fn named_regions(&self) -> impl Iterator<Item = &Region> {
        let named = self
            .in_force
            .keys()
            .flat_map(|target| match (target, target.link()) {
                (Target::Region(region), _) => [Some(region), None],
                (_, Some(link)) => [&link.from, &link.to].map(|end| match end {
                    Scope::Region(region) => Some(region),
                    Scope::Node(_) => None,
                }),
                _ => [None, None],
            });
        named.flatten()
    }

    fn members<'a>(&'a self, scope: &'a Scope) -> Vec<&'a NodeId> {
        match scope {
            Scope::Node(id) => vec![id],
            Scope::Region(region) => {
                let members = self.regions.iter().filter(|(_, of)| *of == region);
                members.map(|(id, _)| id).collect()
            }
        }
    }

    pub fn is_draining(&self, node: &NodeId) -> bool {
        let kind = self.node(node).map(|set| &set.kind);
        matches!(kind, Some(OverrideKind::Drain { .. }))
    }

    /// What the router would take if these were set, or ended.
    pub fn with(
        &self,
        targets: BTreeSet<Target>,
        set: Option<resource::Override>,
        regions: BTreeMap<NodeId, Region>,
    ) -> RouterOverrides {
        let mut in_force = self.in_force.clone();
        for target in targets {
            set_entry(&mut in_force, target, set.clone());
        }
        let then = Overrides {
            in_force,
            regions,
            tariffs: self.tariffs.clone(),
            ..Overrides::default()
        };
        then.for_router()
    }

    /// The overrides as the router takes them. Combinations of target and kind that make no sense (only
    /// somebody else can have written them) are ignored.
    fn for_router(&self) -> RouterOverrides {
        let mut all = RouterOverrides::default();
        if !self.tariffs.is_empty() {
            all.tariffs = self
                .tariffs
                .iter()
                .map(|(net, it)| (net.clone(), it.for_router()))
                .collect();
            all.regions.clone_from(&self.regions);
        }
        for (id, set) in self.of_nodes() {
            let state = match set.kind {
                OverrideKind::Cordon => NodeOverride::Cordoned,
                OverrideKind::Drain { .. } => NodeOverride::Draining,
                _ => continue,
            };
            all.nodes.insert(id.clone(), state);
        }
        let mut edit = |link: &Link, change: &dyn Fn(&mut LinkOverride)| {
            let receivers = self.members(&link.to);
            for from in self.members(&link.from) {
                for &to in &receivers {
                    let key = (from.clone(), to.clone(), link.net.clone());
                    change(all.links.entry(key).or_default());
                }
            }
        };
        for (target, set) in &self.in_force {
            match (target, &set.kind) {
                (Target::Cordon(link), OverrideKind::Cordon) => {
                    edit(link, &|it| it.cordoned = true)
                }
                (Target::Cost(link), OverrideKind::CostAdded { added_us }) => {
                    let cost = CostOverride::Added(*added_us as i64);
                    edit(link, &|it| it.cost = Some(cost));
                }
                (Target::Cost(link), OverrideKind::CostFactor { factor }) => {
                    let cost = CostOverride::Factor(*factor);
                    edit(link, &|it| it.cost = Some(cost));
                }
                (Target::Price(link), OverrideKind::Price { price }) => {
                    // In millionths; the cast saturates.
                    let price = (price * 1e6).round() as u32;
                    edit(link, &|it| it.price = Some(price));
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

fn has_expired(set: &resource::Override, now: Now) -> bool {
    set.until_ms.is_some_and(|until| until <= now.unix_ms)
}

impl State {
    /// All overrides in force.
    pub fn overrides(&self) -> impl Iterator<Item = (&Target, &resource::Override)> {
        self.overrides.iter()
    }

    /// The same for single nodes and links.
    pub fn router_overrides(&self) -> RouterOverrides {
        self.overrides.for_router()
    }

    /// Takes all overrides from the store's snapshot.
    pub(super) fn read_overrides(&mut self, now: Now) {
        let stored = self.mirror.iter().filter_map(|(key, stored)| match key {
            Key::Override(target) => Some((target.clone(), longspan_store::decode(&stored.value)?)),
            _ => None,
        });
        self.overrides.in_force = stored.collect();
        self.overrides.expired.clear();
        self.overrides_changed(now);
    }

    /// An override's resource was written or deleted, by this controller or anybody else.
    pub(super) fn override_stored(
        &mut self,
        now: Now,
        target: Target,
        stored: Option<resource::Override>,
    ) {
        self.overrides.expired.remove(&target);
        if set_entry(&mut self.overrides.in_force, target, stored) {
            self.overrides_changed(now);
        }
    }

    /// Carries out an operator's request.
    pub(super) fn request_override(&mut self, now: Now, id: RequestId, request: OverrideRequest) {
        let answer = match self.check_override(now, &request) {
            Err(why) => Err(why),
            Ok(None) => Ok(false),
            Ok(Some(new)) => return self.commit_override(Some(id), request, new),
        };
        self.outputs.push_back(Output::AnswerOverride(id, answer));
    }

    /// The resource to write, or `Some(None)` to delete it. `None`: there is nothing to end.
    pub(super) fn check_override(
        &self,
        now: Now,
        request: &OverrideRequest,
    ) -> Result<Option<Option<resource::Override>>, RequestError> {
        self.check_store()?;
        let (targets, in_force) = (request.targets(), &self.overrides.in_force);
        let before = targets.iter().find_map(|target| in_force.get(target));
        let OverrideAction::Set(kind) = &request.action else {
            let why = match (&request.action, before.map(|before| &before.kind)) {
                (_, None) => return self.check_not_inherited(&request.target).map(|()| None),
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
        for target in &targets {
            self.check_target(target, kind)?;
        }
        if let (Target::Region(region), OverrideKind::Drain { .. }) = (&request.target, kind)
            && !request.force
        {
            self.check_region_drain(region)
                .map_err(RequestError::Refused)?;
        }
        if let (Target::Node(id), OverrideKind::Drain { .. }) = (&request.target, kind)
            && let Some(edge) = self.nodes.get(id).filter(|node| !node.is_relay())
            && !request.force
            && !self.overrides.is_draining(id)
        {
            self.check_edge_drain(edge).map_err(RequestError::Refused)?;
        }
        let limit = self.limits.overrides;
        let added = targets
            .iter()
            .filter(|it| !in_force.contains_key(it))
            .count();
        if added > 0 && in_force.len() + added > limit {
            return Err(RequestError::Refused(format!(
                "overrides: the limit of {limit} is reached"
            )));
        }
        Ok(Some(Some(resource::Override {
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
            Target::Region(region) => self.check_region(region),
            Target::Cordon(link) | Target::Cost(link) | Target::Price(link) => {
                self.check_scope(&link.from)?;
                self.check_scope(&link.to)?;
                match self.is_reported(link) {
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

    /// Whether the request names known nodes, but would fail for a link that their next reports may contain.
    pub fn lacks_link(&self, request: &OverrideRequest) -> bool {
        match (&request.target, &request.action) {
            (Target::Pin(from, _), OverrideAction::Set(OverrideKind::Pin { nodes })) => {
                nodes.iter().chain([from]).all(|id| self.knows(id))
                    && matches!(
                        self.router.check_pin(from, nodes),
                        Err(PinRefused::NoLink { .. })
                    )
            }
            (_, OverrideAction::Set(_)) => {
                let is_known = |end: &Scope| self.check_scope(end).is_ok();
                (request.targets().iter().filter_map(Target::link)).any(|link| {
                    is_known(&link.from) && is_known(&link.to) && !self.is_reported(link)
                })
            }
            _ => false,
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
        request: OverrideRequest,
        new: Option<resource::Override>,
    ) {
        let subject = request.subject();
        let keys: Vec<Key> = request.targets().into_iter().map(Key::Override).collect();
        let OverrideRequest {
            target,
            reason,
            owner,
            ..
        } = request;
        let actor = match id {
            Some(_) => format!("operator {owner}"),
            None => "the clock".to_owned(),
        };
        let value = new.as_ref().map(longspan_store::encode);
        let stored = keys.iter().find_map(|key| self.mirror.get(key));
        let before =
            stored.and_then(|stored| longspan_store::decode::<resource::Override>(&stored.value));
        let event = match new {
            Some(new) => Event::OverrideSet {
                target: subject,
                kind: new.kind.into(),
                reason,
                owner,
                until_ms: new.until_ms,
            },
            None => Event::OverrideEnded {
                target: subject,
                kind: before.map(|before| before.kind.into()),
                reason,
                owner,
            },
        };
        self.commit(Change {
            initiator: Initiator::Override(target, id),
            resources: keys.into_iter().map(|key| (key, value.clone())).collect(),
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
            // After a conflict somebody else has changed the resource.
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

    /// Ends expired overrides and deletes their resources.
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
            let request = OverrideRequest {
                target,
                action: OverrideAction::Clear,
                reason: "its time is over".to_owned(),
                owner: String::new(),
                ttl: None,
                force: false,
                both: false,
            };
            self.commit_override(None, request, None);
        }
    }
}
