//! The nodes and links that a region or an override's scope includes.

use std::collections::BTreeMap;

use longspan_api::LinkMetrics;
use longspan_proto::ids::{NodeId, Region};
use longspan_routing::Router;

use super::Nodes;
use crate::state::{
    RequestError,
    key::{Link, Scope},
    nearest,
};

impl Nodes {
    /// The regions of all nodes, also of those that are down.
    pub fn node_regions(&self) -> BTreeMap<NodeId, Region> {
        let known = self.membership.known().map(|(_, known)| &known.info);
        let nodes = known.chain(self.by_id.values().map(|node| &node.info));
        nodes.map(|it| (it.id.clone(), it.region.clone())).collect()
    }

    pub fn is_in(&self, scope: &Scope, id: &NodeId) -> bool {
        match scope {
            Scope::Node(node) => node == id,
            Scope::Region(region) => self
                .by_id
                .get(id)
                .is_some_and(|it| it.info.region == *region),
        }
    }

    /// Whether an override of `target` applies to a link.
    pub fn covers(&self, target: &Link, link: &LinkMetrics) -> bool {
        self.is_in(&target.from, &link.from)
            && self.is_in(&target.to, &link.to)
            && target.net.as_ref().is_none_or(|net| *net == link.net)
    }

    /// Whether a node has reported a link to which an override of `target` applies.
    pub fn is_reported(&self, router: &Router, target: &Link) -> bool {
        let links = router.links();
        links.iter().any(|link| self.covers(target, link))
    }

    pub fn check_scope(&self, scope: &Scope) -> Result<(), RequestError> {
        match scope {
            Scope::Node(id) if self.knows(id) => Ok(()),
            Scope::Node(id) => {
                let nodes = self.by_id.values().map(|node| &node.info);
                let names = nodes.flat_map(|node| [node.id.as_str(), node.region.as_str()]);
                Err(RequestError::NotFound {
                    what: format!("node or region {id} not found"),
                    near: nearest(id, names),
                })
            }
            Scope::Region(region) => self.check_region(region),
        }
    }

    pub fn check_region(&self, region: &Region) -> Result<(), RequestError> {
        let known = self.by_id.values().map(|node| node.info.region.as_str());
        match self.in_region(region).next() {
            Some(_) => Ok(()),
            None => Err(RequestError::NotFound {
                what: format!("region {region} not found"),
                near: nearest(region, known),
            }),
        }
    }
}
