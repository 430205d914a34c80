//! What a hub knows of its room, behind its lock.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use bytes::Bytes;
use longspan_proto::{
    ids::{NodeId, SessionId},
    time::Time,
    wire::{
        envelope::Envelope,
        room::{Answer, Request},
    },
};
use longspan_rooms::Room;
use tokio::sync::mpsc;

use crate::{
    limits::Limits,
    member_writer::MemberWriter,
    outbox::{self, CompletedRequest, MemberKey, Outbox},
    presence::Reporter,
    rate::{Rate, RoomRate},
    view::View,
    wire::Event,
};

/// A member with this many unread responses gets no direct message, so that those cannot displace answers.
const MAX_UNREAD: usize = 48;

pub(super) struct State {
    pub view: View,
    pub outbox: Outbox,
    pub presence: Reporter,
    /// Of the messages that all members of the room at this edge publish.
    pub rate: RoomRate,
    /// By age, which is also the order of their connections in memory.
    members: BTreeMap<MemberKey, LocalMember>,
    /// The writers of all members; none after one joined or left. Listing them for each message took
    /// a fifteenth of the time of an edge with 500 members.
    writers: Option<Arc<[Arc<MemberWriter>]>>,
    pub sessions: HashMap<SessionId, SessionProgress>,
    /// The end of the room that the log's class has to follow, and the last one that this call has told the leader.
    pub class_after_ms: Option<u64>,
    pub class_sent: Option<u64>,
    /// Why relays of the room's group said that they cannot lead it, since the last leader.
    pub not_leading: BTreeMap<NodeId, String>,
}

/// How far a member's session has come, as far as the leader has acknowledged it.
pub(super) struct SessionProgress {
    pub member: MemberKey,
    /// The highest number acknowledged.
    pub n: u64,
    /// That message was ephemeral, so the next leader cannot know its number from the log.
    pub is_ephemeral: bool,
}

/// A member connected to this edge.
pub(super) struct LocalMember {
    pub name: Arc<str>,
    pub responses: mpsc::Sender<LeaderResponse>,
    pub writer: Arc<MemberWriter>,
}

/// The outcome of a member's request.
#[derive(Debug)]
pub(crate) enum LeaderResponse {
    /// The leader's answer.
    Answer(Answer),
    /// No leader answered in time; `why`, if it is known. `n` is 0 for [`Request::QueryHeld`].
    Unavailable { n: u64, why: Option<String> },
    /// Not an outcome: the application's message for this member only.
    Direct(Arc<Event>),
}

impl State {
    pub fn new(limits: &Limits) -> State {
        State {
            view: View::new(limits.view),
            outbox: Outbox::new(limits.outbox),
            presence: Reporter::new(SessionId(rand::random())),
            rate: RoomRate::new(
                Rate::new(limits.room_rate, limits.room_burst),
                limits.member.rate,
                limits.member.burst,
            ),
            members: BTreeMap::new(),
            writers: None,
            sessions: HashMap::new(),
            class_after_ms: None,
            class_sent: None,
            not_leading: BTreeMap::new(),
        }
    }

    /// Why the room's group has no leader, as far as its relays said: each reason once.
    pub fn why_no_leader(&self) -> Option<String> {
        let reasons: BTreeSet<&str> = self.not_leading.values().map(String::as_str).collect();
        let reasons: Vec<&str> = reasons.into_iter().collect();
        (!reasons.is_empty()).then(|| reasons.join("; "))
    }

    pub fn join(&mut self, key: MemberKey, member: LocalMember) {
        self.members.insert(key, member);
        self.writers = None;
    }

    pub fn leave(&mut self, key: MemberKey) {
        self.members.remove(&key);
        self.writers = None;
    }

    /// Members connected to this edge.
    pub fn local_members(&self) -> usize {
        self.members.len()
    }

    /// Members of the room at all edges, as far as is known.
    pub fn room_members(&self) -> u64 {
        let here = self.local_members() as u64;
        self.presence
            .room_count()
            .map_or(here, |count| count.max(here))
    }

    /// Takes over the room's member count from the view.
    pub fn update_room_count(&mut self, room: &Room) {
        let count = self.view.member_count();
        self.presence.set_room_count(count);
        room.set_large(count.is_some());
    }

    pub fn writers(&mut self) -> Arc<[Arc<MemberWriter>]> {
        let list = || {
            self.members
                .values()
                .map(|member| member.writer.clone())
                .collect()
        };
        self.writers.get_or_insert_with(list).clone()
    }

    /// Records an answer of the leader, and hands it to the member that waits for it, if one does.
    pub fn complete(&mut self, now: Time, request: Option<CompletedRequest>, answer: Answer) {
        let acknowledged = match &answer {
            Answer::Acked { session, n, seq } => Some((session, *n, *seq == 0)),
            Answer::Held { session, n } => Some((session, *n, false)),
            Answer::Refused { .. } | Answer::RosterHeld { .. } => None,
        };
        if let Some((session, n, is_ephemeral)) = acknowledged
            && let Some(progress) = self.sessions.get_mut(session)
            && n > progress.n
        {
            progress.n = n;
            progress.is_ephemeral = is_ephemeral;
        }
        let Some(request) = request else {
            return;
        };
        if matches!(answer, Answer::Acked { .. }) {
            metrics::histogram!("longspan_log_ack_seconds")
                .record(now.saturating_since(request.since).as_secs_f64());
        }
        self.respond(request.member, LeaderResponse::Answer(answer));
    }

    pub fn respond(&self, member: MemberKey, response: LeaderResponse) {
        if let Some(member) = self.members.get(&member)
            && member.responses.try_send(response).is_err()
        {
            // The queue is longer than the number of requests a member may have in flight.
            tracing::error!("dropped a response to a member: its queue is full or closed");
        }
    }

    pub fn send_direct(&self, message: Envelope) -> u32 {
        let event = Arc::new(Event::new(message));
        let recipient = event.message().recipient.as_deref();
        let mut sent = 0;
        for member in self
            .members
            .values()
            .filter(|it| Some(&*it.name) == recipient)
        {
            let queue = &member.responses;
            if queue.max_capacity() - queue.capacity() < MAX_UNREAD {
                sent += u32::from(
                    queue
                        .try_send(LeaderResponse::Direct(event.clone()))
                        .is_ok(),
                );
            }
        }
        sent
    }

    /// Encoded requests to send to the leader now; if there are none, when to call this again.
    pub fn poll_send(&mut self, now: Time, room: &Room) -> (Vec<Bytes>, Option<Time>) {
        let sent = std::mem::replace(&mut self.class_sent, self.class_after_ms);
        let class = self.class_after_ms.filter(|ms| sent != Some(*ms));
        let class = class.map(|after_ms| outbox::encode(&Request::BeginClass { after_ms }));
        let mut requests = Vec::from_iter(class);
        requests.extend(self.outbox.poll_send().unwrap_or_default());
        let presence = room.with_roster(|roster| self.presence.poll(now, roster));
        requests.extend(presence.as_ref().map(outbox::encode));
        (requests, self.presence.poll_timeout())
    }

    /// Numbers of ephemeral messages, which a new leader does not know from the log and would
    /// otherwise wait for.
    pub fn ephemeral_progress(&self) -> Vec<Request> {
        self.sessions
            .iter()
            .filter(|(_, progress)| progress.is_ephemeral)
            .map(|(session, progress)| Request::Skip {
                session: *session,
                first: 1,
                last: progress.n,
            })
            .collect()
    }
}
