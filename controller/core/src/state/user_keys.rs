//! Which edge gets which of the keys that sign users' tokens.

use longspan_proto::{
    control::{Keyring, UserKey, UserKeys, to_node},
    features::ROOM_CONTROL,
    ids::NodeId,
    text::hex,
};
use serde::Deserialize;

use super::{State, key::Key, nodes::Node};
use longspan_store::LeaseId;

/// All keys in the store.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Keys {
    /// The tenants' keys, for all edges that enforce a binding.
    pub keyring: Keyring,
    /// The keys from controllers' files, which sign for any tenant. Only for edges that joined by a token: the others
    /// have files of their own.
    pub unbound: Vec<UserKey>,
    /// The same as a file, which older edges understand too. None if no controller has a file.
    pub file: Option<UserKeys>,
}

impl State {
    /// The keys of users' tokens may have changed.
    pub(super) fn set_user_keys(&mut self, keys: Keys) {
        // They may be those of a store that has lost some. After a new era they are read again.
        if self.wanted_era > self.era {
            return;
        } else if !self.store_up {
            self.loss.unchecked_keys = Some(keys);
            return;
        }
        if self.user_keys.as_ref() == Some(&keys) {
            return;
        }
        self.user_keys = Some(keys);
        for edge in self.edges() {
            self.push_user_keys_to(&edge);
        }
    }

    /// Sends the keys that were read before the rest of the store.
    pub(super) fn resume_user_keys(&mut self) {
        if let Some(keys) = self.loss.unchecked_keys.take() {
            self.set_user_keys(keys);
        }
    }

    pub(super) fn push_user_keys_to(&mut self, id: &NodeId) {
        let Some(node) = self.nodes.get(id).filter(|node| !node.is_relay()) else {
            return;
        };
        let file = self.user_keys.as_ref().and_then(|keys| keys.file.clone());
        let file = file.filter(|_| self.is_member(node));
        let keyring = self.keyring(node).map(to_node::Message::Keyring);
        if let Some(conn) = node.conn {
            for message in keyring
                .into_iter()
                .chain(file.map(to_node::Message::UserKeys))
            {
                self.push(conn, message);
            }
        }
    }

    /// The keyring of the edge that has this session.
    pub fn keyring_of(&self, edge: &NodeId, session: LeaseId) -> Option<Keyring> {
        self.keyring(self.edge_in_session(edge, session)?)
    }

    fn keyring(&self, node: &Node) -> Option<Keyring> {
        let keys = self.user_keys.as_ref();
        let keys = keys.filter(|_| ROOM_CONTROL.is_in(node.info.features))?;
        let mut keyring = keys.keyring.clone();
        if self.is_member(node) {
            keyring.keys.extend_from_slice(&keys.unbound);
        }
        Some(keyring)
    }

    /// Whether it is the machine that joined by a token under its name.
    fn is_member(&self, node: &Node) -> bool {
        // Of `enrolment::resource::Member` only this: enrolment builds on this module, not the other way round.
        #[derive(Deserialize)]
        struct Member {
            key: String,
        }
        let member = self.mirror.get(&Key::Member(node.info.id.clone()));
        let member = member.and_then(|stored| longspan_store::decode::<Member>(&stored.value));
        member.is_some_and(|member| node.caller.key.is_some_and(|key| hex(&key) == member.key))
    }

    /// All edges with a session or a lease.
    pub fn edges(&self) -> Vec<NodeId> {
        let edges = self.nodes.values().filter(|node| !node.is_relay());
        edges.map(|node| node.info.id.clone()).collect()
    }

    /// The edges that do not get tenants' keys.
    pub fn older_edges(&self) -> Vec<String> {
        let edges = self.nodes.values().filter(|node| !node.is_relay());
        let older = edges.filter(|node| !ROOM_CONTROL.is_in(node.info.features));
        older.map(|node| node.info.id.to_string()).collect()
    }
}
