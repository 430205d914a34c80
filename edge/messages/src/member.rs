//! The protocol state of one member's connection. Pure.
//!
//! Contract: call [`Member::receive`] for each message of the member, [`Member::answer`] for each
//! answer of the leader, [`Member::poll`] when the room may have something new, and
//! [`Member::handle_timeout`] at [`Member::poll_timeout`]. Perform the returned [`Action`]s in
//! order.

mod backlog;
mod delivery;
mod limits;

use std::sync::Arc;

use longspan_access::grants::{self, Forbidden};
use longspan_proto::{
    ids::{RoomName, SessionId},
    time::Time,
    user_token::Role,
    wire::{
        envelope::{Class, Envelope},
        room::{Answer, Request},
    },
};
use longspan_rooms::metrics::rejected;

use super::{
    goaway::GoAway,
    permissions::{Permissions, is_about_self, leaves_stage},
    rate::Rate,
    view::{Batch, Cursor, Next, View},
    wire::{self, Body, Incoming, Invalid, Outgoing, Publish, Resume},
};

use self::backlog::Backlog;
pub use self::limits::Limits;

/// Most messages in one batch, ordered and ephemeral ones together.
const BATCH: usize = 128;
/// Approximate bytes in one batch.
const BATCH_BYTES: usize = 16 << 10;

/// What to do for a member.
#[derive(Debug)]
pub enum Action {
    /// Send this message to the member.
    Send(Outgoing),
    /// Send this part of the state to the member.
    SendState(wire::StatePart),
    /// Send these messages of the room to the member.
    Deliver(Batch),
    /// Send a request to the leader of the room's log.
    AskLeader {
        /// A request to send before it, which has no answer.
        preceding: Option<Request>,
        /// The request.
        request: Box<Request>,
    },
    /// Send a WebSocket ping.
    Ping,
    /// Count a gap: the member missed messages.
    CountGap,
    /// Withdraw the permission to publish that came with its place on the stage.
    LeaveStage,
    /// Close the connection, after sending what came before.
    Close {
        /// The WebSocket close code (RFC 6455 §7.4.1).
        code: u16,
        /// The error's slug, for programs.
        slug: &'static str,
        /// The error, for people.
        message: String,
    },
}

/// A policy was violated (RFC 6455 §7.4.1).
pub const CLOSE_POLICY: u16 = 1008;
/// The edge is going away (RFC 6455 §7.4.1).
pub const CLOSE_AWAY: u16 = 1001;

/// See the [module](self).
#[derive(Debug)]
pub struct Member {
    name: Arc<str>,
    room: RoomName,
    permissions: Permissions,
    /// What the others learn of its token.
    introduction: Option<Body>,
    /// It may publish only [about itself](is_about_self), whatever its grants.
    is_muted: bool,
    limits: Limits,
    phase: Phase,
    /// What the member gets before the messages at its cursor.
    backlog: Backlog,
    /// The poll's totals that it has got last.
    totals: Option<Arc<wire::Event>>,
    connected_at: Time,
    last_received: Time,
    last_ping: Time,
    /// The first ping since then. Silence counts only after it, since this process may have been paused.
    first_ping: Time,
    rate: Rate,
    unanswered: usize,
    errors: u32,
    gaps: Vec<Time>,
    /// See [`Cursor::skipping`].
    skips: bool,
    /// See [`Member::with_history`].
    history: bool,
    /// The highest message number that the leader has acknowledged.
    acknowledged: u64,
    /// The highest message number that was forwarded to the leader.
    last_forwarded: u64,
    /// Numbers after it that this edge refused: the first and the last.
    refused_range: Option<(u64, u64)>,
    /// Both before the last message was forwarded, in case the hub cannot queue it.
    before_last: (u64, Option<(u64, u64)>),
}

#[derive(Debug)]
enum Phase {
    /// Waiting for the member's hello.
    New,
    /// Waiting for the leader to say which messages of the session it holds.
    Resuming(Hello),
    /// Waiting for the room's state.
    Joining(Hello),
    Joined {
        session: SessionId,
        cursor: Cursor,
    },
    Closed,
}

#[derive(Debug, Clone)]
struct Hello {
    session: SessionId,
    resume: Option<Resume>,
    since: Time,
    /// The member was told that the room is not available yet.
    is_reported: bool,
}

impl Hello {
    /// Whether the member has seen newer messages of the same log than this edge.
    fn is_ahead_of(&self, view: &View) -> bool {
        self.resume.as_ref().is_some_and(|resume| {
            let same = resume
                .log
                .as_ref()
                .is_none_or(|log| *log == view.log_name());
            same && resume.seq > view.seq()
        })
    }
}

impl Member {
    /// A new connection of the member `name`.
    pub fn new(
        now: Time,
        limits: Limits,
        room: RoomName,
        name: Arc<str>,
        permissions: Permissions,
    ) -> Member {
        Member {
            name,
            room,
            permissions,
            is_muted: false,
            introduction: None,
            phase: Phase::New,
            backlog: Backlog::default(),
            totals: None,
            connected_at: now,
            last_received: now,
            last_ping: now,
            first_ping: now,
            rate: Rate::new(limits.rate, limits.burst),
            unanswered: 0,
            errors: 0,
            gaps: Vec::new(),
            skips: false,
            history: false,
            acknowledged: 0,
            last_forwarded: 0,
            refused_range: None,
            before_last: (0, None),
            limits,
        }
    }

    /// Sets the `name` in its token, which may be empty, and its rank.
    pub fn with_introduction(mut self, name: &str, rank: Option<Role>) -> Member {
        /// Characters beyond these are left out.
        const SHOWN: usize = 100;
        let name =
            (!name.is_empty()).then(|| ("name", String::from_iter(name.chars().take(SHOWN))));
        let role = rank
            .filter(|rank| rank.teaches())
            .map(|rank| ("role", rank.name().to_owned()));
        let fields = name.into_iter().chain(role);
        let body =
            serde_json::Map::from_iter(fields.map(|(key, value)| (key.into(), value.into())));
        self.introduction = (!body.is_empty())
            .then(|| serde_json::from_value(body.into()).ok())
            .flatten();
        self
    }

    /// The body of a message with the topic or a key of [`grants::NAME`]. None if it is not the member's own.
    fn own_name(&self, publish: &Publish) -> Option<&Body> {
        let is_own = publish.key == Some(format!("{}/{}", grants::NAME, self.name));
        let is_valid = is_own && publish.topic == grants::NAME && publish.class == Class::State;
        self.introduction.as_ref().filter(|_| is_valid)
    }

    /// Forbids or allows publishing.
    pub(crate) fn set_muted(&mut self, is_muted: bool) {
        self.is_muted = is_muted;
    }

    /// Whether the member accepts that repeated state is left out while it lags
    /// ([`Cursor::skipping`]).
    pub fn skipping(self, skips: bool) -> Member {
        Member { skips, ..self }
    }

    /// Whether the welcome has the room's newest `log` messages ([`View::history`]).
    pub fn with_history(self, history: bool) -> Member {
        Member { history, ..self }
    }

    /// The member's name, once it has joined.
    pub fn joined_name(&self) -> Option<&Arc<str>> {
        matches!(self.phase, Phase::Joined { .. }).then_some(&self.name)
    }

    /// The member's position in the room, once it has joined and got everything before it.
    pub fn cursor(&self) -> Option<Cursor> {
        match &self.phase {
            Phase::Joined { cursor, .. } if self.backlog.is_empty() => Some(*cursor),
            _ => None,
        }
    }

    /// The hub has sent the member everything up to this position.
    pub fn set_cursor(&mut self, to: Cursor) {
        if let Phase::Joined { cursor, .. } = &mut self.phase {
            *cursor = to;
        }
    }

    /// The connection is alive: a ping or pong frame arrived.
    pub fn keep_alive(&mut self, now: Time) {
        self.last_received = now;
    }

    /// Handles a message of the member.
    pub fn receive(
        &mut self,
        now: Time,
        message: Result<Incoming, Invalid>,
        view: &View,
    ) -> Vec<Action> {
        self.last_received = now;
        match message {
            Err(invalid) => self.refuse(invalid.n, invalid.slug, invalid.message, invalid.limit),
            Ok(Incoming::Ping) if self.rate.allows(now) => vec![Action::Send(Outgoing::Pong)],
            Ok(Incoming::Ping) => self.rate_limited(None),
            Ok(Incoming::Hello { session, resume }) => self.hello(now, session, resume),
            Ok(Incoming::Publish(publish)) => self.publish(now, publish, view),
        }
    }

    fn hello(&mut self, now: Time, session: SessionId, resume: Option<Resume>) -> Vec<Action> {
        if !matches!(self.phase, Phase::New) {
            return self.refuse(
                None,
                "hello_again",
                "send hello only once, at the start of a connection".into(),
                None,
            );
        }
        let hello = Hello {
            session,
            resume,
            since: now,
            is_reported: false,
        };
        if hello.resume.is_none() {
            // A member that has seen nothing of the room has no unacknowledged messages in it
            // either.
            self.phase = Phase::Joining(hello);
            return Vec::new();
        }
        self.phase = Phase::Resuming(hello);
        vec![Action::AskLeader {
            preceding: None,
            request: Box::new(Request::QueryHeld { session }),
        }]
    }

    fn publish(&mut self, now: Time, mut publish: Publish, view: &View) -> Vec<Action> {
        let n = publish.n;
        let Phase::Joined { session, .. } = self.phase else {
            let why = "send hello and wait for the welcome first".into();
            return self.refuse(None, "not_joined", why, None);
        };
        let key = publish.key.as_deref();
        if publish.topic == grants::NAME
            || key.is_some_and(|key| key.split('/').next() == Some(grants::NAME))
        {
            let Some(body) = self.own_name(&publish) else {
                let why = format!(
                    "{} is reserved for the name in the member's own token",
                    grants::NAME
                );
                return self.refuse(Some(n), "forbidden_key", why, None);
            };
            publish.body = body.to_bytes();
        } else if let Err(forbidden) = self.check(session, &publish, view) {
            return self.refuse(Some(n), forbidden.slug(), forbidden.to_string(), None);
        }
        if !self.rate.allows(now) {
            return self.rate_limited(Some(n));
        }
        if self.unanswered >= self.limits.unanswered {
            let limit = self.limits.unanswered;
            let why =
                format!("the limit of {limit} unacknowledged messages is reached; retry later");
            return self.refuse(Some(n), "too_many_unanswered", why, Some(limit as u64));
        }
        self.unanswered += 1;
        self.before_last = (self.last_forwarded, self.refused_range);
        // In breakout groups a member speaks without a place.
        let leaves = leaves_stage(&self.name, &publish)
            && !(self.permissions.is_staff || view.has_groups())
            && !self.is_committed(session, n, view);
        let forward = Action::AskLeader {
            preceding: self.pass_over(session, n),
            request: Box::new(Request::Publish(Envelope {
                room: self.room.clone(),
                session,
                n,
                class: publish.class,
                topic: publish.topic,
                key: publish.key,
                expected: publish.expected,
                revision: 0,
                from: self.name.to_string(),
                recipient: None,
                at: 0,
                seq: 0,
                body: publish.body,
            })),
        };
        let withdrawal = leaves.then_some(Action::LeaveStage);
        [forward].into_iter().chain(withdrawal).collect()
    }

    fn is_committed(&self, session: SessionId, n: u64, view: &View) -> bool {
        n <= self.acknowledged || view.has_reached(session, n)
    }

    fn check(&self, session: SessionId, publish: &Publish, view: &View) -> Result<(), Forbidden> {
        let is_committed = || self.is_committed(session, publish.n, view);
        match self.is_muted && !is_about_self(&self.name, publish) {
            true => Err(Forbidden::Everything),
            false => self
                .permissions
                .check(&self.name, publish, view, is_committed),
        }
    }

    /// Gives up the numbers below `n` that were refused here. The leader has to know before it gets
    /// `n`, or it would wait for them.
    fn pass_over(&mut self, session: SessionId, n: u64) -> Option<Request> {
        self.last_forwarded = self.last_forwarded.max(n);
        let (first, last) = self.refused_range.take()?;
        // Higher ones may still be sent again.
        self.refused_range = (last > n).then_some((first.max(n + 1), last));
        let last = last.min(n.saturating_sub(1));
        (first <= last).then_some(Request::Skip {
            session,
            first,
            last,
        })
    }

    fn rate_limited(&mut self, n: Option<u64>) -> Vec<Action> {
        let Limits { rate, burst, .. } = self.limits;
        let why =
            format!("rate limit exceeded: {rate} messages per second, with bursts of {burst}");
        self.refuse(n, "rate_limited", why, Some(rate.into()))
    }

    fn refuse(
        &mut self,
        n: Option<u64>,
        slug: &'static str,
        message: String,
        limit: Option<u64>,
    ) -> Vec<Action> {
        if let Some(n) = n {
            let next = self
                .refused_range
                .map_or(self.last_forwarded, |(_, last)| last)
                + 1;
            if n == next {
                let first = self.refused_range.map_or(n, |(first, _)| first);
                self.refused_range = Some((first, n));
            }
        }
        rejected(slug);
        let mut actions = vec![Action::Send(Outgoing::Err {
            n,
            error: slug.into(),
            message,
            limit,
        })];
        self.errors += 1;
        if self.errors > self.limits.errors {
            let limit = self.limits.errors;
            actions.push(self.close(
                CLOSE_POLICY,
                "too_many_errors",
                format!("{limit} consecutive messages were rejected"),
            ));
        }
        actions
    }

    fn close(&mut self, code: u16, slug: &'static str, message: String) -> Action {
        self.phase = Phase::Closed;
        Action::Close {
            code,
            slug,
            message,
        }
    }

    /// Handles the leader's answer to a request of this member.
    pub fn answer(&mut self, answer: Answer) -> Vec<Action> {
        let send = match answer {
            Answer::Acked { n, seq, .. } => {
                self.answered();
                self.errors = 0;
                self.acknowledged = self.acknowledged.max(n);
                Outgoing::Ack {
                    n,
                    seq: (seq > 0).then_some(seq),
                }
            }
            Answer::Refused { n: 0, .. } => {
                self.resume_from(0);
                Outgoing::Err {
                    n: None,
                    error: "session_expired".into(),
                    message: "the session has expired; create a new one".into(),
                    limit: None,
                }
            }
            Answer::Refused {
                n,
                slug,
                message,
                limit,
                ..
            } => {
                self.answered();
                Outgoing::Err {
                    n: Some(n),
                    error: slug,
                    message,
                    limit,
                }
            }
            Answer::Held { n, .. } => {
                self.resume_from(n);
                return Vec::new();
            }
            // Answers the presence reporter, not a member.
            Answer::RosterHeld { .. } => return Vec::new(),
        };
        vec![Action::Send(send)]
    }

    /// No leader answered in time; `why`, if it is known.
    pub fn unavailable(&mut self, n: u64, why: Option<String>) -> Vec<Action> {
        if n == 0 {
            // The number in the welcome is only a hint: the leader recognises repeated messages by
            // itself.
            self.resume_from(0);
            return Vec::new();
        }
        self.answered();
        rejected("unavailable");
        let why = match why {
            Some(why) => format!("the room's message log has no leader ({why})"),
            None => "the leader of the room's message log does not respond".into(),
        };
        vec![Action::Send(Outgoing::Err {
            n: Some(n),
            error: "unavailable".into(),
            message: format!("{why}; retry with the same n"),
            limit: None,
        })]
    }

    /// The hub's queue for the leader is full: message `n`, which was to be forwarded last, was
    /// not, nor was the request before it.
    pub fn busy(&mut self, n: u64, limit: usize) -> Vec<Action> {
        let why = "the queue to the room's leader is full; retry with the same n";
        self.not_queued(n, "busy", why.into(), limit as u64)
    }

    /// The same, because the room's members at this edge exceed their common rate limit.
    pub fn room_rate_limited(&mut self, n: u64, limit: u32) -> Vec<Action> {
        let why = format!(
            "the room's rate limit of {limit} messages per second at this edge, or this user's share of it, \
             is exceeded; retry later with the same n"
        );
        self.not_queued(n, "room_rate_limited", why, limit.into())
    }

    fn not_queued(&mut self, n: u64, slug: &'static str, why: String, limit: u64) -> Vec<Action> {
        self.answered();
        (self.last_forwarded, self.refused_range) = self.before_last;
        self.refuse(Some(n), slug, why, Some(limit))
    }

    fn answered(&mut self) {
        self.unanswered = self.unanswered.saturating_sub(1);
    }

    fn resume_from(&mut self, n: u64) {
        if let Phase::Resuming(hello) = &self.phase {
            self.acknowledged = n;
            self.last_forwarded = n;
            self.phase = Phase::Joining(hello.clone());
        }
    }

    /// The application's message for this member only. It is dropped before the welcome.
    pub fn direct(&mut self, event: Arc<wire::Event>) -> Vec<Action> {
        let (events, skipped) = (vec![event], 0);
        match self.phase {
            Phase::Joined { .. } if !self.backlog.is_empty() => {
                self.backlog.push(Batch { events, skipped });
                Vec::new()
            }
            Phase::Joined { .. } => vec![Action::Deliver(Batch { events, skipped })],
            _ => Vec::new(),
        }
    }

    /// This edge drains or stops.
    pub fn goaway(&mut self, goaway: &GoAway) -> Vec<Action> {
        match goaway {
            GoAway::Notice {
                deadline,
                alternatives,
            } => vec![Action::Send(Outgoing::Goaway {
                deadline_ms: u64::try_from(deadline.as_millis()).unwrap_or(u64::MAX),
                alternatives: alternatives.clone(),
            })],
            GoAway::Close => {
                let why = "this edge is draining, and the deadline has passed".into();
                vec![self.close(CLOSE_AWAY, "going_away", why)]
            }
        }
    }

    /// When to call [`Member::handle_timeout`] and [`Member::poll`].
    pub fn poll_timeout(&self) -> Time {
        let last_contact = self.last_received.max(self.last_ping) + self.limits.keepalive;
        let next = last_contact.min(self.idle_at().unwrap_or(last_contact));
        match &self.phase {
            Phase::New => next.min(self.connected_at + self.limits.hello),
            Phase::Joining(hello) if !hello.is_reported => next.min(hello.since + self.limits.join),
            _ => next,
        }
    }

    /// When it is closed for its silence.
    fn idle_at(&self) -> Option<Time> {
        let Limits {
            idle, keepalive, ..
        } = self.limits;
        let is_pinged = self.first_ping > self.last_received;
        is_pinged.then(|| {
            (self.last_received + idle)
                .max(self.first_ping + keepalive.min(idle.saturating_sub(keepalive)))
        })
    }

    /// Handles timeouts and keepalive.
    pub fn handle_timeout(&mut self, now: Time) -> Vec<Action> {
        if matches!(self.phase, Phase::New)
            && now.saturating_since(self.connected_at) >= self.limits.hello
        {
            let message = format!("no hello within {} s", self.limits.hello.as_secs());
            return vec![self.close(CLOSE_POLICY, "hello_timeout", message)];
        }
        if self.idle_at().is_some_and(|at| at <= now) {
            let message = format!("no data received for {} s", self.limits.idle.as_secs());
            return vec![self.close(CLOSE_POLICY, "idle", message)];
        }
        let last = self.last_received.max(self.last_ping);
        if now.saturating_since(last) >= self.limits.keepalive {
            if self.first_ping <= self.last_received {
                self.first_ping = now;
            }
            self.last_ping = now;
            return vec![Action::Ping];
        }
        Vec::new()
    }
}

/// The next batch at `cursor`.
pub(super) fn next_batch(view: &View, cursor: &mut Cursor) -> Next {
    view.next(cursor, BATCH, BATCH_BYTES)
}
