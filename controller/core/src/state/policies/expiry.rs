//! Deletes the policies and CDN settings that came with a class, after it (docs/decisions/room-policies.md).
//!
//! Some programs set them once and hold a class in that room every week. So they outlast the pause between two classes.
//! A residency also outlasts its room's recordings and slides. Only the platform knows those, so it deletes such a policy.

use std::collections::{BTreeMap, BTreeSet};

use longspan_proto::ids::{RoomName, Tenant};
use longspan_store::{BULK, MAX_OVER, encode};

use super::{cdns::Cdn, lock::bounds};
use crate::state::{
    PoliciesMut,
    calls::Initiator,
    controls::resource::{DAY_MS, UNUSED_MS},
    key::{Key, PlatformKey},
    resource::{self, Expiry},
};

/// Nothing of a kind is deleted up to this number, so that all but large backbones keep everything.
pub(crate) const ALWAYS_KEPT: usize = 4_096;
/// A policy is stored before its room, so a new one is never over. In ms.
pub(super) const MIN_AGE_MS: u64 = 60_000;
/// A room that nobody has returned to for this long is abandoned: longer than the pause of a fortnightly class.
const ABANDONED_MS: u64 = 15 * DAY_MS;
/// Beyond this number, a tenant's oldest settings of rooms that were not reused go early, so that new ones are not refused.
const MAX_WAITING: usize = MAX_OVER / 10 * 9;
/// The changes of one kind in one sweep. The rest waits for the next.
const MAX_CHANGES: usize = 20 * BULK;

/// What has become of a setting's room.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// It is created, or has sessions.
    Live,
    /// It has ended within the last day.
    Ended,
    /// It has its log, or an edge serves it without a session, such as for a replay.
    Open,
    /// Neither its control nor its log is left.
    Gone,
}

/// A policy with a residency whose time was over at the last sweep.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DueResidency {
    /// Its room.
    pub room: RoomName,
    /// It is due before its time, because its tenant is near the limit of policies.
    pub is_early: bool,
    pub(crate) expiry: Expiry,
}

impl Expiry {
    fn is_over(&self, now_ms: u64) -> bool {
        let kept_ms = match self.is_reused {
            true => UNUSED_MS,
            false => ABANDONED_MS,
        };
        self.gone_ms.is_some_and(|ms| now_ms >= ms + kept_ms)
    }
}

impl PoliciesMut<'_> {
    /// Marks the settings of rooms that are gone or have come back, and deletes those that have expired.
    pub fn expire_settings(&mut self) {
        if self.grace.is_running() {
            return;
        }
        let policies = self.policies.by_room.iter().filter_map(|(name, policy)| {
            let is_settled = policy.since_ms + MIN_AGE_MS < self.cx.now.unix_ms;
            // The same sweep deletes an obsolete one, so a change of it would fail its whole transaction.
            let expiry = policy
                .expiry
                .filter(|_| is_settled && !self.is_obsolete(name, policy))?;
            Some((name.clone(), expiry, policy))
        });
        let (mut changes, mut due) = (Vec::new(), Vec::new());
        for (room, policy, new) in self.expiries(policies, self.policies.by_room.len()) {
            let has_residency = !bounds(policy.paths.as_ref()).0.is_empty();
            if let Some(expiry) = policy.expiry.filter(|_| has_residency && new.is_none()) {
                due.push(DueResidency {
                    room,
                    is_early: !expiry.is_over(self.cx.now.unix_ms),
                    expiry,
                });
                continue;
            }
            let new = new.map(|expiry| resource::Policy {
                expiry: Some(expiry),
                ..policy.clone()
            });
            changes.push((Key::Policy(room), new.as_ref().map(encode)));
        }
        let cdns = self
            .policies
            .cdns
            .iter()
            .filter_map(|((tenant, room), cdn)| {
                let (expiry, tenant, room) = (cdn.expiry?, tenant.clone(), room.clone()?);
                Some((RoomName { tenant, room }, expiry, cdn))
            });
        for (name, cdn, new) in self.expiries(cdns, self.policies.cdns.len()) {
            let new = new.map(|expiry| Cdn {
                expiry: Some(expiry),
                ..cdn.clone()
            });
            let key = PlatformKey::Cdn((name.tenant, Some(name.room)));
            changes.push((Key::Platform(key), new.as_ref().map(encode)));
        }
        self.policies.due_residencies = due;
        for changes in changes.chunks(BULK) {
            self.store
                .commit_unaudited(self.cx, Initiator::Expiry, changes.to_vec());
        }
    }

    /// The new expiries of one kind of setting, of which the backbone has `total`. None: the setting is due.
    fn expiries<'a, T: 'a>(
        &self,
        settings: impl Iterator<Item = (RoomName, Expiry, &'a T)>,
        total: usize,
    ) -> Vec<(RoomName, &'a T, Option<Expiry>)> {
        let mut by_tenant = BTreeMap::<Tenant, (Vec<_>, Vec<_>)>::new();
        let reach = self.reach();
        for (name, expiry, setting) in settings {
            let (phases, named) = by_tenant.entry(name.tenant.clone()).or_default();
            phases.push(match self.phase(&name) {
                Phase::Gone if reach.may_be_used(&name) => (expiry, Phase::Open),
                phase => (expiry, phase),
            });
            named.push((name, setting));
        }
        let mut changes = Vec::new();
        for (phases, named) in by_tenant.into_values() {
            let may_delete = total > ALWAYS_KEPT;
            let planned = plan(&phases, self.cx.now.unix_ms, may_delete, MAX_WAITING);
            for (index, new) in planned.into_iter().take(MAX_CHANGES - changes.len()) {
                let (name, setting) = &named[index];
                changes.push((name.clone(), *setting, new));
            }
        }
        changes
    }

    fn phase(&self, name: &RoomName) -> Phase {
        match (self.policies.control(name), self.rooms.get(name)) {
            (None, None) => Phase::Gone,
            (Some(control), _) if control.is_created() => Phase::Live,
            (_, Some(room)) if room.has_sessions() => Phase::Live,
            (Some(_), _) => Phase::Ended,
            (None, Some(_)) => Phase::Open,
        }
    }
}

/// The new expiries of one tenant's settings, by their indexes; none deletes the setting.
fn plan(
    settings: &[(Expiry, Phase)],
    now_ms: u64,
    may_delete: bool,
    max_waiting: usize,
) -> Vec<(usize, Option<Expiry>)> {
    let gone = || {
        let all = settings.iter().map(|(expiry, _)| expiry).zip(0..);
        all.filter_map(|(expiry, index)| Some((expiry.is_reused, expiry.gone_ms?, index)))
    };
    let excess = gone().count().saturating_sub(max_waiting);
    let mut unused = Vec::from_iter(gone().filter(|it| excess > 0 && !it.0));
    unused.sort_unstable();
    let early = BTreeSet::from_iter(unused.iter().take(excess).map(|it| it.2));
    let is_due = |index: usize, expiry: &Expiry| early.contains(&index) || expiry.is_over(now_ms);
    let changes = settings
        .iter()
        .enumerate()
        .filter_map(|(index, (expiry, phase))| {
            let new = match (phase, expiry.gone_ms) {
                (Phase::Gone, _) if may_delete && is_due(index, expiry) => None,
                (Phase::Gone, None) => Some(Expiry {
                    gone_ms: Some(now_ms),
                    ..*expiry
                }),
                (Phase::Live | Phase::Ended, Some(_)) => Some(Expiry {
                    gone_ms: None,
                    is_reused: true,
                }),
                _ => return None,
            };
            Some((index, new))
        });
    changes.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays a year of a tenant's classes, each day's in the rooms that `rooms` names. A room's settings are passed
    /// only for its first class. Returns the settings that are left, and the classes that found theirs deleted.
    fn year(rooms: impl Fn(u64) -> Vec<u64>) -> (usize, usize) {
        let (mut stored, mut seen) = (BTreeMap::<u64, Expiry>::new(), BTreeMap::new());
        let mut lost = 0;
        for day in 0..365 {
            for room in rooms(day) {
                if seen.insert(room, day).is_none() {
                    stored.insert(room, Expiry::default());
                }
                lost += usize::from(!stored.contains_key(&room));
            }
            let phase = |room: &u64| match day - seen[room] {
                0 => Phase::Live,
                _ => Phase::Gone,
            };
            let (names, settings): (Vec<u64>, Vec<_>) = (stored.iter())
                .map(|(room, expiry)| (*room, (*expiry, phase(room))))
                .unzip();
            for (index, new) in plan(&settings, day * DAY_MS, true, 1_000) {
                match new {
                    Some(expiry) => stored.insert(names[index], expiry),
                    None => stored.remove(&names[index]),
                };
            }
        }
        (stored.len(), lost)
    }

    fn new_names(day: u64) -> Vec<u64> {
        Vec::from_iter(1_000 + day * 50..1_000 + (day + 1) * 50)
    }

    #[test]
    fn a_tenant_with_a_name_for_each_class_keeps_15_days() {
        assert_eq!(year(new_names), (16 * 50, 0));
    }

    #[test]
    fn a_tenant_near_its_limit_loses_the_oldest_of_the_rooms_that_were_not_reused() {
        let daily = |day: u64| 1_000 + day * 100..1_000 + (day + 1) * 100;
        let weekly = |day: u64| day.is_multiple_of(7).then_some(1);
        let (left, lost) = year(|day| daily(day).chain(weekly(day)).collect());
        // Those of the last two days are not marked yet when the excess is counted.
        assert_eq!((left, lost), (1_000 + 2 * 100, 0));
    }

    #[test]
    fn fortnightly_classes_keep_their_settings_over_a_holiday() {
        let has_classes = |day| day % 14 == 0 && !(100..250).contains(&day);
        let rooms = |day| Vec::from_iter((0..300).filter(|_| has_classes(day)));
        assert_eq!(year(rooms), (300, 0));
    }

    #[test]
    fn a_tenant_with_both_kinds_keeps_its_new_weekly_classes_too() {
        let weekly = |day: u64| (0..=day / 7).filter(move |_| day.is_multiple_of(7));
        let (left, lost) = year(|day| new_names(day).into_iter().chain(weekly(day)).collect());
        assert_eq!((left, lost), (16 * 50 + 53, 0));
    }

    #[test]
    fn a_recurring_room_expires_when_it_is_no_longer_used() {
        let rooms = |day| Vec::from_iter([1].into_iter().filter(|_| day == 0 || day == 7));
        assert_eq!(year(rooms), (0, 0));
    }
}
