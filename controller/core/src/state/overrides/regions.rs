//! Which nodes and links the overrides of regions cover.

use std::{collections::BTreeMap, mem::discriminant};

use longspan_api::LinkMetrics;
use longspan_proto::ids::{NodeId, Region};

use crate::state::{
    Now, RequestError, State,
    key::{Link, Scope, Target},
    nearest,
};

impl State {
    /// Extends the overrides of regions to their present nodes.
    pub(in crate::state) fn apply_region_overrides(&mut self, now: Now) {
        if self.overrides.named_regions().next().is_some() || !self.overrides.tariffs.is_empty() {
            self.overrides.regions = self.node_regions();
            self.router
                .set_overrides(now.time, self.overrides.for_router());
        }
    }

    /// Refuses to end an override that the target does not have itself, but is under through a region.
    pub(super) fn check_not_inherited(&self, target: &Target) -> Result<(), RequestError> {
        let includes = |outer: &Scope, inner: &Scope| match inner {
            Scope::Node(id) => self.is_in(outer, id),
            Scope::Region(_) => outer == inner,
        };
        let wider = match target {
            Target::Node(id) => self.overrides.of_region(id).map(|(region, _)| region),
            _ => self.overrides.in_force.keys().find(|other| {
                discriminant(*other) == discriminant(target)
                    && other
                        .link()
                        .zip(target.link())
                        .is_some_and(|(outer, inner)| {
                            (&outer.from, &outer.to) != (&inner.from, &inner.to)
                                && includes(&outer.from, &inner.from)
                                && includes(&outer.to, &inner.to)
                                && (outer.net.is_none() || outer.net == inner.net)
                        })
            }),
        };
        wider.map_or(Ok(()), |wider| {
            Err(RequestError::Refused(format!(
                "{target} has no override of its own; remove that of {wider}"
            )))
        })
    }

    /// What an operator means by one end of a link: the node of that name, or else the region.
    pub fn resolve(&self, scope: Scope) -> Scope {
        let regions = self.node_regions();
        match &scope {
            Scope::Node(id) if !regions.contains_key(id) => {
                let mut known = regions.values().chain(self.overrides.named_regions());
                let region = known.find(|region| region.as_str() == id.as_str());
                region.cloned().map_or(scope, Scope::Region)
            }
            _ => scope,
        }
    }

    /// The regions of all nodes, also of those that are down.
    pub(in crate::state) fn node_regions(&self) -> BTreeMap<NodeId, Region> {
        let known = self.membership.known().map(|(_, known)| &known.info);
        let nodes = known.chain(self.nodes.values().map(|node| &node.info));
        nodes.map(|it| (it.id.clone(), it.region.clone())).collect()
    }

    fn is_in(&self, scope: &Scope, id: &NodeId) -> bool {
        match scope {
            Scope::Node(node) => node == id,
            Scope::Region(region) => self
                .nodes
                .get(id)
                .is_some_and(|it| it.info.region == *region),
        }
    }

    /// Whether an override of `target` applies to a link.
    pub(in crate::state) fn covers(&self, target: &Link, link: &LinkMetrics) -> bool {
        self.is_in(&target.from, &link.from)
            && self.is_in(&target.to, &link.to)
            && target.net.as_ref().is_none_or(|net| *net == link.net)
    }

    /// Whether a node has reported a link to which an override of `target` applies.
    pub(super) fn is_reported(&self, target: &Link) -> bool {
        let links = self.router.links();
        links.iter().any(|link| self.covers(target, link))
    }

    pub(super) fn check_scope(&self, scope: &Scope) -> Result<(), RequestError> {
        match scope {
            Scope::Node(id) if self.knows(id) => Ok(()),
            Scope::Node(id) => {
                let nodes = self.nodes.values().map(|node| &node.info);
                let names = nodes.flat_map(|node| [node.id.as_str(), node.region.as_str()]);
                Err(RequestError::NotFound {
                    what: format!("node or region {id} not found"),
                    near: nearest(id, names),
                })
            }
            Scope::Region(region) => self.check_region(region),
        }
    }

    pub(super) fn check_region(&self, region: &Region) -> Result<(), RequestError> {
        let known = self.nodes.values().map(|node| node.info.region.as_str());
        match self.nodes_in(region).next() {
            Some(_) => Ok(()),
            None => Err(RequestError::NotFound {
                what: format!("region {region} not found"),
                near: nearest(region, known),
            }),
        }
    }
}
