//! The identities that have sessions in one room at this edge. Pure: the time is an argument.

use std::{
    collections::{BTreeMap, HashSet},
    ops::Bound,
};

use longspan_access::{
    auth::{Access, Denied},
    control::Marks,
};
use longspan_proto::{
    control::{self, RoomControl},
    hash::{FNV_OFFSET, fnv1a},
    ids::Stream,
};

/// A participant stays for this long after its last session, in ms, so that a reconnect is no leave and join.
const RECONNECT_MS: u64 = 3_000;
/// The same after an HLS request: players request a playlist at least once per segment.
pub(crate) const HLS_MS: u64 = 15_000;

/// A participant has joined or left, or a stream has started or ended. Times are Unix ms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Its first session at this edge began.
    Joined {
        /// The subject of its token.
        identity: String,
        /// The token's `name`; may be empty.
        name: String,
        /// When.
        at_ms: u64,
    },
    /// Its last session at this edge ended.
    Left {
        /// The subject of its token.
        identity: String,
        /// When.
        at_ms: u64,
        /// `disconnected`, `removed` or `room_ended`.
        reason: &'static str,
    },
    /// A publisher at this edge began.
    StreamStarted {
        /// Its stream.
        stream: Stream,
        /// The subject of its token; may be empty.
        identity: String,
        /// When.
        at_ms: u64,
    },
    /// It ended.
    StreamEnded {
        /// Its stream.
        stream: Stream,
        /// When.
        at_ms: u64,
        /// As for a participant, or `stream_stopped`.
        reason: &'static str,
    },
}

/// What other edges have of a room, or of a tenant.
#[derive(Debug, Default)]
pub(crate) struct Elsewhere {
    pub participants: u32,
    pub bps: u64,
    /// The [`hash`]es of a room's participants.
    pub identities: HashSet<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct Participants {
    by_identity: BTreeMap<String, Participant>,
    elsewhere: Elsewhere,
    /// Participants that are here and elsewhere.
    in_both: u32,
    last_session: u64,
}

#[derive(Debug)]
struct Participant {
    name: String,
    joined_ms: u64,
    marks: Marks,
    sessions: Vec<Session>,
    /// The participants at all edges when it joined.
    before: u32,
    /// When a session ended last.
    seen_ms: u64,
    /// Until when it counts as an HLS viewer.
    hls_until_ms: u64,
}

#[derive(Debug)]
struct Session {
    id: u64,
    protocol: &'static str,
    published: Option<Stream>,
}

fn hash(identity: &str) -> u64 {
    fnv1a(FNV_OFFSET, identity.bytes())
}

impl Participant {
    /// Whether the room was ended or the identity removed since it joined.
    fn check(&self, identity: &str, control: &RoomControl) -> Result<(), Denied> {
        self.marks.check(Marks::new(control, identity, None))
    }

    /// Its leave, if that is due.
    fn leave(&self, identity: &str, control: &RoomControl, now_ms: u64) -> Option<Change> {
        let is_idle = self.sessions.is_empty();
        let reason = match self.check(identity, control) {
            Err(denied) => denied.slug(),
            Ok(()) if is_idle && now_ms >= self.hls_until_ms.max(self.seen_ms + RECONNECT_MS) => {
                "disconnected"
            }
            Ok(()) => return None,
        };
        Some(Change::Left {
            identity: identity.to_owned(),
            at_ms: if is_idle { self.seen_ms } else { now_ms },
            reason,
        })
    }
}

impl Participants {
    /// Their number here.
    pub fn count(&self) -> u32 {
        self.by_identity.len() as u32
    }

    /// The number of those that have a session here, or play HLS.
    pub fn connected(&self, now_ms: u64) -> u64 {
        let is_connected = |it: &&Participant| !it.sessions.is_empty() || now_ms < it.hls_until_ms;
        self.by_identity.values().filter(is_connected).count() as u64
    }

    /// Their number at all edges.
    pub fn total(&self) -> u32 {
        self.count()
            .saturating_add(self.elsewhere.participants)
            .saturating_sub(self.in_both)
    }

    /// Whether the identity is a participant at any edge.
    pub fn contains(&self, identity: &str) -> bool {
        self.by_identity.contains_key(identity)
            || self.elsewhere.identities.contains(&hash(identity))
    }

    pub fn hashes(&self) -> impl Iterator<Item = u64> {
        self.by_identity.keys().map(|it| hash(it))
    }

    pub fn set_elsewhere(&mut self, elsewhere: Elsewhere) {
        self.in_both = match elsewhere.identities.is_empty() {
            true => 0,
            false => self
                .hashes()
                .filter(|it| elsewhere.identities.contains(it))
                .count() as u32,
        };
        self.elsewhere = elsewhere;
    }

    /// Begins a session, and returns its number.
    pub fn open(
        &mut self,
        access: &Access,
        (protocol, published): (&'static str, Option<Stream>),
        control: &RoomControl,
        now_ms: u64,
        mut notify: impl FnMut(Change),
    ) -> u64 {
        let identity = &access.identity;
        let known = self.by_identity.get(identity);
        if let Some(left) = known.and_then(|it| it.leave(identity, control, now_ms)) {
            self.by_identity.remove(identity);
            notify(left);
        }
        // Somebody who comes from another edge is among them.
        let before = self.total().saturating_sub(self.contains(identity).into());
        let participant = self.by_identity.entry(identity.clone()).or_insert_with(|| {
            self.in_both += u32::from(self.elsewhere.identities.contains(&hash(identity)));
            notify(Change::Joined {
                identity: identity.clone(),
                name: access.name.clone(),
                at_ms: now_ms,
            });
            Participant {
                name: access.name.clone(),
                joined_ms: now_ms,
                marks: Marks::new(control, identity, None),
                sessions: Vec::new(),
                before,
                seen_ms: now_ms,
                hls_until_ms: 0,
            }
        });
        self.last_session += 1;
        let id = self.last_session;
        participant.sessions.push(Session {
            id,
            protocol,
            published,
        });
        id
    }

    /// Ends a session.
    pub fn close(&mut self, identity: &str, session: u64, now_ms: u64) {
        if let Some(participant) = self.by_identity.get_mut(identity)
            && let Some(at) = participant.sessions.iter().position(|it| it.id == session)
        {
            participant.seen_ms = now_ms;
            if participant.sessions.swap_remove(at).protocol == "hls" {
                participant.hls_until_ms = participant.hls_until_ms.max(now_ms + HLS_MS);
            }
        }
    }

    /// How many there were at all edges when the identity joined; for anybody else, how many there are now.
    pub fn before(&self, identity: &str) -> u32 {
        let known = self.by_identity.get(identity);
        known.map_or_else(|| self.total(), |it| it.before)
    }

    /// Keeps a viewer whose next HLS request comes only at `due_ms`.
    pub fn expect_hls_request(&mut self, identity: &str, due_ms: u64) {
        if let Some(participant) = self.by_identity.get_mut(identity) {
            participant.hls_until_ms = participant.hls_until_ms.max(due_ms + HLS_MS);
        }
    }

    /// Removes those who have left.
    pub fn sweep(&mut self, control: &RoomControl, now_ms: u64, mut notify: impl FnMut(Change)) {
        self.by_identity.retain(|identity, it| {
            it.leave(identity, control, now_ms)
                .map(&mut notify)
                .is_none()
        });
    }

    /// At most `limit` participants whose identities come after `after`.
    pub fn page(
        &self,
        control: &RoomControl,
        after: &str,
        limit: usize,
        now_ms: u64,
    ) -> Vec<control::Participant> {
        let rest = self
            .by_identity
            .range::<str, _>((Bound::Excluded(after), Bound::Unbounded));
        let present = rest.filter(|(identity, it)| it.check(identity, control).is_ok());
        let view = |(identity, it): (&String, &Participant)| {
            let hls = (now_ms < it.hls_until_ms).then_some("hls");
            let mut protocols: Vec<_> = it
                .sessions
                .iter()
                .map(|it| it.protocol)
                .chain(hls)
                .collect();
            protocols.sort_unstable();
            protocols.dedup();
            let streams = it.sessions.iter().filter_map(|it| it.published.as_ref());
            control::Participant {
                identity: identity.clone(),
                name: it.name.clone(),
                joined_ms: it.joined_ms,
                protocols: protocols.into_iter().map(Into::into).collect(),
                streams: streams.map(ToString::to_string).collect(),
            }
        };
        present.take(limit).map(view).collect()
    }
}

#[cfg(test)]
mod tests {
    use longspan_proto::ids::{RoomName, Tenant};

    use super::*;

    fn open(
        all: &mut Participants,
        identity: &str,
        protocol: &'static str,
        now_ms: u64,
    ) -> (u64, Vec<Change>) {
        let room = RoomName {
            tenant: Tenant::default_tenant(),
            room: "math".parse().unwrap(),
        };
        let (access, mut changes) = (
            Access::without_grants(room, identity.into(), None),
            Vec::new(),
        );
        let id = all.open(
            &access,
            (protocol, None),
            &RoomControl::default(),
            now_ms,
            |it| changes.push(it),
        );
        (id, changes)
    }

    fn sweep(all: &mut Participants, control: &RoomControl, now_ms: u64) -> Vec<Change> {
        let mut changes = Vec::new();
        all.sweep(control, now_ms, |it| changes.push(it));
        changes
    }

    #[test]
    fn a_reconnect_and_the_pause_between_hls_requests_are_no_leave() {
        let (mut all, control) = (Participants::default(), RoomControl::default());
        let (first, changes) = open(&mut all, "anna", "ws", 0);
        assert!(matches!(changes[..], [Change::Joined { at_ms: 0, .. }]));
        all.close("anna", first, 100);
        let (second, changes) = open(&mut all, "anna", "hls", 99 + RECONNECT_MS);
        assert_eq!(changes, []);
        all.close("anna", second, 4_000);
        assert_eq!(sweep(&mut all, &control, 3_999 + HLS_MS), []);
        let left = Change::Left {
            identity: "anna".into(),
            at_ms: 4_000,
            reason: "disconnected",
        };
        assert_eq!(sweep(&mut all, &control, 4_000 + HLS_MS), [left]);
    }

    #[test]
    fn a_viewer_at_a_cdn_keeps_its_place_until_its_renewal_is_overdue() {
        let (mut all, control) = (Participants::default(), RoomControl::default());
        let (anna, ben) = (
            open(&mut all, "anna", "ws", 0).0,
            open(&mut all, "ben", "hls", 0).0,
        );
        all.expect_hls_request("ben", 60_000);
        all.close("anna", anna, 0);
        all.close("ben", ben, 0);
        assert_eq!(["anna", "ben", "chen"].map(|it| all.before(it)), [0, 1, 2]);
        sweep(&mut all, &control, 59_999 + HLS_MS);
        assert_eq!((all.count(), all.before("ben")), (1, 1));
        sweep(&mut all, &control, 60_000 + HLS_MS);
        assert_eq!(all.count(), 0);
    }

    #[test]
    fn everybody_leaves_at_once_when_the_room_ends() {
        let mut all = Participants::default();
        open(&mut all, "anna", "ws", 0);
        let ended = RoomControl {
            ended_ms: 1,
            ..RoomControl::default()
        };
        assert_eq!(all.page(&ended, "", 10, 1), []);
        assert!(matches!(
            sweep(&mut all, &ended, 1)[..],
            [Change::Left {
                reason: "room_ended",
                ..
            }]
        ));
    }

    #[test]
    fn somebody_at_two_edges_counts_once() {
        let mut all = Participants::default();
        open(&mut all, "anna", "ws", 0);
        let identities = ["anna", "ben", "chen"].map(hash).into();
        all.set_elsewhere(Elsewhere {
            participants: 3,
            bps: 0,
            identities,
        });
        assert!(all.contains("ben") && !all.contains("dora"));
        open(&mut all, "ben", "flv", 0);
        assert_eq!(all.total(), 3);
        open(&mut all, "dora", "flv", 0);
        assert_eq!(all.total(), 4);
    }
}
