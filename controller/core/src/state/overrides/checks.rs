//! Whether an operator's override can be set or ended.

use longspan_proto::ids::{NodeId, Region};
use longspan_routing::Router;

use super::Overrides;
use crate::state::{
    OverrideAction, OverrideRequest, RequestError,
    context::Context,
    key::{Scope, Target},
    nodes::{Node, Nodes},
    resource::{self, OverrideKind},
    store::Store,
};

/// Other edges that a refusal names, each with the reason why it takes nobody.
const MAX_NAMED: usize = 4;

impl Overrides {
    /// The resource to write, or `Some(None)` to delete it. `None`: there is nothing to end.
    pub fn check(
        &self,
        cx: &Context,
        store: &Store,
        nodes: &Nodes,
        router: &Router,
        request: &OverrideRequest,
    ) -> Result<Option<Option<resource::Override>>, RequestError> {
        store.check_up()?;
        let (targets, in_force) = (request.targets(), &self.in_force);
        let before = targets.iter().find_map(|target| in_force.get(target));
        let OverrideAction::Set(kind) = &request.action else {
            let why = match (&request.action, before.map(|before| &before.kind)) {
                (_, None) => {
                    return self
                        .check_not_inherited(nodes, &request.target)
                        .map(|()| None);
                }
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
            check_target(nodes, router, target, kind)?;
        }
        if let (Target::Region(region), OverrideKind::Drain { .. }) = (&request.target, kind)
            && !request.force
        {
            self.check_region_drain(nodes, region)
                .map_err(RequestError::Refused)?;
        }
        if let (Target::Node(id), OverrideKind::Drain { .. }) = (&request.target, kind)
            && let Some(edge) = nodes.get(id).filter(|node| !node.is_relay())
            && !request.force
            && !self.is_draining(id)
        {
            self.check_edge_drain(nodes, edge)
                .map_err(RequestError::Refused)?;
        }
        let limit = cx.limits.overrides;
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
            since_ms: cx.now.unix_ms,
            until_ms: request
                .ttl
                .map(|ttl| cx.now.unix_ms + ttl.as_millis() as u64),
        })))
    }

    /// Whether another edge can take an edge's members.
    pub fn check_edge_drain(&self, nodes: &Nodes, edge: &Node) -> Result<(), String> {
        if self.takers(nodes, edge).next().is_some() {
            return Ok(());
        }
        let others: Vec<&Node> = nodes.other_edges(edge).collect();
        let reasons = others.iter().take(MAX_NAMED).map(|other| {
            let id = &other.info.id;
            match self.node(id).map(|set| &set.kind) {
                _ if other.conn.is_none() => format!("{id} is down"),
                Some(OverrideKind::Drain { .. }) => format!("{id} is also draining"),
                Some(_) => format!("{id} is cordoned"),
                None => format!("{id} advertises no URL"),
            }
        });
        let mut reasons: Vec<String> = reasons.collect();
        if others.len() > MAX_NAMED {
            reasons.push(format!("and {} more", others.len() - MAX_NAMED));
        }
        let why = match reasons.is_empty() {
            true => "it is the only edge".to_owned(),
            false => reasons.join(", "),
        };
        Err(format!(
            "no other edge can accept the clients of {}: {why}; use force to drain it anyway, which leaves them \
             without an edge",
            edge.info.id
        ))
    }

    /// Whether an edge elsewhere can take the members of a region's edges.
    fn check_region_drain(&self, nodes: &Nodes, region: &Region) -> Result<(), String> {
        match nodes.in_region(region).find(|node| !node.is_relay()) {
            Some(edge) if self.takers(nodes, edge).all(|it| it.info.region == *region) => {
                Err(format!(
                    "no edge outside region {region} can accept its clients; use force to drain it anyway, which \
                 leaves them without an edge"
                ))
            }
            _ => Ok(()),
        }
    }

    /// The other edges that accept new clients.
    pub fn takers<'a>(&'a self, nodes: &'a Nodes, edge: &Node) -> impl Iterator<Item = &'a Node> {
        nodes.other_edges(edge).filter(|other| {
            let is_free = self.node(&other.info.id).is_none();
            other.conn.is_some() && is_free && !other.info.http.is_empty()
        })
    }
}

/// Whether the target exists and allows this kind of override.
fn check_target(
    nodes: &Nodes,
    router: &Router,
    target: &Target,
    kind: &OverrideKind,
) -> Result<(), RequestError> {
    let node = |id: &NodeId| nodes.get(id).ok_or_else(|| nodes.no_node(id));
    match target {
        Target::Node(id) => node(id).map(|_| ()),
        Target::Region(region) => nodes.check_region(region),
        Target::Cordon(link) | Target::Cost(link) | Target::Price(link) => {
            nodes.check_scope(&link.from)?;
            nodes.check_scope(&link.to)?;
            match nodes.is_reported(router, link) {
                true => Ok(()),
                false => Err(RequestError::NotFound {
                    what: format!("link {link} not found"),
                    near: None,
                }),
            }
        }
        Target::Pin(from, to) => {
            let OverrideKind::Pin { nodes: path } = kind else {
                return Ok(());
            };
            for scope in [from].into_iter().chain(path) {
                nodes.check_scope(scope)?;
            }
            if let Scope::Node(to) = to
                && !node(to)?.is_relay()
            {
                return Err(RequestError::Refused(format!(
                    "{to} is an edge, and paths end at relays; pin the path to its region"
                )));
            }
            let possible = router.check_pin(from, path);
            possible.map_err(|why| RequestError::Refused(why.to_string()))
        }
    }
}
