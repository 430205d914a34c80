//! Who belongs to the backbone, beside the nodes that are here now: nodes that were here once (`known/…` in the store)
//! stay on the list until an operator removes them; names whose certificates are revoked (`revoked/…`).
//!
//! None of this reaches routing or placement, which see nodes with a session or a lease only.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use longspan_proto::{control, ids::NodeId};

use super::{
    CloseReason, Event, Join, MembershipAction, MembershipRequest, Now, Output, RequestError,
    RequestId, State, StoreCall,
    calls::{Initiator, Purpose},
    commit::{Change, refusal},
    key::{Key, Target},
    mirror::set_entry,
    resource,
};
use longspan_store::Error;

/// Nodes that are recorded as down in one commit.
const AT_ONCE: usize = 50;
/// Nodes are told of a controller for so long after it ran last.
pub const CONTROLLER_KEPT: Duration = Duration::from_secs(30 * 24 * 3_600);

#[derive(Debug, Default)]
pub(super) struct Membership {
    /// All nodes that were here once.
    known: BTreeMap<NodeId, resource::KnownNode>,
    revoked: BTreeMap<NodeId, resource::Revocation>,
    controllers: BTreeMap<NodeId, resource::Controller>,
    /// When nodes were seen last that have gone, Unix ms, until that is recorded.
    gone: BTreeMap<NodeId, u64>,
    /// Revoked nodes whose attempts to come back were reported.
    reported: BTreeSet<NodeId>,
}

impl Membership {
    pub fn known(&self) -> impl Iterator<Item = (&NodeId, &resource::KnownNode)> {
        self.known.iter()
    }

    pub fn revocation(&self, node: &NodeId) -> Option<&resource::Revocation> {
        self.revoked.get(node)
    }

    /// As nodes are sent them.
    pub fn to_control(&self) -> Vec<control::Revoked> {
        let revoked = self.revoked.iter();
        revoked
            .map(|(node, revocation)| control::Revoked {
                node: node.to_string(),
                accepted_key: revocation.accepted_key.clone().unwrap_or_default(),
                reason: revocation.reason.clone(),
            })
            .collect()
    }

    /// The store's resources are read again.
    pub fn clear(&mut self) {
        self.known.clear();
        self.revoked.clear();
        self.controllers.clear();
    }

    /// The controllers, without those that were not seen for long.
    pub fn recent_controllers(
        &self,
        unix_ms: u64,
    ) -> impl Iterator<Item = (&NodeId, &resource::Controller)> {
        let since_ms = unix_ms.saturating_sub(CONTROLLER_KEPT.as_millis() as u64);
        let controllers = self.controllers.iter();
        controllers.filter(move |(_, controller)| controller.seen_ms >= since_ms)
    }

    /// Their URLs.
    pub fn controllers(&self, unix_ms: u64) -> Vec<String> {
        let controllers = self.recent_controllers(unix_ms);
        controllers.map(|(_, it)| it.url.clone()).collect()
    }

    pub fn controller_stored(&mut self, id: NodeId, resource: Option<resource::Controller>) {
        set_entry(&mut self.controllers, id, resource);
    }

    /// A node's resource was written; none: it was deleted.
    pub fn known_stored(&mut self, node: NodeId, resource: Option<resource::KnownNode>) {
        self.gone.remove(&node);
        set_entry(&mut self.known, node, resource);
    }
}

impl State {
    /// Why a node may not join, if so.
    pub(super) fn refuse_join(&mut self, join: &Join) -> Option<CloseReason> {
        let id = &join.node.id;
        let revocation = self.membership.revoked.get(id)?;
        if revocation.accepts(join.caller.key) {
            return None;
        }
        let reason = revocation.reason.clone();
        if self.membership.reported.insert(id.clone()) {
            self.event(Event::NodeRefused {
                node: id.to_string(),
                address: join.caller.address.clone(),
                reason: reason.clone(),
            });
        }
        let node = id.clone();
        Some(CloseReason::Revoked { node, reason })
    }

    /// A revocation was written or taken back.
    pub(super) fn revocation_stored(
        &mut self,
        now: Now,
        node: NodeId,
        revocation: Option<resource::Revocation>,
    ) {
        self.membership.reported.remove(&node);
        if revocation
            .as_ref()
            .is_some_and(|revocation| revocation.accepted_key.is_none())
        {
            self.unheard.forget(&node);
        }
        set_entry(&mut self.membership.revoked, node.clone(), revocation);
        self.expel_revoked(now, &node);
        self.directory_changed(now);
    }

    /// Ends the session and the lease of a node whose certificate is revoked.
    fn expel_revoked(&mut self, now: Now, id: &NodeId) {
        let revocation = self.membership.revoked.get(id);
        let Some((node, revocation)) = self.nodes.get(id).zip(revocation) else {
            return;
        };
        // Of a node that this controller has only read of, the key is not known: it is checked when it joins.
        let is_accepted = match node.caller.key {
            Some(key) => revocation.accepts(Some(key)),
            None => revocation.accepted_key.is_some() && node.conn.is_none(),
        };
        if is_accepted {
            return;
        }
        if let Some(conn) = node.conn {
            let why = CloseReason::Revoked {
                node: id.clone(),
                reason: revocation.reason.clone(),
            };
            self.outputs.push_back(Output::Close(conn, why));
        }
        self.end_run(now, id);
        self.place_waiting_rooms(now);
    }

    /// Forgets a node's present run, and ends its lease in the store.
    pub(super) fn end_run(&mut self, now: Now, id: &NodeId) {
        let Some(lease) = self.nodes.get(id).map(|node| node.lease) else {
            return;
        };
        self.remove_node(now, id);
        self.mirror.retain(|_, stored| stored.lease != Some(lease));
        if self.store_up {
            self.call(Purpose::RevokeStale, StoreCall::Revoke(lease));
        }
    }

    /// The lease of a node without a session has ended.
    pub(super) fn node_expired(&mut self, now: Now, id: &NodeId) {
        if let Some(node) = self.nodes.get(id) {
            let seen_ms = self.unix_ms_of(node.last_seen);
            self.membership.gone.insert(id.clone(), seen_ms);
            let rooms = self.rooms_cut_off_with(node);
            self.unheard.add(id, &rooms, seen_ms);
            if let Some(known) = self.membership.known.get_mut(id) {
                known.rooms = rooms;
            }
        }
        self.remove_node(now, id);
        self.place_waiting_rooms(now);
        self.record_down(now);
    }

    /// Records that nodes are down which have neither a session nor a lease any more.
    pub(super) fn record_down(&mut self, now: Now) {
        if !self.store_up {
            return;
        }
        let known = self.membership.known();
        let gone =
            known.filter(|(id, known)| known.down_ms.is_none() && !self.nodes.contains_key(*id));
        let resources: Vec<(Key, Option<String>)> = gone
            .take(AT_ONCE)
            .map(|(id, known)| {
                let down = resource::KnownNode {
                    down_ms: Some(*self.membership.gone.get(id).unwrap_or(&now.unix_ms)),
                    ..known.clone()
                };
                (Key::Known(id.clone()), Some(longspan_store::encode(&down)))
            })
            .collect();
        if !resources.is_empty() {
            self.commit_unaudited(Initiator::DownNodes, resources);
        }
    }

    /// Carries out an operator's request.
    pub(super) fn request_membership(&mut self, now: Now, id: RequestId, asked: MembershipRequest) {
        match self.membership_change(now, &asked) {
            Ok(Some((resources, event))) => self.commit(Change {
                initiator: Initiator::Membership(asked.node, id),
                resources,
                condition: None,
                event: Some(event),
                audit_actor: Some(format!("operator {}", asked.owner)),
            }),
            Ok(None) => self
                .outputs
                .push_back(Output::AnswerOverride(id, Ok(false))),
            Err(why) => self.outputs.push_back(Output::AnswerOverride(id, Err(why))),
        }
    }

    /// Fails if a request would be refused now.
    pub fn check_membership_request(&self, asked: &MembershipRequest) -> Result<(), RequestError> {
        self.membership_change(self.now, asked).map(drop)
    }

    /// The resources to write, and what is reported then. `None`: it is so already.
    #[allow(
        clippy::type_complexity,
        reason = "a change's two parts, named where they are used"
    )]
    fn membership_change(
        &self,
        now: Now,
        asked: &MembershipRequest,
    ) -> Result<Option<(Vec<(Key, Option<String>)>, Event)>, RequestError> {
        self.check_store()?;
        let MembershipRequest {
            node,
            action,
            reason,
            owner,
        } = asked;
        let revocation = self.membership.revoked.get(node);
        let key = Key::Revoked(node.clone());
        let (node, reason, owner) = (node.clone(), reason.clone(), owner.clone());
        Ok(match action {
            MembershipAction::Revoke => {
                let is_stored = !self.loss.kept.contains_key(&key);
                if is_stored
                    && revocation.is_some_and(|revocation| revocation.accepted_key.is_none())
                {
                    return Ok(None);
                }
                if !self.is_listed(&node) {
                    return Err(self.no_member(&node));
                }
                let revocation = resource::Revocation {
                    reason: reason.clone(),
                    owner: owner.clone(),
                    since_ms: now.unix_ms,
                    accepted_key: None,
                };
                let resources = vec![(key, Some(longspan_store::encode(&revocation)))];
                let event = Event::NodeRevoked {
                    node: node.to_string(),
                    reason,
                    owner,
                };
                Some((resources, event))
            }
            MembershipAction::Unrevoke => match revocation {
                None if !self.is_listed(&node) => return Err(self.no_member(&node)),
                None => None,
                Some(revocation) if revocation.accepted_key.is_some() => {
                    return Err(RequestError::Refused(format!(
                        "another machine has since joined as {node}; the old certificate stays revoked"
                    )));
                }
                Some(_) => {
                    let event = Event::NodeUnrevoked {
                        node: node.to_string(),
                        reason,
                        owner,
                    };
                    Some((vec![(key, None)], event))
                }
            },
            MembershipAction::Remove => {
                if self
                    .nodes
                    .get(&node)
                    .is_some_and(|node| node.conn.is_some())
                {
                    return Err(RequestError::Refused(format!(
                        "{node} is up: stop it first, or revoke it if you no longer control its machine"
                    )));
                }
                let resources = self.resources_of(&node);
                if resources.is_empty() {
                    return Err(self.no_member(&node));
                }
                let event = Event::NodeRemoved {
                    node: node.to_string(),
                    reason,
                    owner,
                };
                Some((resources, event))
            }
        })
    }

    /// The deletion of all that is stored of a node but its revocation: the name stays refused to the old machine.
    fn resources_of(&self, node: &NodeId) -> Vec<(Key, Option<String>)> {
        let keys = [
            Key::Known(node.clone()),
            Key::Member(node.clone()),
            Key::Controller(node.clone()),
            Key::Node(node.clone()),
            Key::Override(Target::Node(node.clone())),
        ];
        let stored = keys.into_iter();
        let stored = stored.filter(|key| self.mirror.contains_key(key));
        stored.map(|key| (key, None)).collect()
    }

    /// Whether operators see the node.
    fn is_listed(&self, node: &NodeId) -> bool {
        self.nodes.contains_key(node)
            || self.membership.known.contains_key(node)
            || self.membership.revoked.contains_key(node)
            || self.mirror.contains_key(&Key::Member(node.clone()))
    }

    fn no_member(&self, node: &NodeId) -> RequestError {
        let known = self.membership.known.keys().chain(self.nodes.keys());
        RequestError::NotFound {
            what: format!("node {node} not found"),
            near: super::nearest(node, known.map(|known| known.as_str())),
        }
    }

    pub(super) fn membership_committed(
        &mut self,
        now: Now,
        node: &NodeId,
        id: RequestId,
        result: Result<(), Error>,
    ) {
        // A node that was removed while its lease had not ended is gone at once.
        if result.is_ok() && !self.mirror.contains_key(&Key::Known(node.clone())) {
            let is_gone = self.nodes.get(node).is_some_and(|node| node.conn.is_none());
            if is_gone {
                self.end_run(now, node);
                self.place_waiting_rooms(now);
            }
        }
        let answer = result.map(|()| true);
        let answer = answer.map_err(|why| refusal(why, format!("node {node}"), "was changed"));
        self.outputs.push_back(Output::AnswerOverride(id, answer));
    }
}
