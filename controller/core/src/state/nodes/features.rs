//! Which node or controller lacks a feature.

use longspan_proto::{
    features::{AUTONOMY, Feature, RESIDENCY, SCHEDULING},
    ids::NodeId,
};

use super::Nodes;
use crate::state::{RequestError, context::Context};

/// An older node that is down or cut off keeps autonomy off for this long, in ms.
const AWAITED_MS: u64 = 24 * 3_600_000;

impl Nodes {
    /// A controller that would ignore this feature if it became the leader.
    pub fn controller_without(&self, cx: &Context, feature: Feature) -> Option<NodeId> {
        let mut controllers = self.membership.recent_controllers(cx.now.unix_ms);
        let old = controllers.find(|(_, controller)| !feature.is_in(controller.features));
        old.map(|(id, _)| id.clone())
    }

    /// A relay or edge of an older release.
    pub fn node_without_residency(&self) -> Option<&NodeId> {
        let mut nodes = self.by_id.values().map(|node| &node.info);
        nodes
            .find(|it| !RESIDENCY.is_in(it.features))
            .map(|it| &it.id)
    }

    /// Names a node or controller that would ignore the scope.
    pub fn lacks_residency(&self, cx: &Context) -> Option<String> {
        let node = self.node_without_residency().cloned();
        let old = node.or_else(|| self.controller_without(cx, RESIDENCY))?;
        Some(format!(
            "{old} does not support the residency scope all; upgrade or remove it"
        ))
    }

    /// Names a node or controller that lacks start times, prepared rooms and locked or expiring policies.
    pub fn lacks_scheduling(&self, cx: &Context) -> Option<&NodeId> {
        let controllers = self.membership.recent_controllers(cx.now.unix_ms);
        let controllers = controllers.map(|(id, controller)| (id, controller.features));
        let nodes = self.by_id.iter().map(|(id, node)| (id, node.info.features));
        let mut all = controllers.chain(nodes);
        all.find_map(|(id, features)| (!SCHEDULING.is_in(features)).then_some(id))
    }

    /// Names a node or controller that cannot start classes without a controller.
    pub fn lacks_autonomy(&self, cx: &Context) -> Option<NodeId> {
        self.lacks(cx, AUTONOMY)
    }

    /// Names a node or controller without this feature. Nodes without a lease count too, because a new leader may not have
    /// seen them yet.
    pub fn lacks(&self, cx: &Context, feature: Feature) -> Option<NodeId> {
        let absent = self.membership.known().filter(|(id, known)| {
            !feature.is_in(known.info.features)
                && known
                    .down_ms
                    .is_none_or(|down_ms| cx.now.unix_ms < down_ms + AWAITED_MS)
                && !self.knows(id)
                && !self.membership.is_revoked(id)
        });
        let present = self.by_id.values().map(|node| &node.info);
        let mut nodes = present.chain(absent.map(|(_, known)| &known.info));
        let older = nodes.find(|node| !feature.is_in(node.features));
        older
            .map(|node| node.id.clone())
            .or_else(|| self.controller_without(cx, feature))
    }

    /// Whether a node can start classes without a controller.
    pub fn has_autonomy(&self, id: &NodeId) -> bool {
        self.get(id)
            .is_some_and(|node| AUTONOMY.is_in(node.info.features))
    }

    /// Refuses `what` while a node or controller would ignore it.
    pub fn check_scheduling(&self, cx: &Context, what: &str) -> Result<(), RequestError> {
        refuse_older(self.lacks_scheduling(cx), what)
    }
}

/// Refuses `what` if there is a node or controller that lacks it.
pub(crate) fn refuse_older(older: Option<&NodeId>, what: &str) -> Result<(), RequestError> {
    older.map_or(Ok(()), |older| {
        let why = format!("{older} does not support {what}; upgrade or remove it");
        Err(RequestError::Refused(why))
    })
}
