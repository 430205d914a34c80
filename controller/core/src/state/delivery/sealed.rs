//! Gives each relay a sealed copy of the resources that restrict somebody. Relays return it after the store has lost
//! changes (docs/decisions/controllers.md).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use longspan_proto::{
    control::{Safeguard, SafeguardPart, SealedPart, SealedParts, to_node},
    ids::NodeId,
    safeguards::{MESSAGE_BYTES, PARTS, Seal, part_of},
    time::Time,
    version,
};

use crate::state::{
    DeliveryMut,
    context::{Context, schedule},
    key::Key,
};

/// Changes are gathered for this long. It is also the pause between two rounds.
const DELAY: Duration = Duration::from_millis(200);
/// A round stops sealing, and sending, after so many bytes. That bounds a new leader's traffic to 20 MB/s.
const ROUND_BYTES: usize = 4 << 20;

#[derive(Default)]
pub(crate) struct Sealed {
    /// None: nothing is sent or accepted.
    seal: Option<Arc<Seal>>,
    /// The keys of each part, including some that were deleted since it was sealed.
    keys: BTreeMap<usize, BTreeSet<Key>>,
    changed: BTreeSet<usize>,
    parts: BTreeMap<usize, SealedPart>,
    /// The revision of each part that a relay holds.
    held: BTreeMap<NodeId, Vec<u64>>,
    due: Option<Time>,
}

impl Sealed {
    pub fn set_seal(&mut self, seal: Arc<Seal>) {
        self.seal = Some(seal);
    }

    /// None: no controller has sealed it.
    pub fn open(&self, part: &SealedPart) -> Option<SafeguardPart> {
        self.seal.as_ref()?.open(part)
    }

    pub fn due(&self) -> Option<Time> {
        self.due.filter(|_| self.seal.is_some())
    }

    /// A relay has joined with parts of these revisions.
    pub fn send_to(&mut self, cx: &Context, relay: &NodeId, mut held: Vec<u64>) {
        held.resize(PARTS, 0);
        self.held.insert(relay.clone(), held);
        schedule(&mut self.due, cx.now.time + DELAY);
    }

    pub fn forget(&mut self, id: &NodeId) {
        self.held.remove(id);
    }

    /// A resource was written or deleted.
    pub fn mark_key(&mut self, cx: &Context, key: &Key) {
        if key.is_safeguard() {
            let number = part_of(&key.to_string());
            self.keys.entry(number).or_default().insert(key.clone());
            self.changed.insert(number);
            schedule(&mut self.due, cx.now.time + DELAY);
        }
    }

    /// Anything may have changed. Empty parts are sent too, because they replace older ones.
    pub fn mark_all(&mut self, cx: &Context) {
        self.changed.extend(0..PARTS);
        schedule(&mut self.due, cx.now.time + DELAY);
    }
}

impl DeliveryMut<'_> {
    /// Seals the parts that have changed, and sends each relay those that it lacks.
    pub(super) fn push_sealed(&mut self) {
        let now = self.cx.now.time;
        if self.delivery.sealed.due().is_none_or(|due| now < due) {
            return;
        }
        let is_done = self.versions.record().version < version::CURRENT
            || (self.knows_store() && self.seal_changed() && self.send_sealed());
        self.delivery.sealed.due = (!is_done).then_some(now + DELAY);
    }

    /// Returns whether all changed parts are sealed.
    fn seal_changed(&mut self) -> bool {
        let sealed = &mut self.delivery.sealed;
        let (mirror, state) = (self.store.mirror(), self.store.store_state());
        let mut bytes = 0;
        while bytes < ROUND_BYTES
            && let Some(number) = sealed.changed.pop_first()
        {
            let keys = sealed.keys.entry(number).or_default();
            keys.retain(|key| mirror.contains_key(key));
            let safeguards = keys.iter().map(|key| Safeguard {
                key: key.to_string(),
                revision: mirror[key].revision,
                value: mirror[key].value.to_string(),
            });
            // The watch can report a change after the reply to a later one.
            let after = sealed
                .parts
                .get(&number)
                .map_or(0, |before| before.revision + 1);
            let part = SafeguardPart {
                number: number as u32,
                revision: self.store.sealed_revision().max(after),
                era: state.era,
                audit: state.audit,
                safeguards: safeguards.collect(),
            };
            if let Some(part) = sealed.seal.as_ref().and_then(|seal| seal.close(&part)) {
                bytes += part.sealed.len();
                sealed.parts.insert(number, part);
            }
        }
        sealed.changed.is_empty()
    }

    /// Returns whether all connected relays have been sent all parts.
    fn send_sealed(&mut self) -> bool {
        let Sealed { parts, held, .. } = &mut self.delivery.sealed;
        let (mut total, mut is_done) = (0, true);
        for (relay, held) in held {
            let Some(conn) = self.nodes.conn_of(relay) else {
                continue;
            };
            let (mut message, mut bytes) = (SealedParts::default(), 0);
            for (number, part) in &*parts {
                if part.revision <= held[*number] {
                    continue;
                }
                if bytes >= MESSAGE_BYTES || total >= ROUND_BYTES {
                    is_done = false;
                    break;
                }
                held[*number] = part.revision;
                bytes += part.sealed.len();
                message.parts.push(part.clone());
            }
            total += bytes;
            if !message.parts.is_empty() {
                self.cx.push(conn, to_node::Message::Sealed(message));
            }
        }
        is_done
    }
}
