//! An edge's claims: when a publisher starts, and what the controller still has to learn (docs/decisions/autonomy.md).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use longspan_proto::{
    control::{ClaimReply, HeldStream, Proposal, RegisteredStream, RoomState},
    hash::{FNV_OFFSET, fnv1a},
    ids::{Generation, RoomName, Stream},
    own_stream::is_owner,
    share,
    time::Time,
    wire::ticket::Terms,
};

use super::{
    choice::is_allowed,
    room::{PATIENCE, Room},
};
use crate::{
    contact::CUT_OFF_AFTER,
    context::Context,
    io::{Claimant, Output},
    rooms::{Claim, ClaimError, FORGOTTEN_AFTER, RoomWatch},
};

/// A publisher that could not start is refused after this.
const TIMEOUT: Duration = Duration::from_secs(9);
const RETRY: Duration = Duration::from_secs(1);
/// A room with this many streams gets further ones only from a controller.
const MAX_STREAMS: usize = 256;

/// The claims in one room.
#[derive(Default)]
pub(super) struct Claims {
    by_id: BTreeMap<u64, Held>,
    /// The proposal that is in flight for each stream. One at a time keeps them in order.
    in_flight: BTreeMap<Stream, (u64, Generation)>,
    /// Generations that have ended, and that the controller may still have.
    unreleased: BTreeSet<(Stream, Generation)>,
    /// Answers for publishers that had started, until they release their generation.
    overruled: BTreeMap<(Stream, Generation), Result<Claim, ClaimError>>,
}

struct Held {
    claimant: Claimant,
    since: Time,
    stage: Stage,
    /// Its generation is 0 until it is needed.
    stream: RegisteredStream,
    previous: Generation,
    /// The last generation that was proposed.
    proposed: Option<Generation>,
    is_recorded: bool,
    /// When it is proposed next.
    due: Option<Time>,
    /// Why the controller could not decide.
    failure: Option<String>,
    _watch: RoomWatch,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd)]
enum Stage {
    Waiting,
    /// At a tenant's edge: a registry has to accept it.
    Registered,
    Started,
}

impl Claims {
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
            && self.in_flight.is_empty()
            && self.unreleased.is_empty()
            && self.overruled.is_empty()
    }

    pub fn has_waiting(&self) -> bool {
        self.by_id.values().any(|held| held.stage == Stage::Waiting)
    }

    pub fn has(&self, id: u64) -> bool {
        self.by_id.contains_key(&id) || self.in_flight.values().any(|(other, _)| *other == id)
    }

    pub fn add(&mut self, now: Time, id: u64, claimant: Claimant, watch: RoomWatch) {
        let held = Held {
            stream: RegisteredStream {
                stream: claimant.stream.to_string(),
                publisher: fnv1a(FNV_OFFSET, claimant.identity.bytes()),
                ..RegisteredStream::default()
            },
            claimant,
            since: now,
            stage: Stage::Waiting,
            previous: Generation(0),
            proposed: None,
            is_recorded: false,
            due: Some(now),
            failure: None,
            _watch: watch,
        };
        self.by_id.insert(id, held);
    }

    pub fn remove(&mut self, id: u64) {
        if let Some(Held {
            claimant,
            proposed: Some(generation),
            ..
        }) = self.by_id.remove(&id)
        {
            self.unreleased.insert((claimant.stream, generation));
        }
    }

    /// See [`Autonomy::release`](crate::Autonomy::release).
    pub fn release(&mut self, cx: &Context, stream: &Stream, generation: Generation) -> bool {
        let key = (stream.clone(), generation);
        let next = self
            .overruled
            .remove(&key)
            .and_then(Result::ok)
            .map_or(generation, |claim| claim.generation);
        self.end_up_to(stream, next);
        cx.contact.has_session
            && !self.in_flight.contains_key(stream)
            && self.unreleased.remove(&key)
    }

    pub fn take_overruled(
        &mut self,
        stream: &Stream,
        generation: Generation,
    ) -> Option<Result<Claim, ClaimError>> {
        self.overruled.remove(&(stream.clone(), generation))
    }

    pub fn answered(
        &mut self,
        cx: &mut Context,
        room: Option<&mut Room>,
        id: u64,
        answer: Result<ClaimReply, ClaimError>,
    ) {
        let Some((stream, (_, proposed))) = self
            .in_flight
            .extract_if(.., |_, (other, _)| *other == id)
            .next()
        else {
            return;
        };
        let held = self
            .by_id
            .get_mut(&id)
            .filter(|held| held.stream.generation == proposed.0);
        let Some((held, room)) = held.zip(room) else {
            self.unreleased.extend(
                answer
                    .ok()
                    .map(|reply| (stream, Generation(reply.generation))),
            );
            return;
        };
        let result = match answer {
            Err(ClaimError::Unavailable(why)) => {
                (held.failure, held.due) = (Some(why), Some(cx.now.time + RETRY));
                return;
            }
            Err(refused) => Err(refused),
            Ok(ClaimReply {
                generation,
                hls_base,
            }) => {
                if generation != proposed.0 {
                    held.previous = Generation(0);
                }
                (
                    held.stream.generation,
                    held.stream.hls_base,
                    held.stream.is_settled,
                ) = (generation, hls_base, true);
                (held.proposed, held.is_recorded) = (Some(Generation(generation)), true);
                Ok(held.claim())
            }
        };
        if held.stage != Stage::Started {
            self.finish(cx, id, result);
        } else if !result
            .as_ref()
            .is_ok_and(|claim| claim.generation == proposed)
        {
            if result.is_err() {
                self.remove(id);
            }
            room.overruled += 1;
            self.overruled.insert((stream, proposed), result);
        }
    }

    /// Advances one waiting claim, and returns whether it did. `state` is the room as users see it.
    pub fn decide_next(
        &mut self,
        cx: &mut Context,
        room: &mut Room,
        sent: Option<&RoomState>,
        state: Option<&RoomState>,
    ) -> bool {
        for (&id, held) in self
            .by_id
            .iter_mut()
            .filter(|(_, held)| held.stage != Stage::Started)
        {
            let decision = match held.stage {
                Stage::Registered if room.is_accepted(&held.stream) => {
                    let claim = held.claim();
                    self.finish(cx, id, Ok(claim));
                    return true;
                }
                Stage::Waiting => held.decide(cx, room, sent, state),
                _ => None,
            };
            let result = match decision {
                Some(Ok(is_settled)) => {
                    held.choose_generation(cx, room);
                    (held.stage, held.stream.is_settled) = (Stage::Registered, is_settled);
                    if cx.is_tenant_edge() {
                        return true;
                    }
                    Ok(held.claim())
                }
                Some(Err(refused)) => Err(refused),
                None if cx.now.time < held.since + TIMEOUT => continue,
                None => Err(ClaimError::Unavailable(held.failure.take().unwrap_or_else(
                    || "neither a controller nor a relay has granted the stream".into(),
                ))),
            };
            self.finish(cx, id, result);
            return true;
        }
        false
    }

    /// Sends the releases that have had to wait.
    pub fn send_releases(&mut self, cx: &mut Context, name: &RoomName) {
        let is_free = |(stream, _): &(Stream, Generation)| {
            cx.contact.has_session && !self.in_flight.contains_key(stream)
        };
        for (stream, generation) in self.unreleased.extract_if(.., is_free) {
            cx.outputs
                .push_back(Output::Release(name.clone(), stream, generation));
        }
    }

    /// Settles the tentative claims when no answer is expected any more, unless another identity has been found to hold the stream.
    pub fn settle(&mut self, cx: &Context, room: &mut Room) {
        let (now, awaits_wide) = (cx.now.time, room.awaits_wide);
        // A controller that cannot decide counts as none.
        let is_due = |held: &Held| {
            let has_failed = held.failure.is_some() && held.since + CUT_OFF_AFTER <= now;
            (cx.contact.is_cut_off(now) || has_failed) && !awaits_wide
        };
        while let Some((&id, held)) = self.by_id.iter_mut().find(|(_, held)| {
            is_due(held) && held.stage == Stage::Started && !held.stream.is_settled
        }) {
            let own = &held.stream;
            // A later generation supersedes this one through the room's state.
            let holder = room.streams().find(|(_, it)| {
                it.is_settled
                    && it.stream == own.stream
                    && it.publisher != own.publisher
                    && it.generation < own.generation
            });
            let Some((edge, _)) = holder.filter(|_| !held.is_owner()) else {
                held.stream.is_settled = true;
                continue;
            };
            self.overruled.insert(
                (held.claimant.stream.clone(), Generation(own.generation)),
                Err(held.held_at(edge)),
            );
            room.overruled += 1;
            self.remove(id);
        }
    }

    /// Proposes the claims that the controller does not have, or has lost.
    pub fn propose(&mut self, cx: &mut Context, room: &mut Room, sent: Option<&RoomState>) {
        let now = cx.now.time;
        for (id, held) in &mut self.by_id {
            if !cx.contact.has_session || self.in_flight.contains_key(&held.claimant.stream) {
                continue;
            }
            if held.is_recorded {
                let mut listed = sent.iter().flat_map(|sent| &sent.streams);
                let is_listed = listed.any(|it| {
                    it.stream == held.stream.stream && it.generation >= held.stream.generation
                });
                held.due = (!is_listed).then(|| held.due.unwrap_or(now + FORGOTTEN_AFTER));
            }
            if held.due.is_none_or(|due| now < due) {
                continue;
            }
            if held.stage == Stage::Waiting {
                held.choose_generation(cx, room);
            }
            let RegisteredStream {
                generation,
                hls_base,
                claimed_ms,
                is_settled,
                ..
            } = held.stream;
            (held.proposed, held.due) = (Some(Generation(generation)), None);
            self.in_flight
                .insert(held.claimant.stream.clone(), (*id, Generation(generation)));
            let proposal = Proposal {
                generation,
                hls_base,
                claimed_ms,
                is_settled,
            };
            cx.outputs
                .push_back(Output::Propose(*id, held.claimant.clone(), proposal));
        }
    }

    pub fn registered(&self) -> Vec<RegisteredStream> {
        let all = self
            .by_id
            .values()
            .filter(|held| held.stage > Stage::Waiting);
        all.map(|held| held.stream.clone()).collect()
    }

    /// The streams whose publishers have started, and whose proposals are in flight.
    pub fn proposed(&self) -> impl Iterator<Item = &Stream> {
        let has_started = |id| {
            self.by_id
                .get(id)
                .is_some_and(|held| held.stage == Stage::Started)
        };
        self.in_flight
            .iter()
            .filter(move |(_, (id, _))| has_started(id))
            .map(|(stream, _)| stream)
    }

    /// The tentative ones among them.
    pub fn undecided(&self) -> impl Iterator<Item = &RegisteredStream> {
        let all = self
            .in_flight
            .values()
            .filter_map(|(id, _)| self.by_id.get(id));
        all.filter(|held| held.stage == Stage::Started)
            .map(|held| &held.stream)
            .filter(|stream| !stream.is_settled)
    }

    pub fn recorded(&self) -> impl Iterator<Item = HeldStream> {
        self.by_id
            .values()
            .filter(|held| held.is_recorded)
            .map(|held| HeldStream {
                tenant: held.claimant.room.tenant.to_string(),
                room: held.claimant.room.room.to_string(),
                stream: held.stream.stream.clone(),
                generation: held.stream.generation,
                hls_base: held.stream.hls_base,
                identity: held.claimant.identity.clone(),
            })
    }

    pub fn count_unrecorded(&self) -> usize {
        self.by_id
            .values()
            .filter(|held| held.stage == Stage::Started && !held.is_recorded)
            .count()
    }

    pub fn deadlines(&self) -> impl Iterator<Item = Time> {
        self.by_id.values().flat_map(|held| {
            [held.since + PATIENCE, held.since + TIMEOUT]
                .into_iter()
                .chain(held.due)
        })
    }

    /// Answers a waiting publisher.
    fn finish(&mut self, cx: &mut Context, id: u64, result: Result<Claim, ClaimError>) {
        match (&result, self.by_id.get_mut(&id)) {
            (Ok(claim), Some(held)) => {
                held.stage = Stage::Started;
                let stream = held.claimant.stream.clone();
                self.end_up_to(&stream, Generation(claim.generation.0.saturating_sub(1)));
            }
            _ => self.remove(id),
        }
        cx.outputs.push_back(Output::Claimed(id, result));
    }

    fn end_up_to(&mut self, stream: &Stream, generation: Generation) {
        let ends = |held: &Held| {
            held.stage == Stage::Started
                && held.claimant.stream == *stream
                && held.stream.generation <= generation.0
        };
        while let Some((&id, _)) = self.by_id.iter().find(|(_, held)| ends(held)) {
            self.remove(id);
        }
    }
}

impl Held {
    /// `None`: it waits. `Ok`: it starts, and whether it is settled.
    fn decide(
        &self,
        cx: &Context,
        room: &Room,
        sent: Option<&RoomState>,
        state: Option<&RoomState>,
    ) -> Option<Result<bool, ClaimError>> {
        let (
            now,
            Claimant {
                room: name, stream, ..
            },
        ) = (cx.now.time, &self.claimant);
        let is_cut_off = cx.contact.is_cut_off(now);
        let refuse = |error| (is_cut_off || self.failure.is_some()).then_some(Err(error));
        if let Err(why) = room.check(cx, sent)? {
            return refuse(ClaimError::Unavailable(
                self.failure.clone().filter(|_| !is_cut_off).unwrap_or(why),
            ));
        }
        let state = state.filter(|_| !room.awaits_wide)?;
        if !Terms::read(&state.media_ticket).is_ok_and(|terms| is_allowed(cx, &terms, &cx.me)) {
            let message = format!("{} is outside the residency of room {name}", cx.me);
            return refuse(ClaimError::Refused { message });
        }
        let has_waited =
            cx.contact.is_absent(now) || self.failure.is_some() || self.since + PATIENCE <= now;
        let may_start = has_waited || room.skips_controller(cx);
        let Some(live) = state.streams.iter().find(|it| it.stream == **stream) else {
            if state.streams.len() >= MAX_STREAMS {
                let message = format!("the limit of {MAX_STREAMS} streams per room is reached");
                return refuse(ClaimError::Refused { message });
            }
            let own = room
                .streams()
                .filter(|(_, it)| it.publisher == self.stream.publisher)
                .count();
            if !self.claimant.identity.is_empty()
                && !share::admits_user(MAX_STREAMS, state.streams.len(), own)
            {
                let message =
                    format!("the limit of {own} streams of one user in this room is reached");
                return refuse(ClaimError::Refused { message });
            }
            return may_start.then_some(Ok(is_cut_off));
        };
        let is_here = live.origin == *cx.me;
        // The controller has granted it, and its answer is on the way.
        if is_here && live.generation == self.stream.generation {
            return Some(Ok(true));
        }
        let holders = room
            .streams()
            .filter(|(_, it)| (&it.stream, it.generation) == (&live.stream, live.generation));
        match holders
            .map(|(_, holder)| holder)
            .max_by_key(|holder| holder.is_settled)
        {
            Some(holder) if holder.publisher != self.stream.publisher && !self.is_owner() => {
                refuse(self.held_at(&live.origin))
            }
            Some(holder) => (has_waited || (is_here && may_start))
                .then_some(Ok(holder.is_settled || is_cut_off)),
            // It has just ended here, or its publisher is unknown.
            None => (is_cut_off
                || (is_here && may_start && live.generation <= room.history(stream).ended))
                .then_some(Ok(is_cut_off)),
        }
    }

    fn is_owner(&self) -> bool {
        is_owner(&self.claimant.stream, &self.claimant.identity)
    }

    /// Makes its generation the highest that this edge knows.
    fn choose_generation(&mut self, cx: &Context, room: &mut Room) {
        let (known, stream) = (room.history(&self.stream.stream), &mut self.stream);
        if stream.generation == 0 || stream.generation < known.generation.0 {
            stream.generation = known
                .generation
                .max(cx.era_start())
                .next_at(cx.now.unix_ms, &cx.me)
                .0;
            stream.hls_base = known.hls_base.saturating_add(1).max(cx.now.unix_ms / 1_000);
            stream.claimed_ms = cx.now.unix_ms;
            (self.previous, self.due) = (known.published, Some(cx.now.time));
            room.reserve(&stream.stream, Generation(stream.generation));
        }
    }

    fn held_at(&self, origin: &str) -> ClaimError {
        let Claimant { room, stream, .. } = &self.claimant;
        ClaimError::Held {
            message: format!("stream {stream} in room {room} already has a publisher, at {origin}"),
        }
    }

    fn claim(&self) -> Claim {
        Claim {
            generation: Generation(self.stream.generation),
            hls_base: self.stream.hls_base,
            previous: self.previous,
        }
    }
}
