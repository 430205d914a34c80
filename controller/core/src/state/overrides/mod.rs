//! Operators' overrides: cordons, drains, costs, prices, pins (`overrides/…` in the store).
//!
//! No lease holds their resources, so they outlive the controller that wrote them. An expired override
//! loses its effect at once, even while the store is lost; its resource is deleted when the store is back.

mod checks;
mod regions;
pub(super) mod tariffs;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use longspan_proto::{
    ids::{Net, NodeId, Region},
    time::Time,
};
use longspan_routing::{CostOverride, LinkOverride, NodeOverride, Overrides as RouterOverrides};
use longspan_store::Error;

use super::{
    Event, Now, OverridesMut,
    calls::Initiator,
    context::Context,
    key::{Key, Link, Scope, Target},
    nodes::Node,
    resource::{self, OverrideKind},
    store::{commit::Change, set_entry},
};

/// The pause before the resource of an expired override is deleted again after a failure.
const RETRY: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct Overrides {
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

    /// Each override with each node and region that it names.
    pub fn named(&self) -> impl Iterator<Item = (&Target, Scope)> {
        self.in_force.iter().flat_map(|(target, set)| {
            let mut scopes = target.scopes();
            if let OverrideKind::Pin { nodes } = &set.kind {
                scopes.extend_from_slice(nodes);
            }
            scopes.into_iter().map(move |scope| (target, scope))
        })
    }

    /// The regions that overrides name.
    pub fn named_regions(&self) -> impl Iterator<Item = Region> {
        self.named().filter_map(|(_, scope)| match scope {
            Scope::Region(region) => Some(region),
            Scope::Node(_) => None,
        })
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
    pub fn for_router(&self) -> RouterOverrides {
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

    pub fn tariffs(&self) -> &BTreeMap<Net, tariffs::Tariff> {
        &self.tariffs
    }

    /// The disk id of a relay that can become a group member.
    pub fn usable_disk(&self, node: &Node) -> Option<u64> {
        let is_usable =
            node.is_relay() && node.conn.is_some() && self.node(&node.info.id).is_none();
        node.disk.filter(|disk| *disk != 0 && is_usable)
    }

    /// Returns whether that changes the overrides in force.
    pub fn set(&mut self, target: Target, stored: Option<resource::Override>) -> bool {
        self.expired.remove(&target);
        set_entry(&mut self.in_force, target, stored)
    }

    pub fn has_expired(&self, cx: &Context) -> bool {
        let mut in_force = self.in_force.values();
        in_force.any(|set| has_expired(set, cx.now))
    }
}

impl OverridesMut<'_> {
    /// Takes all overrides from the store's snapshot.
    pub fn read_all(&mut self) {
        let stored = self
            .store
            .mirror()
            .iter()
            .filter_map(|(key, stored)| match key {
                Key::Override(target) => {
                    Some((target.clone(), longspan_store::decode(&stored.value)?))
                }
                _ => None,
            });
        self.overrides.in_force = stored.collect();
        self.overrides.expired.clear();
    }

    /// The store has answered the deletion of an expired override. After a conflict somebody else has changed it.
    pub fn deleted(&mut self, target: Target, result: Result<(), Error>) {
        if let Some(why) = result.err().filter(|why| *why != Error::Conflict) {
            tracing::debug!(%why, "cannot delete an expired override yet");
            self.overrides.expired.insert(target);
            self.overrides.due = Some(self.cx.now.time + RETRY);
        }
    }

    /// Takes expired overrides out of force.
    pub fn end_expired(&mut self) {
        let (overrides, now) = (&mut *self.overrides, self.cx.now);
        let expired = overrides
            .in_force
            .extract_if(.., |_, set| has_expired(set, now));
        overrides.expired.extend(expired.map(|(target, _)| target));
        overrides.due = match overrides.expired.is_empty() {
            true => overrides.next_expiry(now),
            false => Some(now.time),
        };
    }

    /// Deletes the resources of expired overrides.
    pub fn delete_expired(&mut self) {
        let expired = std::mem::take(&mut self.overrides.expired);
        self.overrides.due = self.overrides.next_expiry(self.cx.now);
        for target in expired {
            let key = Key::Override(target.clone());
            if !self.store.mirror().contains_key(&key) {
                continue;
            }
            if !self.store.is_up() {
                // All overrides are read again when the store is back.
                self.overrides.expired.insert(target);
                continue;
            }
            let before: Option<resource::Override> = self.store.decoded(&key);
            let event = Event::OverrideEnded {
                target: target.to_string(),
                kind: before.map(|before| before.kind.into()),
                reason: "its time is over".to_owned(),
                owner: String::new(),
            };
            let change = Change {
                initiator: Initiator::Override(target),
                resources: vec![(key, None)],
                condition: None,
                event: Some(event),
                audit_actor: Some("the clock".to_owned()),
            };
            self.store.commit(self.cx, change);
        }
    }
}

fn has_expired(set: &resource::Override, now: Now) -> bool {
    set.until_ms.is_some_and(|until| until <= now.unix_ms)
}
