//! A store that has lost changes: it came back empty, or was restored from a backup (docs/decisions/controllers.md).
//!
//! The era is raised, so that no number is assigned twice. Nothing is relaxed until an operator accepts the loss: a leader
//! that has seen the lost restrictions keeps applying them, any other gets them back from the relays, and nodes keep those
//! that they were sent.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use longspan_proto::{
    control::{SafeguardPart, StoreState, to_node},
    ids::{Generation, RoomName, Tenant},
    time::Time,
};
use longspan_store::{self as store, ELECTION, Resource, Revision, audit, decode, encode};
use serde::{Deserialize, Serialize};

use super::{Store, StoredValue, commit::Change};
use crate::state::{
    ClaimError, Event, Join, Output, RecoveryRequest, RequestError, RequestId, StoreMut,
    calls::Initiator,
    controls::resource,
    key::{Key, PlatformKey},
    policies::controls::resource::Tenant as Settings,
};

const KEY: Key = Key::Platform(PlatformKey::StoreLoss);
/// Nodes learn of a new audit record after this time for each of them, which bounds the messages per second.
const DELAY_PER_NODE: Duration = Duration::from_millis(10);
/// The kept restrictions that a view names.
const MAX_NAMED: usize = 1_000;
/// Members that are stored again in one commit. etcd allows 128 operations.
const MEMBERS_AT_ONCE: usize = 50;

/// `platform/store-loss`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// When the loss was noticed, Unix ms.
    since_ms: u64,
    /// The store's era and revision then.
    old_era: u16,
    revision: Revision,
    /// The era that follows it.
    era: u16,
    is_accepted: bool,
    /// The store's own era and newest audit record when it was read. What was sealed before is outdated.
    #[serde(default)]
    reached: (u16, u64),
}

#[derive(Debug, Default)]
pub(crate) struct StoreLoss {
    record: Option<Record>,
    /// Restrictions that apply in place of the store's.
    pub kept: BTreeMap<Key, StoredValue>,
    /// This leader knew the store before the loss.
    remembers: bool,
    /// The newest version of each part that relays have returned, by number.
    returned: BTreeMap<u32, Returned>,
    /// Rooms whose edges have kept their restrictions.
    running: BTreeSet<RoomName>,
    /// The number of the newest audit record when the store was read, and now.
    audit_when_read: u64,
    audit: u64,
    stored_era: u16,
    /// The election has changed, so newer records are another leader's.
    is_deposed: bool,
    due: Option<Time>,
}

#[derive(Debug, Default)]
struct Returned {
    revision: u64,
    /// Those of its resources that the store lacked.
    keys: Vec<Key>,
}

impl StoreLoss {
    /// Returns whether the store lacks an era or audit records that it had.
    pub fn store_read(&mut self, era: u16, last_audit: u64) -> bool {
        (self.audit_when_read, self.is_deposed) = (last_audit, false);
        let before = (
            std::mem::replace(&mut self.stored_era, era),
            std::mem::replace(&mut self.audit, last_audit),
        );
        era < before.0 || last_audit < before.1
    }

    /// A resource was written. Returns what applies: a tenant that is created again keeps its policy until one is set.
    pub fn replace_kept(&mut self, key: &Key, mut stored: StoredValue) -> StoredValue {
        let set_ms =
            |tenant: &resource::Tenant| tenant.policy.as_ref().map(|policy| policy.since_ms);
        if let Some(kept) = self.kept.remove(key)
            && let Key::Platform(PlatformKey::Tenant(_)) = key
            && let (Some(old), Some(new)) = (decode(&kept.value), decode(&stored.value))
            && set_ms(&new) < set_ms(&old)
        {
            let value = encode(&resource::Tenant {
                policy: old.policy,
                ..new
            })
            .into();
            stored = StoredValue { value, ..kept };
            self.kept.insert(key.clone(), stored.clone());
        }
        stored
    }

    fn unaccepted(&self) -> Option<&Record> {
        self.record.as_ref().filter(|record| !record.is_accepted)
    }

    fn members(&self) -> impl Iterator<Item = (&Key, &StoredValue)> {
        let kept = self.kept.iter();
        kept.filter(|(key, _)| matches!(key, Key::Member(_)))
    }
}

impl Store {
    /// Keeps those of the resources from before a loss that restrict somebody.
    pub(super) fn keep_safeguards(&mut self, before: &BTreeMap<Key, StoredValue>) {
        self.loss.remembers |= self.loss.unaccepted().is_none();
        for (key, old) in before {
            if key.is_safeguard() {
                self.loss
                    .kept
                    .entry(key.clone())
                    .or_insert_with(|| old.clone());
            }
        }
        let mirror = &self.mirror;
        (self.loss.kept).retain(|key, kept| {
            mirror
                .get(key)
                .is_none_or(|stored| stored.value != kept.value)
        });
    }

    /// Keeps what a relay has returned and the store lacks. Returns the keys whose values in force may have changed.
    ///
    /// A newer version of a part replaces an older one whole, so a relay that has missed the end of a ban does not restore it.
    pub fn keep_returned(&mut self, part: SafeguardPart) -> Vec<Key> {
        let Some(record) = self.loss.unaccepted().filter(|_| !self.loss.remembers) else {
            return Vec::new();
        };
        let (noticed_at, (era, audit)) = (record.revision, record.reached);
        let returned = self.loss.returned.entry(part.number).or_default();
        if (part.era, part.audit) < (era.into(), audit) || part.revision <= returned.revision {
            return Vec::new();
        }
        let mut changed = std::mem::take(&mut returned.keys);
        changed.retain(|key| self.loss.kept.remove(key).is_some());
        let mut keys = Vec::new();
        for safeguard in part.safeguards {
            let Some(key) = Key::parse(&safeguard.key) else {
                continue;
            };
            let stored = self.mirror.get(&key);
            if stored.is_some_and(|stored| *stored.value == safeguard.value) {
                continue;
            }
            let kept = StoredValue {
                revision: safeguard.revision,
                lease: None,
                value: safeguard.value.into(),
            };
            self.loss.kept.insert(key.clone(), kept);
            if let Some(newer) = stored.filter(|stored| stored.revision > noticed_at) {
                self.loss.replace_kept(&key, newer.clone());
            }
            keys.push(key);
        }
        changed.extend_from_slice(&keys);
        let revision = part.revision;
        (self.loss.returned).insert(part.number, Returned { revision, keys });
        changed
    }

    /// The resources that apply in place of the store's.
    pub fn kept(&self) -> impl Iterator<Item = (&Key, &StoredValue)> {
        self.loss.kept.iter()
    }

    /// A resource as it is kept, or else as it is stored.
    pub fn in_force(&self, key: &Key) -> Option<&StoredValue> {
        self.loss.kept.get(key).or_else(|| self.mirror.get(key))
    }

    /// The store's resources, and those that are kept.
    pub fn resources_in_force(&self) -> impl Iterator<Item = (&Key, &StoredValue)> {
        let stored = self
            .mirror
            .iter()
            .filter(|(key, _)| !self.loss.kept.contains_key(key));
        stored.chain(&self.loss.kept)
    }

    /// The version of a policy from before an unaccepted loss. In the new era it would replace the stricter one that nodes have.
    pub fn version_before_loss(&self, keys: &[Key], set_ms: u64) -> Option<Generation> {
        let loss = self
            .loss
            .unaccepted()
            .filter(|loss| set_ms < loss.since_ms)?;
        let revisions = keys.iter().filter_map(|key| match self.loss.kept.get(key) {
            Some(kept) => Some(kept.revision),
            None => Some(self.mirror.get(key)?.revision.min(loss.revision)),
        });
        Some(Generation::new(loss.old_era, revisions.max().unwrap_or(0)))
    }

    /// When the loss that no operator has accepted yet was noticed, Unix ms.
    pub fn unaccepted_since_ms(&self) -> Option<u64> {
        self.loss.unaccepted().map(|loss| loss.since_ms)
    }

    /// Whether restrictions may be lost of which this leader knows nothing.
    pub fn may_lack_restrictions(&self) -> bool {
        self.loss.unaccepted().is_some() && !self.loss.remembers
    }

    /// An edge has brought a stream of this room along.
    pub fn note_running(&mut self, room: &RoomName) {
        if self.may_lack_restrictions() {
            self.loss.running.insert(room.clone());
        }
    }

    /// Edges still accept the keys of a lost tenant, but nobody knows the residency of its new classes.
    pub fn check_tenant_is_known(
        &self,
        tenants: &BTreeMap<Tenant, Settings>,
        room: &RoomName,
    ) -> Result<(), ClaimError> {
        let tenant = &room.tenant;
        let is_known = || {
            tenants.contains_key(tenant)
                || *tenant == Tenant::default_tenant()
                || self.loss.running.contains(room)
        };
        if self.may_lack_restrictions() && !is_known() {
            return Err(ClaimError::Unavailable(format!(
                "the store has lost tenant {tenant}; an operator has to restore or accept the store"
            )));
        }
        Ok(())
    }

    pub fn store_state(&self) -> StoreState {
        StoreState {
            era: self.era.into(),
            election: self.election,
            audit: self.loss.audit,
            is_unaccepted: self.loss.unaccepted().is_some(),
            is_unavailable: self.lost_since().is_some(),
        }
    }

    /// The loss that no operator has accepted yet.
    pub fn view_store_loss(&self) -> Option<longspan_api::StoreLoss> {
        let kept = self.loss.kept.iter().filter_map(|(key, kept)| {
            Some(match key {
                Key::Revoked(node) => format!("the revocation of {node}"),
                Key::Policy(room) => format!("the policy of room {room}"),
                Key::Platform(PlatformKey::Tenant(tenant)) => {
                    format!("the settings of tenant {tenant}")
                }
                Key::Platform(PlatformKey::Restriction((room, _))) => {
                    let restriction: resource::Restriction =
                        decode(&kept.value).filter(|it| !Resource::is_over(it))?;
                    format!("the restriction of {} in room {room}", restriction.identity)
                }
                _ => return None,
            })
        });
        Some(longspan_api::StoreLoss {
            since_ms: self.unaccepted_since_ms()?,
            kept: kept.take(MAX_NAMED).collect(),
        })
    }

    /// When nodes are sent the store's state.
    pub fn loss_due(&self) -> Option<Time> {
        self.loss.due
    }

    /// Whether a restriction from before a loss applies in place of the store's.
    pub fn is_kept(&self, key: &Key) -> bool {
        self.loss.kept.contains_key(key)
    }

    /// Whether a loss was noticed, and the era is not raised yet.
    pub fn awaits_era(&self) -> bool {
        self.era < self.wanted_era
    }

    /// The record of a loss was written. If that accepts the loss, returns the keys that are no longer kept.
    pub fn take_loss_record(&mut self, stored: Option<Record>) -> Option<Vec<Key>> {
        let own = self.loss.record.as_ref();
        let stored = stored.filter(|stored| own.is_none_or(|own| own.era <= stored.era))?;
        let ends = stored.is_accepted && self.loss.unaccepted().is_some();
        self.loss.record = Some(stored);
        if !ends {
            return None;
        }
        (self.loss.remembers, self.loss.running, self.loss.returned) = Default::default();
        Some(std::mem::take(&mut self.loss.kept).into_keys().collect())
    }

    /// The era of which a node has seen more than this leader knows. Either the store has lost it, or another controller leads.
    pub fn era_ahead(&self, join: &Join) -> Option<u16> {
        let era = |era: u32| u16::try_from(era).unwrap_or(u16::MAX);
        let by_room =
            (join.revision > self.wire_revision()).then_some((join.revision >> 48) as u16);
        let by_generation = Some(join.highest.era()).filter(|era| *era > self.era);
        let table = join
            .table
            .filter(|table| (era(table.era), table.election) > (self.era, self.election));
        // Revisions soon overtake the lost ones. An earlier leader's audit records all precede this one's election.
        let store = join.store.filter(|told| {
            let known = if told.election == self.election {
                self.loss.audit
            } else {
                self.loss.audit_when_read
            };
            let recorded = self.loss.record.as_ref().map_or(0, |record| record.era);
            (era(told.era), told.audit) > (self.era, known)
                || (told.is_unaccepted && era(told.era) > recorded)
        });
        let seen = [
            by_room,
            by_generation,
            table.map(|table| era(table.era)),
            store.map(|told| era(told.era)),
        ];
        seen.into_iter().flatten().max()
    }
}

impl StoreMut<'_> {
    /// The store has lost changes of this era.
    pub fn notice_loss(&mut self, era: u16) {
        if era.saturating_add(1) > self.store.wanted_era {
            self.store.wanted_era = era.saturating_add(1);
            let earlier = self.store.loss.unaccepted();
            let reached = (self.store.loss.stored_era, self.store.loss.audit_when_read);
            self.store.loss.record = Some(Record {
                since_ms: earlier.map_or(self.cx.now.unix_ms, |earlier| earlier.since_ms),
                old_era: earlier.map_or(self.store.era, |earlier| earlier.old_era),
                revision: self.store.read_revision,
                era: self.store.wanted_era,
                is_accepted: false,
                reached: earlier.map_or(reached, |earlier| earlier.reached.min(reached)),
            });
            self.push_store_state();
        }
        self.raise_era();
    }

    pub(super) fn raise_era(&mut self) {
        if self.store.awaits_era() {
            self.cx.output(Output::RaiseEra(self.store.wanted_era));
        }
    }

    pub(super) fn follow_audit_log(&mut self, event: &store::Event) {
        let (store::Event::Put(store::Entry { key, .. }) | store::Event::Delete(key)) = event;
        self.store.loss.is_deposed |= **key == *ELECTION;
        if !self.store.loss.is_deposed
            && let Some(number) =
                audit::number_of(key).filter(|number| *number > self.store.loss.audit)
        {
            self.store.loss.audit = number;
            self.store
                .loss
                .due
                .get_or_insert(self.cx.now.time + DELAY_PER_NODE * self.nodes.len() as u32);
        }
    }

    pub fn push_store_state(&mut self) {
        self.store.loss.due = None;
        for conn in Vec::from_iter(self.nodes.values().filter_map(|node| node.conn)) {
            self.cx
                .push(conn, to_node::Message::Store(self.store.store_state()));
        }
    }

    /// Stores an unaccepted loss for the next leader, unless that is done.
    pub fn record_loss(&mut self) {
        let stored = self.store.decoded::<Record>(&KEY);
        if let Some(record) = self.store.loss.unaccepted()
            && record.era <= self.store.era
            && stored.as_ref() != Some(record)
        {
            self.store.commit_unaudited(
                self.cx,
                Initiator::Recovery(None),
                vec![(KEY, Some(encode(record)))],
            );
        }
    }

    /// Stores the lost members again. Without that, their machines would get neither keys nor new certificates, and no
    /// command of an operator could repeat their join. It waits for the grace period, in which relays return their parts.
    pub fn restore_members(&mut self) {
        if !self.store.is_up() || self.grace.is_running() || self.store.awaits_era() {
            return;
        }
        let lost = self.store.loss.members().take(MEMBERS_AT_ONCE);
        let lost =
            Vec::from_iter(lost.map(|(key, kept)| (key.clone(), Some(kept.value.to_string()))));
        if !lost.is_empty() {
            self.store
                .commit_unaudited(self.cx, Initiator::LostMembers, lost);
        }
    }

    /// An operator accepts the store as it is.
    pub fn accept_store(&mut self, id: RequestId, request: &RecoveryRequest) {
        self.restore_members();
        let lacks_members = self.store.loss.members().next().is_some();
        let answer = match (self.store.check_up(), self.store.loss.unaccepted()) {
            (Err(why), _) => Err(why),
            _ if self.grace.is_running() || self.store.awaits_era() || lacks_members => {
                let why = "the leader is still comparing the store with what nodes hold; \
                           retry in a few seconds";
                Err(RequestError::Unavailable(why.into()))
            }
            (_, None) => Ok(false),
            (_, Some(record)) => {
                let accepted = Record {
                    is_accepted: true,
                    ..record.clone()
                };
                let era = format!("era {}", self.store.era);
                return self.store.commit(
                    self.cx,
                    Change {
                        initiator: Initiator::Recovery(Some(id)),
                        resources: vec![(KEY, Some(encode(&accepted)))],
                        condition: None,
                        event: Some(request.event("store", era, "accepted".into())),
                        audit_actor: Some(format!("operator {}", request.owner)),
                    },
                );
            }
        };
        self.cx.output(Output::AnswerChange(id, answer));
    }

    /// Returns whether the era is new.
    pub fn enter_era(&mut self, era: u16) -> bool {
        let is_new = era > self.store.era;
        if is_new {
            (self.store.era, self.store.loss.stored_era) = (era, era);
            self.cx.event(Event::EraRaised { era });
            self.record_loss();
        }
        is_new
    }
}
