//! Who is in one room at this edge, by any protocol. Pure: the time is an argument.
//!
//! Everything that names or counts users is a view of it: events and attendance ([`Change`]), the operator API and
//! quotas (all participants), presence and LiveKit's list ([members](Roster::members)).

mod early;
mod standing;

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    ops::Bound,
};

use bytes::Bytes;
use longspan_access::{auth::Denied, control::Marks};
use longspan_proto::{
    control::{self, RoomControl},
    hash::{FNV_OFFSET, fnv1a},
    ids::Stream,
    own_stream::is_owner,
    user_token::Role,
};

pub(crate) use self::early::EarlyChanges;
pub use self::standing::{Standing, Target};

/// A participant or member stays for this long after its last session, in ms, so that a reconnect is no leave and join.
const RECONNECT_MS: u64 = 3_000;
/// The same after an HLS request: players request a playlist at least once per segment.
pub(crate) const HLS_MS: u64 = 15_000;
/// The users who have left and whose ranks are remembered. When it is full, only the teachers are kept.
const MAX_FORMER: usize = 10_000;

/// A participant has joined or left, or a stream has started or ended. Times are Unix ms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Its first session at this edge began.
    Joined {
        /// As `RoomEvent.livekit`.
        livekit: Bytes,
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
        /// As `RoomEvent.livekit`.
        livekit: Bytes,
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

/// See the [module](self).
#[derive(Debug, Default)]
pub struct Roster {
    by_identity: BTreeMap<String, Participant>,
    /// Its entries that are [guests](Session::is_guest) or agents.
    uncounted: u32,
    members: MemberCounts,
    elsewhere: Elsewhere,
    /// Participants that are here and elsewhere.
    in_both: u32,
    /// The ranks of those who have left, and when they joined, by [`hash`].
    former: HashMap<u64, (Option<Role>, u64)>,
    /// When somebody who has left was last here.
    pub(crate) left_ms: u64,
    last_session: u64,
}

/// What a user does in a room, on one connection.
#[derive(Debug, Clone, Default)]
pub struct Session {
    /// The [name](crate::Protocol::name) of its protocol.
    pub protocol: &'static str,
    /// The stream that it publishes.
    pub published: Option<Stream>,
    /// The [rank](longspan_access::auth::Access::rank) of its token.
    pub rank: Option<Role>,
    /// Whether it makes the user a member whom others see.
    pub is_listed: bool,
    /// The user has no token, and a random name in place of an identity. A guest is no participant.
    pub is_guest: bool,
    /// The user is one of LiveKit's agents, which no limit counts.
    pub is_agent: bool,
    /// As `RoomEvent.livekit`.
    pub livekit: Bytes,
}

/// A user whom the others in the room see.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Member<'a> {
    /// The subject of its token, or a guest's name.
    pub identity: &'a str,
    /// The token's `name`; may be empty.
    pub name: &'a str,
    /// The protocol of a session that lists it, or of the last one.
    pub protocol: &'static str,
    /// When it joined, Unix ms.
    pub joined_ms: u64,
}

/// Sums over a roster's members. They change whenever one joins or leaves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MemberCounts {
    /// Those who are here.
    pub present: u64,
    /// The bytes of their identities.
    pub bytes: usize,
    /// All leaves so far.
    pub leaves: u64,
}

#[derive(Debug)]
struct Participant {
    name: String,
    is_guest: bool,
    is_counted: bool,
    /// The highest of its sessions.
    rank: Option<Role>,
    joined_ms: u64,
    /// None until the room's control is known.
    marks: Option<Marks>,
    /// With their numbers.
    sessions: Vec<(u64, Session)>,
    /// While it is a member: by which protocol, and until when.
    listed: Option<(&'static str, u64)>,
    /// The participants at all edges when it joined.
    before: u32,
    /// When a session ended last.
    seen_ms: u64,
    /// Until when it counts as an HLS viewer.
    hls_until_ms: u64,
}

fn hash(identity: &str) -> u64 {
    fnv1a(FNV_OFFSET, identity.bytes())
}

impl Participant {
    /// Whether the room was ended or the identity removed since it joined.
    fn check(&self, identity: &str, control: &RoomControl) -> Result<(), Denied> {
        match self.marks.filter(|_| !self.is_guest) {
            Some(marks) => marks.check(Marks::new(control, identity, None, self.joined_ms)),
            None => Ok(()),
        }
    }

    /// Its leave, if that is due.
    fn leave(
        &mut self,
        identity: &str,
        control: Option<&RoomControl>,
        now_ms: u64,
    ) -> Option<Change> {
        self.marks = self
            .marks
            .or_else(|| Some(Marks::new(control?, identity, None, self.joined_ms)));
        let is_idle = self.sessions.is_empty();
        let reason = match control.map_or(Ok(()), |it| self.check(identity, it)) {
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

impl MemberCounts {
    fn unlist(&mut self, identity: &str, participant: &mut Participant) {
        if participant.listed.take().is_some() {
            self.present -= 1;
            self.bytes -= identity.len();
            self.leaves += 1;
        }
    }
}

impl Roster {
    /// The members, by identity.
    pub fn members(&self) -> impl Iterator<Item = Member<'_>> {
        self.by_identity.iter().filter_map(|(identity, it)| {
            Some(Member {
                identity,
                name: &it.name,
                protocol: it.listed?.0,
                joined_ms: it.joined_ms,
            })
        })
    }

    /// Sums over the members, in constant time.
    pub fn member_counts(&self) -> MemberCounts {
        self.members
    }

    fn participants(&self) -> impl Iterator<Item = (&String, &Participant)> {
        self.by_identity.iter().filter(|(_, it)| !it.is_guest)
    }

    /// The number of participants here.
    pub(crate) fn count(&self) -> u32 {
        self.by_identity.len() as u32 - self.uncounted
    }

    /// The number of those that have a session here, or play HLS.
    pub(crate) fn connected(&self, now_ms: u64) -> u64 {
        let is_connected =
            |(_, it): &(_, &Participant)| !it.sessions.is_empty() || now_ms < it.hls_until_ms;
        self.participants().filter(is_connected).count() as u64
    }

    /// Their number at all edges.
    pub(crate) fn total(&self) -> u32 {
        self.count()
            .saturating_add(self.elsewhere.participants)
            .saturating_sub(self.in_both)
    }

    /// Whether the identity is a participant at any edge.
    pub(crate) fn contains(&self, identity: &str) -> bool {
        self.by_identity.contains_key(identity)
            || self.elsewhere.identities.contains(&hash(identity))
    }

    /// The number of an identity's sessions.
    pub(crate) fn sessions(&self, identity: &str) -> usize {
        self.by_identity
            .get(identity)
            .map_or(0, |it| it.sessions.len())
    }

    /// What this edge knows of an identity, or of those who own or publish a stream.
    pub(crate) fn standing(&self, target: &Target) -> Standing {
        let mut standing = Standing::default();
        for (identity, it) in self.participants() {
            let is_meant = match target {
                Target::Identity(meant) => identity == meant,
                Target::Stream(stream) => {
                    let is_owner = is_owner(stream, identity);
                    standing.has_owner |= is_owner;
                    let mut published = it.sessions.iter().flat_map(|(_, it)| &it.published);
                    is_owner || published.any(|published| **published == **stream)
                }
            };
            standing.has_teacher |= it.rank == Some(Role::Teacher);
            if is_meant {
                standing.add_visit(it.rank, it.joined_ms);
            }
        }
        if let (Target::Identity(identity), None) = (target, standing.rank())
            && let Some((rank, joined_ms)) = self.former.get(&hash(identity))
        {
            standing.add_visit(*rank, *joined_ms);
        }
        standing
    }

    pub(crate) fn hashes(&self) -> impl Iterator<Item = u64> {
        self.by_identity
            .iter()
            .filter(|(_, it)| it.is_counted)
            .map(|(it, _)| hash(it))
    }

    pub(crate) fn set_elsewhere(&mut self, elsewhere: Elsewhere) {
        self.in_both = match elsewhere.identities.is_empty() {
            true => 0,
            false => self
                .hashes()
                .filter(|it| elsewhere.identities.contains(it))
                .count() as u32,
        };
        self.elsewhere = elsewhere;
    }

    /// Begins a session, and returns its number. `control` is None while it is not known.
    pub fn open(
        &mut self,
        (identity, name): (&str, &str),
        session: Session,
        control: Option<&RoomControl>,
        now_ms: u64,
        mut notify: impl FnMut(Change),
    ) -> u64 {
        let known = self.by_identity.get_mut(identity);
        if let Some(left) = known.and_then(|it| it.leave(identity, control, now_ms)) {
            self.remove(identity, left, &mut notify);
        }
        // Somebody who comes from another edge is among them.
        let before = self.total().saturating_sub(self.contains(identity).into());
        let participant = self.by_identity.entry(identity.into()).or_insert_with(|| {
            let is_counted = !session.is_guest && !session.is_agent;
            self.uncounted += u32::from(!is_counted);
            if !session.is_guest {
                self.in_both += u32::from(self.elsewhere.identities.contains(&hash(identity)));
                notify(Change::Joined {
                    livekit: session.livekit.clone(),
                    identity: identity.into(),
                    name: name.into(),
                    at_ms: now_ms,
                });
            }
            Participant {
                name: name.into(),
                is_guest: session.is_guest,
                is_counted,
                rank: None,
                joined_ms: now_ms,
                marks: control.map(|it| Marks::new(it, identity, None, now_ms)),
                sessions: Vec::new(),
                listed: None,
                before,
                seen_ms: now_ms,
                hls_until_ms: 0,
            }
        });
        participant.rank = participant.rank.max(session.rank);
        let listed = (session.protocol, u64::MAX);
        if session.is_listed && participant.listed.replace(listed).is_none() {
            self.members.present += 1;
            self.members.bytes += identity.len();
        }
        self.last_session += 1;
        participant.sessions.push((self.last_session, session));
        self.last_session
    }

    /// Ends the session with this number.
    pub fn close(&mut self, identity: &str, number: u64, now_ms: u64) {
        if let Some(participant) = self.by_identity.get_mut(identity)
            && let Some(at) = participant.sessions.iter().position(|it| it.0 == number)
        {
            participant.seen_ms = now_ms;
            let (_, closed) = participant.sessions.swap_remove(at);
            if closed.protocol == "hls" {
                participant.hls_until_ms = participant.hls_until_ms.max(now_ms + HLS_MS);
            }
            if closed.is_listed {
                let other = participant.sessions.iter().find(|(_, it)| it.is_listed);
                participant.listed = Some(match other {
                    Some((_, other)) => (other.protocol, u64::MAX),
                    None => (closed.protocol, now_ms + RECONNECT_MS),
                });
            }
        }
    }

    /// How many there were at all edges when the identity joined; for anybody else, how many there are now.
    pub(crate) fn before(&self, identity: &str) -> u32 {
        let known = self.by_identity.get(identity);
        known.map_or_else(|| self.total(), |it| it.before)
    }

    /// Keeps a viewer whose next HLS request comes only at `due_ms`.
    pub(crate) fn expect_hls_request(&mut self, identity: &str, due_ms: u64) {
        if let Some(participant) = self.by_identity.get_mut(identity) {
            participant.hls_until_ms = participant.hls_until_ms.max(due_ms + HLS_MS);
        }
    }

    /// Removes those who have left.
    pub fn sweep(
        &mut self,
        control: Option<&RoomControl>,
        now_ms: u64,
        mut notify: impl FnMut(Change),
    ) {
        let mut gone = Vec::new();
        for (identity, it) in &mut self.by_identity {
            if let Some(left) = it.leave(identity, control, now_ms) {
                gone.push((identity.clone(), left));
            } else if it.listed.is_some_and(|(_, until_ms)| now_ms >= until_ms) {
                self.members.unlist(identity, it);
            }
        }
        for (identity, left) in gone {
            self.remove(&identity, left, &mut notify);
        }
    }

    fn remove(&mut self, identity: &str, left: Change, notify: impl FnOnce(Change)) {
        if let Some(mut participant) = self.by_identity.remove(identity) {
            self.members.unlist(identity, &mut participant);
            self.uncounted -= u32::from(!participant.is_counted);
            if self.former.len() >= MAX_FORMER {
                let teachers = self
                    .former
                    .drain()
                    .filter(|(_, (rank, _))| *rank == Some(Role::Teacher));
                self.former = teachers.take(MAX_FORMER / 2).collect();
            }
            self.left_ms = self.left_ms.max(participant.seen_ms);
            if !participant.is_guest {
                let (rank, joined_ms) = self.former.entry(hash(identity)).or_default();
                (*rank, *joined_ms) = (participant.rank.or(*rank), participant.joined_ms);
                notify(left);
            }
        }
    }

    /// At most `limit` participants whose identities come after `after`.
    pub(crate) fn page(
        &self,
        control: &RoomControl,
        after: &str,
        limit: usize,
        now_ms: u64,
    ) -> Vec<control::Participant> {
        let rest = self
            .by_identity
            .range::<str, _>((Bound::Excluded(after), Bound::Unbounded));
        let present =
            rest.filter(|(identity, it)| !it.is_guest && it.check(identity, control).is_ok());
        let view = |(identity, it): (&String, &Participant)| {
            let hls = (now_ms < it.hls_until_ms).then_some("hls");
            let mut protocols: Vec<_> = it
                .sessions
                .iter()
                .map(|(_, it)| it.protocol)
                .chain(hls)
                .collect();
            protocols.sort_unstable();
            protocols.dedup();
            let streams = it
                .sessions
                .iter()
                .filter_map(|(_, it)| it.published.as_ref());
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
mod tests;
