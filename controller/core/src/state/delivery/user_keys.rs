//! Which edge gets which of the keys that sign users' tokens, and which authorization webhook.

use std::collections::BTreeMap;

use longspan_proto::{
    control::{AuthWebhook, Keyring, UserKey, UserKeys, to_node},
    ids::NodeId,
    text::hex,
    version::{self, Version},
};
use serde::Deserialize;

use super::Delivery;
use crate::state::{DeliveryMut, key::Key, nodes::Node, store::Store};

/// All keys in the store.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Keys {
    /// The tenants' keys, for all edges.
    pub keyring: Keyring,
    /// When each of those was created, by its ID; Unix ms.
    pub created_ms: BTreeMap<String, u64>,
    /// The keys from controllers' files, which are bound to no tenant. Only for edges that joined by a token: the others
    /// have files of their own.
    pub unbound: Vec<UserKey>,
    /// The same as a file, only for edges of `release_0_9`: they accept the keys in their copy of it until it is replaced.
    /// None if no controller has a file.
    pub file: Option<UserKeys>,
    /// The IDs of keys in key files for which an operator has chosen all tenants, or `default`.
    pub chosen: Vec<String>,
    /// The authorization webhooks by country. The one without a country is for all other edges.
    pub auth_webhooks: BTreeMap<Option<String>, AuthWebhook>,
}

impl Delivery {
    pub fn keyring(&self, store: &Store, node: &Node, backbone: Version) -> Option<Keyring> {
        let keys = self.user_keys.as_ref()?;
        let mut keyring = keys.keyring.clone();
        keyring.backbone_version = backbone.to_wire();
        let local = keys.auth_webhooks.get(&Some(node.info.country.clone()));
        keyring.auth_webhook = local.or(keys.auth_webhooks.get(&None)).cloned();
        if let Some(since_ms) = store.unaccepted_since_ms() {
            let newer = keys.created_ms.iter().filter(|(_, ms)| **ms >= since_ms);
            keyring.created_after_loss = newer.map(|(id, _)| id.clone()).collect();
        }
        if is_member(store, node) {
            keyring.keys.extend_from_slice(&keys.unbound);
        }
        Some(keyring)
    }
}

impl DeliveryMut<'_> {
    /// The keys of users' tokens may have changed.
    pub fn set_user_keys(&mut self, keys: Keys) {
        // They may be those of a store that has lost some. After a new era they are read again.
        if self.store.awaits_era() {
            return;
        } else if !self.store.is_up() {
            self.delivery.unchecked_keys = Some(keys);
            return;
        }
        if self.delivery.user_keys.as_ref() == Some(&keys) {
            return;
        }
        self.delivery.user_keys = Some(keys);
        self.push_user_keys();
    }

    /// Sends the keys that were read before the rest of the store.
    pub fn resume_user_keys(&mut self) {
        if let Some(keys) = self.delivery.unchecked_keys.take() {
            self.set_user_keys(keys);
        }
    }

    pub fn push_user_keys_to(&mut self, id: &NodeId) {
        let Some(node) = self.nodes.get(id).filter(|node| !node.is_relay()) else {
            return;
        };
        let file = self
            .delivery
            .user_keys
            .as_ref()
            .and_then(|keys| keys.file.clone());
        let keeps_file = !version::CURRENT.is_reached_by(&node.info.version);
        let file = file.filter(|_| keeps_file && is_member(self.store, node));
        let keyring = self
            .delivery
            .keyring(self.store, node, self.versions.record().version)
            .map(to_node::Message::Keyring);
        if let Some(conn) = node.conn {
            for message in keyring
                .into_iter()
                .chain(file.map(to_node::Message::UserKeys))
            {
                self.cx.push(conn, message);
            }
        }
    }

    pub fn push_user_keys(&mut self) {
        for edge in self.nodes.edges() {
            self.push_user_keys_to(&edge);
            self.delivery.snapshots.send_to(self.cx, &edge, 0);
        }
    }

    /// Drops the keys of a store that has lost changes. They are read again in the new era.
    pub fn drop_doubtful_keys(&mut self) {
        self.delivery.user_keys.take_if(|_| self.store.awaits_era());
    }
}

/// Whether it is the machine that joined by a token under its name.
fn is_member(store: &Store, node: &Node) -> bool {
    // Of `enrolment::resource::Member` only this: enrolment builds on this module, not the other way round.
    #[derive(Deserialize)]
    struct Member {
        key: String,
    }
    let stored = store.in_force(&Key::Member(node.info.id.clone()));
    let member = stored.and_then(|stored| longspan_store::decode::<Member>(&stored.value));
    member.is_some_and(|member| node.caller.key.is_some_and(|key| hex(&key) == member.key))
}
