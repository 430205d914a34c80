//! Claims of streams: each stream has one publisher, under a generation that nobody had before.
//!
//! A claim reads the last generation that was granted and commits a higher one on condition that no other
//! was granted in between. Claims of one stream are processed one after another, those of different streams
//! concurrently.

mod generations;
mod proposals;
mod restore;

use std::collections::{BTreeSet, HashMap, VecDeque};

use longspan_proto::{
    ids::{Generation, NodeId, RoomName, Stream},
    share,
    wire::Role,
};
use longspan_store::{Error, Revision, Write};

use super::{
    Claim, ClaimError, ClaimsMut, Granted, Output, RequestId, StoreCall, StoreReply,
    calls::Purpose, key::Key, nodes::Node, resource, rooms::StreamName,
};

/// How often a claim is repeated because the store has changed. Each attempt is two calls.
const MAX_ATTEMPTS: u32 = 5;

#[derive(Debug, Default)]
pub(crate) struct Claims {
    queues: HashMap<StreamName, Queue>,
    /// Claims in all queues.
    waiting: usize,
    /// Generations whose commit may have happened although the publisher was refused or has left. Their
    /// resources are deleted when they appear.
    uncertain: HashMap<StreamName, BTreeSet<Generation>>,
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
    Committing(Grant, Vec<Write>),
    /// The stream's resource is being restored.
    Occupied,
}

/// What a claim gets.
#[derive(Debug)]
pub(crate) struct Grant {
    pub resource: resource::Stream,
    /// The same claim has got it before.
    pub is_repeated: bool,
}

/// An edge whose lease has to be created before its claim can continue.
pub(crate) struct Unleased(pub NodeId);

/// What the store's reply means for a stream's first claim.
pub(crate) enum Progress {
    /// Its generation is committed, by these writes.
    Committed(Box<(Claim, Grant)>, Vec<Write>, Revision),
    /// It starts again.
    Conflict,
    /// It starts again, because this edge's lease has ended.
    LeaseLost(NodeId),
    Failed(ClaimError),
}

impl Claims {
    /// The streams for which claims are being processed.
    pub(crate) fn waiting_for(&self) -> impl Iterator<Item = (&RoomName, &Stream)> {
        let queues = self
            .queues
            .iter()
            .filter(|(_, queue)| !queue.claims.is_empty());
        queues.map(|((room, stream), _)| (room, stream))
    }

    pub(crate) fn is_busy(&self, room: &RoomName, stream: &Stream) -> bool {
        let queue = self.queues.get(&(room.clone(), stream.clone()));
        queue.is_some_and(|queue| !matches!(queue.step, Step::Idle))
    }

    /// Holds back claims while the stream's resource is being restored.
    pub(crate) fn occupy(&mut self, room: &RoomName, stream: &Stream) {
        let queue = self.queues.entry((room.clone(), stream.clone()));
        queue.or_default().step = Step::Occupied;
    }

    pub(crate) fn mark_uncertain(&mut self, room: RoomName, stream: Stream, of: Generation) {
        self.uncertain.entry((room, stream)).or_default().insert(of);
    }

    pub(crate) fn clear_uncertain(&mut self, room: &RoomName, stream: &Stream) {
        self.uncertain.remove(&(room.clone(), stream.clone()));
    }

    pub(crate) fn is_uncertain(&self, room: &RoomName, stream: &Stream, of: Generation) -> bool {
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

impl ClaimsMut<'_> {
    pub fn claim(&mut self, id: RequestId, claim: Claim) -> Option<Unleased> {
        let limit = self.cx.limits.commits;
        let checked = match self.claims.waiting >= limit {
            true => Err(ClaimError::Unavailable(format!(
                "the limit of {limit} claims waiting for the store is reached"
            ))),
            false => self.check_claim(&claim),
        };
        if let Err(why) = checked {
            self.cx.output(Output::AnswerClaim(id, Err(why)));
            return None;
        }
        let (room, stream) = (claim.room.clone(), claim.stream.clone());
        let queue = self.claims.queues.entry((room.clone(), stream.clone()));
        queue.or_default().claims.push_back((id, claim));
        self.claims.waiting += 1;
        if self.claims.is_busy(&room, &stream) {
            return None;
        }
        self.next_claim((room, stream))
    }

    fn check_claim(&self, claim: &Claim) -> Result<(), ClaimError> {
        self.check_rules(claim)?;
        match self.store.refuses("no stream can be claimed now") {
            Some(why) => Err(ClaimError::Unavailable(why)),
            None => Ok(()),
        }
    }

    fn check_rules(&self, claim: &Claim) -> Result<(), ClaimError> {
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
            None if !self.rooms.admits_room(self.cx, self.policies, &claim.room) => {
                return Err(ClaimError::Limit {
                    what: "rooms",
                    limit: self.cx.limits.rooms,
                });
            }
            None => {}
            Some(room) => match room.streams.get(&claim.stream) {
                Some(published) => self.check_takeover(claim, &published.resource)?,
                None if room.streams.len() >= self.cx.limits.streams_per_room => {
                    return Err(ClaimError::Limit {
                        what: "streams per room",
                        limit: self.cx.limits.streams_per_room,
                    });
                }
                None if !self.is_decided(claim) && !claim.identity.is_empty() => {
                    let (limit, all) = (self.cx.limits.streams_per_room, room.streams.values());
                    let own = all
                        .filter(|it| it.resource.identity == claim.identity)
                        .count();
                    if !share::admits_user(limit, room.streams.len(), own) {
                        let what = "streams of one user in this room";
                        return Err(ClaimError::Limit { what, limit: own });
                    }
                }
                None => {}
            },
        }
        self.check_publishing_edge(&claim.room, &claim.edge)?;
        self.store
            .check_tenant_is_known(self.policies.tenants(), &claim.room)?;
        if !self.is_decided(claim) {
            self.check_publishers(&claim.room, &claim.stream)?;
        }
        Ok(())
    }

    /// Starts to process the first claim in a stream's queue.
    pub fn next_claim(&mut self, name: StreamName) -> Option<Unleased> {
        loop {
            let queue = self.claims.queues.get_mut(&name)?;
            queue.step = Step::Idle;
            queue.calls = 0;
            let Some((id, claim)) = queue.claims.front().cloned() else {
                self.claims.queues.remove(&name);
                return None;
            };
            match self.check_claim(&claim) {
                Ok(()) => break,
                Err(why) => {
                    self.cx.output(Output::AnswerClaim(id, Err(why)));
                    self.claims.pop(&name);
                }
            }
        }
        self.read_generation(name)
    }

    /// The first step: reads the last generation.
    pub fn read_generation(&mut self, name: StreamName) -> Option<Unleased> {
        let queue = self.claims.queues.get_mut(&name)?;
        let (_, claim) = queue.claims.front()?;
        let edge = claim.edge.clone();
        if !self.nodes.get(&edge).is_some_and(|n| n.has_lease) {
            queue.step = Step::Lease;
            return Some(Unleased(edge));
        }
        queue.step = Step::Reading;
        let (room, stream) = name;
        let key = Key::Generation(room.clone(), stream.clone()).to_string();
        self.cx
            .call(Purpose::Claim(room, stream), StoreCall::Read(key));
        None
    }

    /// Continues claims that wait for an edge's lease, if it exists now.
    pub fn resume_at(&mut self, edge: &NodeId) {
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

    /// The store is back: refuses the claims that have waited for it. Their publishers may have left meanwhile, and edges
    /// repeat the claims of those who have not. Their earlier commits may have happened.
    pub fn refuse_interrupted(&mut self) {
        self.claims.waiting = 0;
        for ((room, stream), queue) in std::mem::take(&mut self.claims.queues) {
            if let Step::Committing(grant, _) = queue.step {
                self.claims
                    .mark_uncertain(room, stream, grant.resource.generation);
            }
            for (id, _) in queue.claims {
                self.cx.output(Output::AnswerClaim(id, Err(interrupted())));
            }
        }
    }

    /// The store has answered the call that the first claim waits for. None: there is none, or it waits for another.
    pub fn replied(
        &mut self,
        name: &StreamName,
        result: Result<StoreReply, Error>,
    ) -> Option<Progress> {
        let queue = self.claims.queues.get_mut(name)?;
        let (_, claim) = queue.claims.front().cloned()?;
        let step = std::mem::take(&mut queue.step);
        queue.calls += 1;
        let may_repeat = queue.calls < MAX_ATTEMPTS * 2;
        Some(match (step, result) {
            (Step::Reading, Ok(StoreReply::Entry(entry))) => {
                Progress::Failed(self.commit_claim(&claim, entry.as_ref()).err()?)
            }
            (Step::Committing(grant, writes), Ok(StoreReply::Committed(revision))) => {
                self.claims.clear_uncertain(&claim.room, &claim.stream);
                Progress::Committed(Box::new((claim, grant)), writes, revision)
            }
            (Step::Committing(..), Err(Error::Conflict)) if may_repeat => Progress::Conflict,
            (Step::Committing(..), Err(Error::LeaseNotFound(_))) if may_repeat => {
                Progress::LeaseLost(claim.edge)
            }
            (Step::Committing(grant, _), Err(error)) => {
                if matches!(error, Error::Unavailable(_)) {
                    let (room, stream) = name.clone();
                    self.claims
                        .mark_uncertain(room, stream, grant.resource.generation);
                }
                Progress::Failed(unavailable(&error))
            }
            (_, Err(error)) => Progress::Failed(unavailable(&error)),
            _ => Progress::Failed(interrupted()),
        })
    }

    /// Answers the first claim of a stream, and starts the next.
    pub fn answer(
        &mut self,
        name: StreamName,
        answer: Result<Granted, ClaimError>,
    ) -> Option<Unleased> {
        let (id, _) = self.claims.queues.get(&name)?.claims.front()?;
        self.cx.output(Output::AnswerClaim(*id, answer));
        self.claims.pop(&name);
        self.next_claim(name)
    }

    /// Refuses a new stream beyond the tenant's quota.
    fn check_publishers(&self, room: &RoomName, stream: &Stream) -> Result<(), ClaimError> {
        let Some(quota) = self.policies.quotas(&room.tenant).publishers else {
            return Ok(());
        };
        let published = self.rooms.of_tenant(&room.tenant);
        let published =
            published.flat_map(|(name, it)| it.streams.keys().map(move |it| (name, it)));
        let claimed = self
            .claims
            .waiting_for()
            .filter(|(it, _)| it.tenant == room.tenant);
        let all: BTreeSet<_> = published.chain(claimed).collect();
        if all.contains(&(room, stream)) || all.len() < quota as usize {
            return Ok(());
        }
        Err(ClaimError::Limit {
            what: "the tenant's quota of publishers",
            limit: quota as usize,
        })
    }

    /// Refuses a publisher at an edge that the room's residency excludes.
    fn check_publishing_edge(&self, room: &RoomName, edge: &NodeId) -> Result<(), ClaimError> {
        match self
            .policies
            .allowed_countries(room)
            .zip(self.nodes.get(edge))
        {
            Some((countries, node)) if !countries.contains(&node.info.country) => {
                let (room, edge) = (room.clone(), edge.clone());
                Err(ClaimError::Residency { room, edge })
            }
            _ => Ok(()),
        }
    }
}

fn interrupted() -> ClaimError {
    ClaimError::Unavailable("the claim was interrupted".into())
}

fn unavailable(error: &Error) -> ClaimError {
    ClaimError::Unavailable(format!("the stream cannot be claimed now: {error}"))
}
