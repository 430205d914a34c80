//! Keeps the keys, bans, revocations and residencies that the store has lost, until an operator accepts the loss
//! (docs/decisions/controllers.md).
//!
//! These never return to the leader, which could not tell them from a stolen node's inventions. It gets `sealed` ones.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use longspan_proto::{
    control::{Keyring, Restriction, Revoked, RoomControl, RoomState, StoreState, UserKey},
    ids::RoomName,
    wire::ticket::Terms,
};

/// What a warning names.
const MAX_NAMED: usize = 5;

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Safeguards {
    /// The last one that was sent.
    pub store: Option<StoreState>,
    /// The keys in use.
    pub keyring: Option<Keyring>,
    kept: Option<Kept>,
}

/// What the node had when the loss was noticed.
#[derive(Debug)]
struct Kept {
    revoked: Vec<Revoked>,
    rooms: BTreeMap<RoomName, Arc<RoomState>>,
    /// The store's keys since. Only a change of these is an operator's decision.
    stored_keys: Option<Keyring>,
}

impl Safeguards {
    /// Takes the store's state, with what the node uses now. Returns whether a loss has been accepted.
    pub fn handle_store(
        &mut self,
        store: Option<StoreState>,
        revoked: &[Revoked],
        rooms: impl FnOnce() -> Vec<(RoomName, Arc<RoomState>)>,
    ) -> bool {
        let before = std::mem::replace(&mut self.store, store);
        let Some(store) = store.filter(|store| store.is_unaccepted) else {
            return self.kept.take().is_some();
        };
        // Each loss raises the era.
        if self.kept.is_none() || before.is_some_and(|before| before.era != store.era) {
            let earlier = self.kept.take().into_iter().flat_map(|kept| kept.rooms);
            self.kept = Some(Kept {
                revoked: revoked.to_vec(),
                rooms: earlier.chain(rooms()).collect(),
                stored_keys: None,
            });
        }
        false
    }

    pub fn complete_revoked(&self, revoked: &mut Vec<Revoked>) {
        for kept in self.kept.iter().flat_map(|kept| &kept.revoked) {
            match revoked.iter_mut().find(|sent| sent.node == kept.node) {
                Some(sent) if sent.accepted_key.is_empty() => {}
                Some(sent) => sent.clone_from(kept),
                None => revoked.push(kept.clone()),
            }
        }
    }

    /// A key that the store has lost stays valid, and one whose revocation it has lost stays invalid. The authorization
    /// webhook stays until an operator changes it.
    pub fn complete_keys(&mut self, sent: &mut Keyring) {
        if let Some(kept) = &mut self.kept {
            let before = kept.stored_keys.replace(sent.clone());
            if let Some(mut used) = self.keyring.take() {
                let is_new = |key: &&UserKey| sent.created_after_loss.contains(&key.id);
                let created = Vec::from_iter(sent.keys.iter().filter(is_new).cloned());
                if let Some(before) = before {
                    used.keys
                        .retain(|key| before.keys.contains(key) == sent.keys.contains(key));
                    used.keys
                        .extend(sent.keys.drain(..).filter(|key| !before.keys.contains(key)));
                    used.superseded.retain(|id| !before.superseded.contains(id));
                    if before.auth_webhook != sent.auth_webhook {
                        used.auth_webhook = None;
                    }
                }
                for key in created {
                    if !used.keys.contains(&key) {
                        used.keys.push(key);
                    }
                }
                used.superseded.append(&mut sent.superseded);
                used.superseded.sort_unstable();
                used.superseded.dedup();
                used.has_key_sets |= sent.has_key_sets;
                used.all_tenants.append(&mut sent.all_tenants);
                used.all_tenants.sort_unstable();
                used.all_tenants.dedup();
                used.backbone_version = used.backbone_version.max(sent.backbone_version);
                used.auth_webhook = used.auth_webhook.or(sent.auth_webhook.take());
                *sent = used;
            }
        }
        self.keyring = Some(sent.clone());
    }

    /// The room with its earlier restrictions; `None` if it lacks none.
    pub fn complete_room(&self, name: &RoomName, sent: &RoomState) -> Option<RoomState> {
        let (kept, mut room) = (self.kept.as_ref()?.rooms.get(name)?, sent.clone());
        self.complete_control(name, &mut room.control);
        // Only a policy that was set after the loss has a higher version.
        let version =
            |room: &RoomState| Terms::read(&room.media_ticket).map_or(0, |terms| terms.version);
        if !kept.residency.is_empty()
            && (sent.residency.is_empty() || version(sent) < version(kept))
        {
            room.residency.clone_from(&kept.residency);
            room.media_ticket = kept.media_ticket.clone();
            room.messages_ticket = kept.messages_ticket.clone();
            for stream in &mut room.streams {
                stream.ticket = kept.media_ticket.clone();
            }
            if let Some(control) = &mut room.control {
                control.cdn = kept.control.as_ref().and_then(|kept| kept.cdn.clone());
            }
        }
        (room != *sent).then_some(RoomState { digest: 0, ..room })
    }

    pub fn complete_control(&self, name: &RoomName, control: &mut Option<RoomControl>) {
        let kept = self
            .kept
            .as_ref()
            .and_then(|kept| kept.rooms.get(name)?.control.as_ref());
        let (Some(kept), Some(control)) = (kept, control) else {
            return;
        };
        control.ended_ms = control.ended_ms.max(kept.ended_ms);
        control.closed_until_ms = control.closed_until_ms.max(kept.closed_until_ms);
        for stop in &kept.stopped {
            match control
                .stopped
                .iter_mut()
                .find(|sent| sent.stream == stop.stream)
            {
                Some(sent) if sent.stopped_ms < stop.stopped_ms => sent.clone_from(stop),
                Some(_) => {}
                None => control.stopped.push(stop.clone()),
            }
        }
        for restriction in &kept.restrictions {
            let all = &mut control.restrictions;
            match all.binary_search_by(|sent| sent.identity.cmp(&restriction.identity)) {
                Ok(at) => tighten(&mut all[at], restriction),
                Err(at) => all.insert(at, restriction.clone()),
            }
        }
    }

    /// Names what an acceptance would end at this node, given what the controller has sent.
    pub fn warning(
        &self,
        revoked: &[Revoked],
        rooms: &BTreeMap<RoomName, RoomState>,
    ) -> Option<String> {
        let kept = self.kept.as_ref()?;
        let is_sent = |kept: &Revoked| {
            revoked.iter().any(|sent| {
                sent.node == kept.node
                    && (sent.accepted_key.is_empty() || sent.accepted_key == kept.accepted_key)
            })
        };
        let nodes = kept.revoked.iter().filter(|kept| !is_sent(kept));
        let mut items =
            Vec::from_iter(nodes.map(|kept| format!("the revocation of {}", kept.node)));
        if let (Some(stored), Some(used)) = (&kept.stored_keys, &self.keyring) {
            items.extend(lost_keys(stored, used));
        }
        let rooms = rooms
            .iter()
            .filter(|(name, sent)| self.complete_room(name, sent).is_some());
        items.extend(rooms.map(|(name, _)| format!("restrictions of room {name}")));
        if items.len() > MAX_NAMED {
            let more = items.split_off(MAX_NAMED).len();
            items.push(format!("and {more} more"));
        }
        (!items.is_empty()).then(|| format!("keeps what the store has lost: {}", items.join(", ")))
    }
}

/// Names how the keys in use differ from the store's.
fn lost_keys(stored: &Keyring, used: &Keyring) -> Vec<String> {
    let names = |keys: &[UserKey]| {
        let bound = keys.iter().filter(|key| !key.tenant.is_empty());
        BTreeSet::from_iter(bound.map(|key| format!("key {} of {}", key.id, key.tenant)))
    };
    let (stored_names, used_names) = (names(&stored.keys), names(&used.keys));
    let stored_ids = stored.superseded.iter();
    let known = BTreeSet::from_iter(stored_ids.chain(used.keys.iter().map(|key| &key.id)));
    let from_files = used.superseded.iter().filter(|id| !known.contains(id));
    let revoked = from_files
        .map(|id| format!("key {id}"))
        .chain(stored_names.difference(&used_names).cloned());
    let mut items = Vec::from_iter(revoked.map(|key| format!("the revocation of {key}")));
    if stored.auth_webhook != used.auth_webhook {
        items.push("the authorization webhook".to_owned());
    }
    items.extend(used_names.difference(&stored_names).cloned());
    items
}

/// A teacher can still give a permission back.
fn tighten(sent: &mut Restriction, kept: &Restriction) {
    let before = sent.clone();
    sent.removed_ms = sent.removed_ms.max(kept.removed_ms);
    sent.banned_until_ms = sent.banned_until_ms.max(kept.banned_until_ms);
    if let (Some(sent), Some(kept)) = (&mut sent.permissions, kept.permissions) {
        sent.audio = sent.audio.or(kept.audio);
        sent.video = sent.video.or(kept.video);
        sent.messages = sent.messages.or(kept.messages);
    }
    // They no longer explain it, so the next action would undo this.
    if *sent != before {
        sent.decisions.clear();
    }
}

#[cfg(test)]
mod tests;
