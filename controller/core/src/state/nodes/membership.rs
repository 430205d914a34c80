//! Who belongs to the backbone, beside the nodes that are here now: nodes that were here once (`known/…` in the store)
//! stay on the list until an operator removes them; names whose certificates are revoked (`revoked/…`).
//!
//! None of this reaches routing or placement, which see nodes with a session or a lease only.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use longspan_proto::{control, ids::NodeId, wire::Role};

use super::Nodes;
use crate::state::{
    CloseReason, Event, Join, MembershipAction, MembershipRequest, NodesMut, Output, RequestError,
    RequestId,
    calls::Initiator,
    context::Context,
    key::{Key, Target},
    nearest, resource,
    store::{Store, commit::Change, set_entry},
};

/// Nodes that are recorded as down in one commit.
const AT_ONCE: usize = 50;
/// Nodes are told of a controller for so long after it ran last.
pub const CONTROLLER_KEPT: Duration = Duration::from_secs(30 * 24 * 3_600);

/// What the state reads of a member, which `platform` writes.
#[derive(serde::Deserialize)]
pub(crate) struct Enrolled {
    ephemeral: Option<serde::de::IgnoredAny>,
}

#[derive(Debug, Default)]
pub(crate) struct Membership {
    /// All nodes that were here once.
    known: BTreeMap<NodeId, resource::KnownNode>,
    revoked: BTreeMap<NodeId, resource::Revocation>,
    controllers: BTreeMap<NodeId, resource::Controller>,
    /// When nodes were seen last that have gone, Unix ms, until that is recorded.
    gone: BTreeMap<NodeId, u64>,
    /// Revoked nodes whose attempts to come back were reported.
    reported: BTreeSet<NodeId>,
    ephemeral: BTreeSet<NodeId>,
}

impl Membership {
    pub fn known(&self) -> impl Iterator<Item = (&NodeId, &resource::KnownNode)> {
        self.known.iter()
    }

    /// Whether the store says that a node is down.
    pub fn is_down(&self, node: &NodeId) -> bool {
        self.known
            .get(node)
            .is_some_and(|known| known.down_ms.is_some())
    }

    pub(super) fn has(&self, node: &NodeId) -> bool {
        self.known.contains_key(node)
    }

    pub(super) fn has_handed_over(&self, node: &NodeId) -> bool {
        self.known
            .get(node)
            .is_some_and(|known| known.has_handed_over)
    }

    pub fn is_ephemeral(&self, node: &NodeId) -> bool {
        self.ephemeral.contains(node)
    }

    pub fn revocation(&self, node: &NodeId) -> Option<&resource::Revocation> {
        self.revoked.get(node)
    }

    /// Whether a name is revoked, and no other machine has joined under it since.
    pub fn is_revoked(&self, node: &NodeId) -> bool {
        let revocation = self.revoked.get(node);
        revocation.is_some_and(|revocation| revocation.accepted_key.is_none())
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

    /// A node's resource was written; none: it was deleted.
    pub fn known_stored(&mut self, node: NodeId, resource: Option<resource::KnownNode>) {
        self.gone.remove(&node);
        set_entry(&mut self.known, node, resource);
    }
}

impl Nodes {
    /// A member's resource was written; none: it was deleted.
    pub fn member_stored(&mut self, node: NodeId, member: Option<Enrolled>) {
        match member.is_some_and(|member| member.ephemeral.is_some()) {
            true => self.membership.ephemeral.insert(node),
            false => self.membership.ephemeral.remove(&node),
        };
    }

    /// The resources to write, and what is reported then. `None`: it is so already.
    #[allow(
        clippy::type_complexity,
        reason = "a change's two parts, named where they are used"
    )]
    pub fn membership_change(
        &self,
        cx: &Context,
        store: &Store,
        asked: &MembershipRequest,
    ) -> Result<Option<(Vec<(Key, Option<String>)>, Event)>, RequestError> {
        store.check_up()?;
        let MembershipRequest {
            node,
            action,
            reason,
            owner,
        } = asked;
        let revocation = self.membership.revoked.get(node);
        let key = Key::Revoked(node.clone());
        let (node, reason, owner) = (node.clone(), reason.clone(), owner.clone());
        let is_revoked = !store.is_kept(&key) && self.membership.is_revoked(&node);
        let revoke = || {
            let revocation = resource::Revocation {
                reason: asked.reason.clone(),
                owner: asked.owner.clone(),
                since_ms: cx.now.unix_ms,
                accepted_key: None,
            };
            (key.clone(), Some(longspan_store::encode(&revocation)))
        };
        Ok(match action {
            MembershipAction::Revoke => {
                if is_revoked {
                    return Ok(None);
                }
                if !self.is_listed(store, &node) {
                    return Err(self.no_member(&node));
                }
                let resources = vec![revoke()];
                let event = Event::NodeRevoked {
                    node: node.to_string(),
                    reason,
                    owner,
                };
                Some((resources, event))
            }
            MembershipAction::Unrevoke => match revocation {
                None if !self.is_listed(store, &node) => return Err(self.no_member(&node)),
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
                if self.is_connected(&node) {
                    return Err(RequestError::Refused(format!(
                        "{node} is up: stop it first, or revoke it if you no longer control its machine"
                    )));
                }
                let mut resources = resources_of(store, &node);
                if resources.is_empty() {
                    return Err(self.no_member(&node));
                }
                // A controller has the CA's key, so a revocation would not keep it out.
                if !is_revoked && !self.membership.controllers.contains_key(&node) {
                    resources.push(revoke());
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

    /// All relays, also those that are down or cut off. Most occur twice.
    pub fn listed_relays(&self) -> impl Iterator<Item = &resource::Node> {
        let known = self.membership.known.values().map(|known| &known.info);
        let known = known.filter(|node| node.role == Role::Relay);
        known.chain(self.relays().map(|relay| &relay.info))
    }

    /// The countries of a node and of the relays that it is attached to, even if their leases have ended.
    pub fn countries_of<'a>(&'a self, id: &NodeId) -> impl Iterator<Item = &'a String> + use<'a> {
        let info = move |id: &NodeId| {
            let present = self.by_id.get(id).map(|node| &node.info);
            present.or_else(|| Some(&self.membership.known.get(id)?.info))
        };
        let own = info(id);
        let relays = own
            .into_iter()
            .flat_map(|node| &node.attached)
            .filter_map(info);
        relays.chain(own).map(|node| &node.country)
    }

    /// Whether operators see the node.
    fn is_listed(&self, store: &Store, node: &NodeId) -> bool {
        self.by_id.contains_key(node)
            || self.membership.known.contains_key(node)
            || self.membership.revoked.contains_key(node)
            || store.mirror().contains_key(&Key::Member(node.clone()))
    }

    fn no_member(&self, node: &NodeId) -> RequestError {
        let known = self.membership.known.keys().chain(self.by_id.keys());
        RequestError::NotFound {
            what: format!("node {node} not found"),
            near: nearest(node, known.map(|known| known.as_str())),
        }
    }

    pub fn known_deleted(&mut self, id: NodeId) {
        self.unheard.forget(&id);
        self.membership.known_stored(id, None);
    }

    pub fn controller_stored(&mut self, id: NodeId, stored: Option<resource::Controller>) {
        set_entry(&mut self.membership.controllers, id, stored);
    }

    pub fn set_revocation(&mut self, node: &NodeId, revocation: Option<resource::Revocation>) {
        self.membership.reported.remove(node);
        set_entry(&mut self.membership.revoked, node.clone(), revocation);
        if self.membership.is_revoked(node) {
            self.unheard.forget(node);
        }
    }
}

impl NodesMut<'_> {
    /// Why a node may not join, if so.
    pub(super) fn refuse_join(&mut self, join: &Join) -> Option<CloseReason> {
        let id = &join.node.id;
        let revocation = self.nodes.membership.revoked.get(id)?;
        if revocation.accepts(join.caller.key) {
            return None;
        }
        let reason = revocation.reason.clone();
        if self.nodes.membership.reported.insert(id.clone()) {
            self.cx.event(Event::NodeRefused {
                node: id.to_string(),
                address: join.caller.address.clone(),
                reason: reason.clone(),
            });
        }
        let node = id.clone();
        Some(CloseReason::Revoked { node, reason })
    }

    /// Closes the connection of a node if its certificate is revoked. Returns whether it is.
    pub fn expel_revoked(&mut self, id: &NodeId) -> bool {
        let revocation = self.nodes.membership.revoked.get(id);
        let Some((node, revocation)) = self.nodes.by_id.get(id).zip(revocation) else {
            return false;
        };
        // Of a node that this controller has only read of, the key is not known: it is checked when it joins.
        let is_accepted = match node.caller.key {
            Some(key) => revocation.accepts(Some(key)),
            None => revocation.accepted_key.is_some() && node.conn.is_none(),
        };
        if is_accepted {
            return false;
        }
        if let Some(conn) = node.conn {
            let why = CloseReason::Revoked {
                node: id.clone(),
                reason: revocation.reason.clone(),
            };
            self.cx.output(Output::Close(conn, why));
        }
        true
    }

    /// Records that nodes are down which have neither a session nor a lease any more.
    pub fn record_down(&mut self) {
        if !self.store.is_up() {
            return;
        }
        let known = self.nodes.membership.known();
        let gone = known
            .filter(|(id, known)| known.down_ms.is_none() && !self.nodes.by_id.contains_key(*id));
        let resources: Vec<(Key, Option<String>)> = gone
            .take(AT_ONCE)
            .map(|(id, known)| {
                let down = resource::KnownNode {
                    down_ms: Some(
                        *self
                            .nodes
                            .membership
                            .gone
                            .get(id)
                            .unwrap_or(&self.cx.now.unix_ms),
                    ),
                    ..known.clone()
                };
                (Key::Known(id.clone()), Some(longspan_store::encode(&down)))
            })
            .collect();
        if !resources.is_empty() {
            self.store
                .commit_unaudited(self.cx, Initiator::DownNodes, resources);
        }
    }

    /// Carries out an operator's request.
    pub fn request_membership(&mut self, id: RequestId, asked: MembershipRequest) {
        match self.nodes.membership_change(self.cx, self.store, &asked) {
            Ok(Some((resources, event))) => self.store.commit(
                self.cx,
                Change {
                    initiator: Initiator::Membership(asked.node, id),
                    resources,
                    condition: None,
                    event: Some(event),
                    audit_actor: Some(format!("operator {}", asked.owner)),
                },
            ),
            Ok(None) => self.cx.output(Output::AnswerChange(id, Ok(false))),
            Err(why) => self.cx.output(Output::AnswerChange(id, Err(why))),
        }
    }

    /// The store's resources were read again. Revocations and controllers are applied afterwards, one by one.
    pub fn read_membership(&mut self) {
        self.nodes.membership.known.clear();
        self.nodes.membership.revoked.clear();
        self.nodes.membership.controllers.clear();
        for key in self.store.mirror().keys() {
            self.read_known(key);
        }
    }

    /// Applies a resource that was written, if it is that of a known node.
    pub fn read_known(&mut self, key: &Key) {
        if let Key::Known(id) = key {
            let known = self.store.decoded(key);
            if self.nodes.membership.is_down(id) {
                self.nodes.returned.insert(id.clone(), self.cx.now.unix_ms);
            }
            self.nodes
                .unheard
                .known_stored(id, known.as_ref(), self.cx.now.unix_ms);
            self.nodes.membership.known_stored(id.clone(), known);
        }
    }

    /// Remembers when a node whose lease has ended was seen last, and the classes that may continue there.
    pub fn note_gone(&mut self, id: &NodeId) {
        if let Some(node) = self.nodes.by_id.get(id) {
            let seen_ms = self.cx.unix_ms_of(node.last_seen);
            self.nodes.membership.gone.insert(id.clone(), seen_ms);
            let (rooms, occupied) = (self.rooms_cut_off_with(node), self.occupied_rooms_of(node));
            self.nodes.failed.add(id, &occupied, seen_ms);
            self.nodes.unheard.add(id, &rooms, seen_ms);
            if let Some(known) = self.nodes.membership.known.get_mut(id) {
                known.rooms = rooms;
            }
        }
    }
}

/// The deletion of all that is stored of a node but its revocation: the name stays refused to the old machine.
fn resources_of(store: &Store, node: &NodeId) -> Vec<(Key, Option<String>)> {
    let keys = [
        Key::Known(node.clone()),
        Key::Member(node.clone()),
        Key::Controller(node.clone()),
        Key::Node(node.clone()),
        Key::Override(Target::Node(node.clone())),
    ];
    let stored = keys.into_iter();
    let stored = stored.filter(|key| store.mirror().contains_key(key));
    stored.map(|key| (key, None)).collect()
}
