//! Claims of streams: each stream has one publisher, under a generation that nobody had before.
//!
//! A claim reads the last generation that was granted and commits the next one on condition that no other
//! was granted in between. Claims of one stream are processed one after another, those of different streams
//! concurrently.

use std::collections::{BTreeSet, HashMap, VecDeque};

use longspan_proto::{
    ids::{Generation, NodeId, RoomName, Stream},
    wire::Role,
};

use super::{
    Claim, ClaimError, Granted, Node, Now, Output, RequestId, State, StoreCall, StoreReply,
    calls::Purpose, key::Key, resource,
};
use longspan_store::{Entry, Error, Write};

/// How often a claim is repeated because the store has changed. Each attempt is two calls.
const MAX_ATTEMPTS: u32 = 5;

type StreamName = (RoomName, Stream);

#[derive(Debug, Default)]
pub(super) struct Claims {
    queues: HashMap<StreamName, Queue>,
    /// Claims in all queues.
    waiting: usize,
    /// Generations whose commit may have happened although the publisher was refused or has left. Their
    /// resources are deleted when they appear.
    uncertain: HashMap<StreamName, BTreeSet<Generation>>,
    /// The streams published at each edge.
    held: HashMap<NodeId, BTreeSet<StreamName>>,
}

/// The claims of one stream. The first is being processed.
#[derive(Debug, Default)]
struct Queue {
    claims: VecDeque<(RequestId, Claim)>,
    step: Step,
    /// Store calls made for the first claim.
    calls: u32,
}

/// What the first claim waits for.
#[derive(Debug, Default)]
enum Step {
    #[default]
    Idle,
    /// The edge's lease is not in the store yet.
    Lease,
    Reading,
    Committing(resource::Stream, Vec<Write>),
    /// The stream's resource is being restored.
    Occupied,
}

impl Claims {
    pub(super) fn held_by(&self, edge: &NodeId) -> Vec<StreamName> {
        let held = self.held.get(edge);
        held.into_iter().flatten().cloned().collect()
    }

    /// The streams for which claims are being processed.
    pub(super) fn waiting_for(&self) -> impl Iterator<Item = (&RoomName, &Stream)> {
        let queues = self
            .queues
            .iter()
            .filter(|(_, queue)| !queue.claims.is_empty());
        queues.map(|((room, stream), _)| (room, stream))
    }

    pub(super) fn count_held(&self, edge: &NodeId) -> usize {
        self.held.get(edge).map_or(0, BTreeSet::len)
    }

    pub(super) fn add_held(&mut self, edge: NodeId, room: &RoomName, stream: &Stream) {
        let held = self.held.entry(edge).or_default();
        held.insert((room.clone(), stream.clone()));
    }

    pub(super) fn remove_held(&mut self, edge: &NodeId, room: &RoomName, stream: &Stream) {
        if let Some(held) = self.held.get_mut(edge) {
            held.remove(&(room.clone(), stream.clone()));
        }
    }

    pub(super) fn remove_node(&mut self, edge: &NodeId) {
        self.held.remove(edge);
    }

    pub(super) fn is_busy(&self, room: &RoomName, stream: &Stream) -> bool {
        let queue = self.queues.get(&(room.clone(), stream.clone()));
        queue.is_some_and(|queue| !matches!(queue.step, Step::Idle))
    }

    /// Holds back claims while the stream's resource is being restored.
    pub(super) fn occupy(&mut self, room: &RoomName, stream: &Stream) {
        let queue = self.queues.entry((room.clone(), stream.clone()));
        queue.or_default().step = Step::Occupied;
    }

    pub(super) fn mark_uncertain(&mut self, room: RoomName, stream: Stream, of: Generation) {
        self.uncertain.entry((room, stream)).or_default().insert(of);
    }

    pub(super) fn clear_uncertain(&mut self, room: &RoomName, stream: &Stream) {
        self.uncertain.remove(&(room.clone(), stream.clone()));
    }

    pub(super) fn is_uncertain(&self, room: &RoomName, stream: &Stream, of: Generation) -> bool {
        let uncertain = self.uncertain.get(&(room.clone(), stream.clone()));
        uncertain.is_some_and(|uncertain| uncertain.contains(&of))
    }

    fn pop(&mut self, name: &StreamName) {
        if let Some(queue) = self.queues.get_mut(name)
            && queue.claims.pop_front().is_some()
        {
            self.waiting -= 1;
        }
    }
}

impl State {
    pub(super) fn claim(&mut self, id: RequestId, claim: Claim) {
        let limit = self.limits.commits;
        let checked = match self.claims.waiting >= limit {
            true => Err(ClaimError::Unavailable(format!(
                "the limit of {limit} claims waiting for the store is reached"
            ))),
            false => self.check_claim(&claim),
        };
        if let Err(why) = checked {
            self.outputs.push_back(Output::AnswerClaim(id, Err(why)));
            return;
        }
        let (room, stream) = (claim.room.clone(), claim.stream.clone());
        let queue = self.claims.queues.entry((room.clone(), stream.clone()));
        queue.or_default().claims.push_back((id, claim));
        self.claims.waiting += 1;
        if !self.claims.is_busy(&room, &stream) {
            self.next_claim(room, stream);
        }
    }

    fn check_claim(&self, claim: &Claim) -> Result<(), ClaimError> {
        if claim.stream.is_reserved() {
            return Err(ClaimError::Reserved(claim.stream.clone()));
        }
        let node = self.nodes.get(&claim.edge);
        let is_owner = |node: &Node| {
            // A claim that was delayed on a broken connection has been repeated on the next.
            let is_stale = node
                .conn
                .zip(claim.conn)
                .is_some_and(|(now, then)| now != then);
            node.lease == claim.session && node.info.role == Role::Edge && !is_stale
        };
        if !node.is_some_and(is_owner) {
            return Err(ClaimError::NoSession {
                session: claim.session,
                edge: claim.edge.clone(),
            });
        }
        match self.rooms.get(&claim.room) {
            None if !self.admits_room(&claim.room) => {
                return Err(ClaimError::Limit {
                    what: "rooms",
                    limit: self.limits.rooms,
                });
            }
            None => {}
            Some(room) => match room.streams.get(&claim.stream) {
                Some(published) if published.resource.identity != claim.identity => {
                    return Err(ClaimError::Held {
                        room: claim.room.clone(),
                        stream: claim.stream.clone(),
                        origin: published.resource.origin.clone(),
                    });
                }
                None if room.streams.len() >= self.limits.streams_per_room => {
                    return Err(ClaimError::Limit {
                        what: "streams per room",
                        limit: self.limits.streams_per_room,
                    });
                }
                _ => {}
            },
        }
        self.check_publishing_edge(&claim.room, &claim.edge)?;
        self.check_tenant_is_known(&claim.room)?;
        self.check_publishers(&claim.room, &claim.stream)?;
        match self.store_refuses("no stream can be claimed now") {
            Some(why) => Err(ClaimError::Unavailable(why)),
            None => Ok(()),
        }
    }

    /// Starts to process the first claim in a stream's queue.
    pub(super) fn next_claim(&mut self, room: RoomName, stream: Stream) {
        let name = (room, stream);
        loop {
            let Some(queue) = self.claims.queues.get_mut(&name) else {
                return;
            };
            queue.step = Step::Idle;
            queue.calls = 0;
            let Some((id, claim)) = queue.claims.front().cloned() else {
                self.claims.queues.remove(&name);
                return;
            };
            match self.check_claim(&claim) {
                Ok(()) => break,
                Err(why) => {
                    self.outputs.push_back(Output::AnswerClaim(id, Err(why)));
                    self.claims.pop(&name);
                }
            }
        }
        self.read_generation(name);
    }

    /// The first step: reads the last generation.
    fn read_generation(&mut self, name: StreamName) {
        let Some(queue) = self.claims.queues.get_mut(&name) else {
            return;
        };
        let Some((_, claim)) = queue.claims.front() else {
            return;
        };
        let edge = claim.edge.clone();
        if !self.nodes.get(&edge).is_some_and(|n| n.has_lease) {
            queue.step = Step::Lease;
            self.sync(&edge);
            return;
        }
        queue.step = Step::Reading;
        let (room, stream) = name;
        let key = Key::Generation(room.clone(), stream.clone()).to_string();
        self.call(Purpose::Claim(room, stream), StoreCall::Read(key));
    }

    /// Continues claims that wait for an edge's lease, if it exists now.
    pub(super) fn resume_claims_of(&mut self, edge: &NodeId) {
        if !self.nodes.get(edge).is_some_and(|n| n.has_lease) {
            return;
        }
        let waits = |queue: &Queue| {
            let first = queue.claims.front();
            matches!(queue.step, Step::Lease) && first.is_some_and(|(_, c)| c.edge == *edge)
        };
        let queues = self.claims.queues.iter().filter(|(_, queue)| waits(queue));
        let names: Vec<StreamName> = queues.map(|(name, _)| name.clone()).collect();
        for name in names {
            self.read_generation(name);
        }
    }

    /// The store is back: repeats claims under way. Their earlier commits may have happened.
    pub(super) fn resume_claims(&mut self) {
        let names: Vec<StreamName> = self.claims.queues.keys().cloned().collect();
        for name in names {
            let queue = self.claims.queues.get(&name);
            let (room, stream) = name;
            if let Some(Step::Committing(resource, _)) = queue.map(|queue| &queue.step) {
                let generation = resource.generation;
                self.claims
                    .mark_uncertain(room.clone(), stream.clone(), generation);
            }
            self.next_claim(room, stream);
        }
    }

    /// The store has answered the call that the first claim waits for.
    pub(super) fn claim_step(
        &mut self,
        now: Now,
        room: RoomName,
        stream: Stream,
        result: Result<StoreReply, Error>,
    ) {
        let name = (room, stream);
        let Some(queue) = self.claims.queues.get_mut(&name) else {
            return;
        };
        let Some((id, claim)) = queue.claims.front().cloned() else {
            return;
        };
        let step = std::mem::take(&mut queue.step);
        queue.calls += 1;
        let may_repeat = queue.calls < MAX_ATTEMPTS * 2;
        let answer = match (step, result) {
            (Step::Reading, Ok(StoreReply::Entry(entry))) => {
                match self.commit_claim(now, &claim, entry.as_ref()) {
                    Ok(()) => return,
                    Err(why) => Err(why),
                }
            }
            (Step::Committing(resource, writes), Ok(StoreReply::Committed(revision))) => {
                self.mirror_writes(&writes, revision);
                let granted = Granted {
                    generation: resource.generation,
                    hls_base: resource.hls_base,
                };
                self.stream_granted(now, &claim, resource);
                Ok(granted)
            }
            (Step::Committing(..), Err(Error::Conflict)) if may_repeat => {
                self.read_generation(name);
                return;
            }
            (Step::Committing(..), Err(Error::LeaseNotFound(_))) if may_repeat => {
                self.lease_lost(&claim.edge);
                self.read_generation(name);
                return;
            }
            (Step::Committing(resource, _), Err(error)) => {
                if matches!(error, Error::Unavailable(_)) {
                    let (room, stream) = name.clone();
                    self.claims
                        .mark_uncertain(room, stream, resource.generation);
                }
                Err(unavailable(&error))
            }
            (_, Err(error)) => Err(unavailable(&error)),
            _ => Err(ClaimError::Unavailable("the claim was interrupted".into())),
        };
        self.outputs.push_back(Output::AnswerClaim(id, answer));
        self.claims.pop(&name);
        let (room, stream) = name;
        self.next_claim(room, stream);
    }

    /// The second step: commits the next generation.
    fn commit_claim(
        &mut self,
        now: Now,
        claim: &Claim,
        last: Option<&Entry>,
    ) -> Result<(), ClaimError> {
        let (room, stream) = (claim.room.clone(), claim.stream.clone());
        let published = self.rooms.get(&room).and_then(|r| r.streams.get(&stream));
        let took_over = published.map(|published| published.resource.origin.to_string());
        let published = published.map(|p| resource::Issued {
            generation: p.resource.generation,
            hls_base: p.resource.hls_base,
        });
        let key = Key::Generation(room.clone(), stream.clone()).to_string();
        let (compare, last) = self.last_issued(key.clone(), last, published)?;
        let issued = self.next_issued(last, now.unix_ms / 1_000);
        let resource = resource::Stream {
            origin: claim.edge.clone(),
            generation: issued.generation,
            hls_base: issued.hls_base,
            identity: claim.identity.clone(),
            claimed_ms: now.unix_ms,
            paths: self.path_policy_of(&room),
        };
        let writes = vec![
            Write::Put {
                key,
                value: longspan_store::encode(&issued),
                lease: None,
            },
            Write::Put {
                key: Key::Stream(room.clone(), stream.clone()).to_string(),
                value: longspan_store::encode(&resource),
                lease: Some(claim.session),
            },
        ];
        let txn = self.fenced(vec![compare], writes.clone());
        // Ordinary claims are too many for the audit log.
        let call = match took_over {
            None => StoreCall::Commit(txn),
            Some(_) => {
                StoreCall::Audited(txn, None, claim.event(issued.generation, took_over).into())
            }
        };
        let name = (room.clone(), stream.clone());
        if let Some(queue) = self.claims.queues.get_mut(&name) {
            queue.step = Step::Committing(resource, writes);
        }
        self.call(Purpose::Claim(room, stream), call);
        Ok(())
    }
}

fn unavailable(error: &Error) -> ClaimError {
    ClaimError::Unavailable(format!("the stream cannot be claimed now: {error}"))
}
