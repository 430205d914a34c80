//! Snapshots: what nodes may rely on without a controller (docs/decisions/autonomy.md).
//!
//! Changes mark rooms and tenants. A *round* derives the entries of all that are marked, a limited number between two
//! inputs, and then sends each relay what has changed in its country.

mod entries;
mod table;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use longspan_proto::{
    control::{RoomState, Snapshot, SnapshotEntry, to_node},
    ids::{NodeId, RoomName, Tenant},
    snapshot::{RECORDING, STREAM_KEYS, room_key, tenant_key},
    time::Time,
};
use prost::Message;

use self::{
    entries::Basis,
    table::{EMPTY_DIGEST, Entry, Table},
};
use crate::state::{
    DeliveryMut,
    context::{Context, schedule},
    key::{Key, PlatformKey},
    store::set_entry,
};

/// The longest time between two confirmations.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(60);
/// Changes of where rooms run are gathered for this long.
const BATCH_DELAY: Duration = Duration::from_secs(1);
/// The pause between two rounds, which bounds the messages to a relay.
const ROUND_PAUSE: Duration = Duration::from_millis(20);
/// All entries are derived again this often, because restrictions expire without a change in the store.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3_600);
/// Rooms whose entries are derived between two inputs.
const ROOMS_AT_ONCE: usize = 1_024;
/// After a whole snapshot the next one waits this long for each of its entries, which bounds what is queued for all relays.
const PAUSE_PER_ENTRY: Duration = Duration::from_micros(2);
/// Small snapshots are sent together until their pauses add up to this.
const BURST: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    table: Table,
    basis: Basis,
    /// The settings of each tenant's rooms that have no entry.
    defaults: BTreeMap<Tenant, RoomState>,
    /// The prefixes whose entries the platform has supplied.
    supplied: BTreeSet<&'static str>,

    /// Autonomy is on, and the first round has begun.
    is_on: bool,
    /// No round could run when the last was due.
    is_withheld: bool,

    marked_rooms: BTreeSet<RoomName>,
    marked_tenants: BTreeSet<Tenant>,
    round: Option<Round>,
    /// Counts the changes of settings, and those that were sent.
    changes: u64,
    changes_sent: u64,

    /// The digest of each relay that has been sent all changes.
    current: BTreeMap<NodeId, u64>,
    /// Nodes that wait for their first message, with the digest that each holds.
    waiting: BTreeMap<NodeId, u64>,

    due: Option<Time>,
    next_round: Time,
    next_whole: Time,
    next_confirmation: Time,
    next_refresh: Time,
}

#[derive(Debug)]
struct Round {
    /// Those that are still to be derived.
    rooms: BTreeSet<RoomName>,
    /// The revision and the count of changes at its start.
    revision: u64,
    changes: u64,
}

impl Snapshots {
    pub fn due(&self) -> Option<Time> {
        self.due.map(|due| due.max(self.next_round))
    }

    /// How often settings have changed during this term.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// How many changes were sent, and to which relays. None: fewer than `changes`, and the rest is about to be sent.
    pub fn holders(&self, changes: u64) -> Option<(u64, Vec<NodeId>)> {
        if !self.is_on || self.is_withheld {
            return Some((0, Vec::new()));
        }
        (changes <= self.changes_sent)
            .then(|| (self.changes_sent, self.current.keys().cloned().collect()))
    }

    /// A node has joined with the snapshot of this digest, or an edge was sent keys.
    pub fn send_to(&mut self, cx: &Context, id: &NodeId, held: u64) {
        self.current.remove(id);
        self.waiting.insert(id.clone(), held);
        schedule(&mut self.due, cx.now.time);
    }

    pub fn forget(&mut self, id: &NodeId) {
        self.current.remove(id);
        self.waiting.remove(id);
    }

    pub fn set_entries(&mut self, cx: &Context, prefix: &'static str, entries: Vec<SnapshotEntry>) {
        let is_first = self.supplied.insert(prefix);
        if self.table.replace(prefix, entries) || is_first {
            self.settings_changed(cx);
        }
    }

    /// A resource was written or deleted.
    pub fn mark_key(&mut self, cx: &Context, key: &Key) {
        use PlatformKey::{Cdn, Control, Restriction};
        match key {
            Key::Known(_) | Key::Controller(_) | Key::Revoked(_) => {
                schedule(&mut self.due, cx.now.time + BATCH_DELAY)
            }
            _ if !self.is_on => {}
            Key::Room(name) => self.mark_room(cx, name),
            Key::Policy(name) | Key::Platform(Control(name) | Restriction((name, _))) => {
                self.marked_rooms.insert(name.clone());
                self.settings_changed(cx);
            }
            Key::Platform(Cdn((tenant, Some(room)))) => {
                let (tenant, room) = (tenant.clone(), room.clone());
                self.marked_rooms.insert(RoomName { tenant, room });
                self.settings_changed(cx);
            }
            Key::Platform(PlatformKey::Tenant(tenant) | Cdn((tenant, None))) => {
                self.marked_tenants.insert(tenant.clone());
                self.settings_changed(cx);
            }
            _ => {}
        }
    }

    /// A room's group or countries may have changed.
    pub fn mark_room(&mut self, cx: &Context, name: &RoomName) {
        if self.is_on {
            self.marked_rooms.insert(name.clone());
            schedule(&mut self.due, cx.now.time + BATCH_DELAY);
        }
    }

    /// Anything may have changed.
    pub fn mark_all(&mut self, cx: &Context) {
        (self.round, self.next_refresh) = (None, Time::ZERO);
        schedule(&mut self.due, cx.now.time);
    }

    fn settings_changed(&mut self, cx: &Context) {
        self.changes += u64::from(self.is_on);
        schedule(&mut self.due, cx.now.time);
    }
}

impl DeliveryMut<'_> {
    /// Begins or continues a round, if one is due.
    pub fn push_snapshots(&mut self) {
        let now = self.cx.now.time;
        if self.delivery.snapshots.due().is_none_or(|due| now < due) {
            return;
        }
        let is_withheld = !self.can_vouch();
        self.delivery.snapshots.is_withheld = is_withheld;
        if is_withheld {
            self.delivery.snapshots.due = Some(now + BATCH_DELAY);
            return;
        }
        let round = self.delivery.snapshots.round.take();
        let mut round = round.unwrap_or_else(|| self.begin_round());
        for name in std::iter::from_fn(|| round.rooms.pop_first()).take(ROOMS_AT_ONCE) {
            let Snapshots {
                basis, defaults, ..
            } = &self.delivery.snapshots;
            let entry = defaults
                .get(&name.tenant)
                .and_then(|default| self.room_entry(basis, &name, default));
            self.delivery.snapshots.table.set(room_key(&name), entry);
        }
        match round.rooms.is_empty() {
            true => self.end_round(&round),
            false => self.delivery.snapshots.round = Some(round),
        }
    }

    /// Whether what this controller knows is complete and current.
    fn can_vouch(&self) -> bool {
        let supplied = &self.delivery.snapshots.supplied;
        self.knows_store()
            && [STREAM_KEYS, RECORDING]
                .iter()
                .all(|prefix| supplied.contains(prefix))
    }

    fn begin_round(&mut self) -> Round {
        let (now, snapshots) = (self.cx.now.time, &mut self.delivery.snapshots);
        let is_on = !self.cx.limits.snapshot_max_age.is_zero();
        if is_on != snapshots.is_on {
            snapshots.waiting.append(&mut snapshots.current);
            (snapshots.next_confirmation, snapshots.next_refresh) = (now, now);
        }
        snapshots.is_on = is_on;

        let mut tenants = std::mem::take(&mut snapshots.marked_tenants);
        let basis = Basis::of(self.nodes);
        if is_on && (snapshots.next_refresh <= now || basis != snapshots.basis) {
            (snapshots.basis, snapshots.next_refresh) = (basis, now + REFRESH_INTERVAL);
            tenants.extend(
                self.policies
                    .tenants()
                    .keys()
                    .chain(snapshots.defaults.keys())
                    .cloned(),
            );
            tenants.insert(Tenant::default_tenant());
        }
        let mut round = Round {
            rooms: std::mem::take(&mut snapshots.marked_rooms),
            revision: self.store.wire_revision(),
            changes: snapshots.changes,
        };
        for tenant in tenants {
            round.rooms.extend(self.derive_tenant(tenant));
        }
        round
    }

    /// Updates a tenant's entry. Returns its rooms that have or may need one.
    fn derive_tenant(&mut self, tenant: Tenant) -> BTreeSet<RoomName> {
        let (key, snapshots) = (tenant_key(&tenant), &self.delivery.snapshots);
        let prefix = format!("{key}/");
        let mut rooms = self.policies.rooms_with_settings(&tenant);
        rooms.extend(self.rooms.of_tenant(&tenant).map(|(name, _)| name.clone()));
        rooms.extend(snapshots.table.keys(&prefix).filter_map(|key| {
            let (tenant, room) = (tenant.clone(), key.strip_prefix(&prefix)?.parse().ok()?);
            Some(RoomName { tenant, room })
        }));
        let default = self.default_settings(&tenant, &rooms);
        let entry = default
            .as_ref()
            .map(|state| Entry::everywhere(tenant.to_string(), state.encode_to_vec().into()));
        self.delivery.snapshots.table.set(key, entry);
        set_entry(&mut self.delivery.snapshots.defaults, tenant, default);
        rooms
    }

    fn end_round(&mut self, round: &Round) {
        let (now, snapshots) = (self.cx.now.time, &mut self.delivery.snapshots);
        let is_confirming = snapshots.next_confirmation <= now;
        if is_confirming {
            snapshots.next_confirmation = now
                + match snapshots.is_on {
                    true => CONFIRM_INTERVAL.min(self.cx.limits.snapshot_max_age / 4),
                    false => CONFIRM_INTERVAL,
                };
        }
        snapshots.changes_sent = round.changes;
        snapshots.next_round = now + ROUND_PAUSE;
        let is_behind = round.changes < snapshots.changes || !snapshots.marked_rooms.is_empty();
        snapshots.due = Some(if is_behind {
            now
        } else {
            snapshots.next_confirmation
        });
        let nodes = match is_confirming {
            true => Vec::from_iter(self.nodes.keys().cloned()),
            false => Vec::from_iter(
                snapshots
                    .current
                    .keys()
                    .chain(snapshots.waiting.keys())
                    .cloned(),
            ),
        };
        for id in nodes {
            self.push_snapshot(&id, round.revision, is_confirming);
        }
        self.delivery.snapshots.table.forget_changes();
    }

    fn push_snapshot(&mut self, id: &NodeId, revision: u64, is_confirming: bool) {
        let (now, snapshots) = (self.cx.now.time, &mut self.delivery.snapshots);
        let node = self.nodes.get(id);
        // A snapshot dates an edge's keys, so it follows them.
        let node = node.filter(|node| node.is_relay() || self.delivery.user_keys.is_some());
        let Some((node, conn)) = node.and_then(|node| Some((node, node.conn?))) else {
            return snapshots.forget(id);
        };
        let mut snapshot = Snapshot {
            is_whole: true,
            digest: EMPTY_DIGEST,
            ..Snapshot::default()
        };
        if snapshots.is_on && node.is_relay() {
            let (table, country) = (&snapshots.table, &node.info.country);
            let digest = table.digest(country);
            snapshot = match snapshots.current.get(id) {
                Some(sent) if *sent == digest && !is_confirming => return,
                Some(_) => table.changes(country),
                None if snapshots.waiting.get(id) == Some(&digest) => Snapshot::default(),
                None if now + BURST < snapshots.next_whole => {
                    snapshots.waiting.entry(id.clone()).or_default();
                    return schedule(&mut snapshots.due, snapshots.next_whole);
                }
                None => {
                    let whole = table.whole(country);
                    snapshots.next_whole = snapshots.next_whole.max(now)
                        + PAUSE_PER_ENTRY * whole.entries.len() as u32;
                    whole
                }
            };
            snapshot.digest = digest;
            snapshots.current.insert(id.clone(), digest);
        }
        snapshots.waiting.remove(id);
        snapshot.revision = revision;
        snapshot.backbone_version = self.versions.record().version.to_wire();
        if snapshots.is_on {
            snapshot.max_age_ms = self.cx.limits.snapshot_max_age.as_millis() as u64;
        }
        for part in table::parts(snapshot) {
            self.cx.push(conn, to_node::Message::Snapshot(part));
        }
    }
}
