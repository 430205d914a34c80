//! Which nodes and links the overrides of regions cover.

use std::mem::discriminant;

use super::Overrides;
use crate::state::{
    OverridesMut, RequestError,
    key::{Scope, Target},
    nodes::Nodes,
};

impl Overrides {
    /// Refuses to end an override that the target does not have itself, but is under through a region.
    pub(super) fn check_not_inherited(
        &self,
        nodes: &Nodes,
        target: &Target,
    ) -> Result<(), RequestError> {
        let includes = |outer: &Scope, inner: &Scope| match inner {
            Scope::Node(id) => nodes.is_in(outer, id),
            Scope::Region(_) => outer == inner,
        };
        let wider = match target {
            Target::Node(id) => self.of_region(id).map(|(region, _)| region),
            _ => self.in_force.keys().find(|other| {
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
}

impl OverridesMut<'_> {
    /// Notes the region of each node, if an override or a tariff depends on it. Returns whether one does.
    pub fn update_regions(&mut self) -> bool {
        let are_needed =
            self.overrides.named_regions().next().is_some() || !self.overrides.tariffs.is_empty();
        if are_needed {
            self.overrides.regions = self.nodes.node_regions();
        }
        are_needed
    }
}
