//! What operators request.

use std::{collections::BTreeSet, time::Duration};

use longspan_proto::ids::{NodeId, Region, RoomName, Tenant};
use longspan_topology::{graph::Country, policy::Mode};

use super::super::{
    key::{GroupId, Target},
    resource::{OverrideKind, Retention, Scope},
};

/// Why an operator's request was not carried out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestError {
    /// Something that the request names does not exist.
    NotFound {
        /// What does not exist.
        what: String,
        /// The most similar name that exists.
        near: Option<String>,
    },
    /// The request cannot be granted.
    Refused(String),
    /// Another change came first, so the request may succeed if it is repeated.
    Conflict(String),
    /// The store cannot be reached, or did not answer.
    Unavailable(String),
}

/// A request to set or end an override.
#[derive(Debug, Clone, PartialEq)]
pub struct OverrideRequest {
    /// The node, region, link or path.
    pub target: Target,
    /// What to do.
    pub action: OverrideAction,
    /// The operator's reason.
    pub reason: String,
    /// Who requests it.
    pub owner: String,
    /// How long it lasts; none: until it is ended.
    pub ttl: Option<Duration>,
    /// Also if it stops running classes, or drains an edge whose members no other edge can take.
    pub force: bool,
    /// For a link: the opposite direction too.
    pub both: bool,
}

impl OverrideRequest {
    /// All targets that it changes.
    pub fn targets(&self) -> BTreeSet<Target> {
        let opposite = self.both.then(|| self.target.reversed());
        [self.target.clone()].into_iter().chain(opposite).collect()
    }

    /// The targets as text.
    pub fn subject(&self) -> String {
        let directions = if self.both { " (both directions)" } else { "" };
        format!("{}{directions}", self.target)
    }
}

/// What to do with an override.
#[derive(Debug, Clone, PartialEq)]
pub enum OverrideAction {
    /// Set it, in place of the target's present one.
    Set(OverrideKind),
    /// End a cordon.
    Uncordon,
    /// End a drain.
    Undrain,
    /// End whatever is set.
    Clear,
}

/// A request about a node's membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembershipRequest {
    /// The node.
    pub node: NodeId,
    /// What to do.
    pub action: MembershipAction,
    /// The operator's reason.
    pub reason: String,
    /// Who requests it.
    pub owner: String,
}

/// What to do with a node's membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MembershipAction {
    /// Refuse its certificates.
    Revoke,
    /// Accept them again.
    Unrevoke,
    /// Take a node that is gone off the list.
    Remove,
}

/// A request to move a room's log to another placement group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveRequest {
    /// The room.
    pub room: RoomName,
    /// The target.
    pub to: MoveTarget,
    /// The operator's reason.
    pub reason: String,
    /// Who requests it.
    pub owner: String,
}

/// Which placement group a room is moved to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MoveTarget {
    /// The other group with the fewest rooms.
    Any,
    /// The same among the groups of a region.
    Region(Region),
    /// This one.
    Group(GroupId),
}

/// A request to change a room's policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolicyRequest {
    /// The room.
    pub room: RoomName,
    /// A limit that is not named stays as it was requested before. None: reset the whole policy.
    pub retention: Option<Retention>,
    /// Which paths its tracks may take.
    pub paths: PathPolicyChange,
    /// Also a residency that no relay satisfies now.
    pub force: bool,
    /// It is part of the room's creation.
    pub is_with_room: bool,
    /// It comes from an `app` token, which cannot widen a locked residency.
    pub is_from_app: bool,
    /// The operator's reason.
    pub reason: String,
    /// Who requests it.
    pub owner: String,
}

/// A request to change the default policy of a tenant's rooms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DefaultPolicyRequest {
    /// The tenant.
    pub tenant: Tenant,
    /// Start from an empty policy.
    pub reset: bool,
    /// A limit that is not named stays as it was.
    pub retention: Retention,
    /// Which paths tracks may take.
    pub paths: PathPolicyChange,
    /// Also a residency that no relay satisfies now.
    pub force: bool,
    /// The operator's reason.
    pub reason: String,
    /// Who requests it.
    pub owner: String,
}

/// A change of a path policy; what is none stays as it was.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PathPolicyChange {
    /// The latency budget.
    pub mode: Option<Mode>,
    /// The countries that tracks may cross; empty: all.
    pub residency: Option<BTreeSet<Country>>,
    /// What they apply to. None with new countries: [`Scope::All`].
    pub scope: Option<Scope>,
    /// Whether the residency is locked.
    pub lock: Option<bool>,
}

/// An operator's decision to continue without something that is lost.
#[derive(Debug, Clone)]
pub struct RecoveryRequest {
    /// What continues.
    pub subject: Recovered,
    /// For the audit log.
    pub reason: String,
    /// Who asks.
    pub owner: String,
}

/// See [`RecoveryRequest`].
#[derive(Debug, Clone, Copy)]
pub enum Recovered {
    /// The store, without its lost changes.
    Store,
    /// A placement group, without its lost members.
    Group(longspan_proto::ids::Generation),
}

impl RecoveryRequest {
    pub(in crate::state) fn event(
        &self,
        kind: &str,
        name: String,
        action: String,
    ) -> longspan_api::Event {
        let (reason, owner) = (self.reason.clone(), self.owner.clone());
        longspan_api::Event::Changed {
            kind: kind.into(),
            name,
            action,
            reason,
            owner,
        }
    }
}
