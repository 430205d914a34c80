//! Serves edges' calls to placement groups (WIRE.md, "Room calls"). The leader answers them; other members name the
//! leader.

use std::{sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use longspan_proto::{
    control::journal_change::Change,
    ids::{Generation, RoomName},
    wire::{
        call::{Open, Status, Verb},
        envelope::Envelope,
        room::{Answer, Leadership, PART, Request, StatePart},
    },
};
use longspan_relay::node::{Call, CallError, CallReceiver, CallSender, IncomingCall};
use metrics::counter;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch},
    time::timeout,
};

use super::{
    Refusal, Snapshot,
    group::RequestError,
    host::handle::{
        CommandResult, HostHandle, HostRequest, LeaderStatus, Rejection, RoomAccess, RoomStatus,
    },
    state_machine::Command,
};

/// Most requests of a call without an answer. Further ones are not read, so that the edge waits. An edge keeps as many
/// for a room.
// limit: unanswered requests of an edge | room | The edge waits
const MAX_UNANSWERED: usize = 4_096;

/// Most bytes of messages without an answer, over all calls of a relay. Further ones are not read. Less than a leader
/// accepts (8 MB), so that none is refused.
// limit: bytes of unanswered messages at a relay | node: none | Edges wait, and the rooms take turns
const MAX_PENDING_BYTES: usize = 4 << 20;

/// How long a call waits for a leader, if there is none: most elections inside a region take no longer. Less than an edge
/// waits for an answer (1 s), so that the edge learns of the new leader at once and not at its next attempt.
pub(super) const ELECTION_WAIT: Duration = Duration::from_millis(400);

/// How long the calls of a closed room wait for the end of its transfer: most take less time. Less than an edge waits for
/// a silent call (2 s).
const TRANSFER_WAIT: Duration = Duration::from_secs(1);

/// Serves calls to the groups of this relay.
pub(super) struct RoomCalls {
    pub(super) host: Arc<HostHandle>,
    /// One permit for each byte of [`MAX_PENDING_BYTES`].
    pending_bytes: Arc<Semaphore>,
}

/// A request without an answer.
struct PendingRequest {
    answer: oneshot::Receiver<CommandResult>,
    _permit: OwnedSemaphorePermit,
}

/// Why a call ended.
enum Ended {
    /// The caller has finished, and has all answers.
    Finished,
    /// This relay is no longer the leader.
    NotLeader,
    /// The room was closed for a transfer.
    RoomClosed,
}

impl RoomCalls {
    pub fn new(host: Arc<HostHandle>) -> RoomCalls {
        RoomCalls {
            host,
            pending_bytes: Arc::new(Semaphore::new(MAX_PENDING_BYTES)),
        }
    }

    /// Serves a `publish` or `state` call until it ends.
    pub async fn serve(&self, call: IncomingCall) -> Result<(), CallError> {
        let open = call.open().clone();
        let access = match self.open_room(&open).await {
            Err(Rejection::NoLeader(mut leader_status)) => {
                wait_for_leader(&mut leader_status, ELECTION_WAIT).await;
                self.open_room(&open).await
            }
            Err(Rejection::Transferring(mut room_status)) => {
                wait_for_transfer(&mut room_status, ELECTION_WAIT).await;
                self.open_room(&open).await
            }
            access => access,
        };
        let access = match access {
            Ok(access) => access,
            Err(rejection) => return reject(call, rejection).await,
        };
        let mut call = call.accept().await?;
        let leading = Leadership::Leading {
            generation: access.generation,
            source: access.source,
        };
        call.send(encode(&leading)).await?;
        match open.verb {
            Verb::State => self.send_state(&open, &access, call).await,
            _ => self.publish(&open, &access, call).await,
        }
    }

    async fn open_room(&self, open: &Open) -> Result<RoomAccess, Rejection> {
        let (reply, access) = oneshot::channel();
        let (group, room) = (open.group, open.room.clone());
        let request = HostRequest::OpenRoom { group, room, reply };
        self.host.request(request).await;
        access.await.map_err(|_| stopping())?
    }

    async fn send_state(
        &self,
        open: &Open,
        access: &RoomAccess,
        mut call: Call,
    ) -> Result<(), CallError> {
        let (reply, state) = oneshot::channel();
        let request = HostRequest::ReadRoom {
            group: open.group,
            generation: access.generation,
            room: open.room.clone(),
            reply,
        };
        self.host.request(request).await;
        let mut leader_status = access.leader_status.clone();
        let state: Option<Snapshot> = tokio::select! {
            state = state => state.ok().and_then(Result::ok),
            () = leadership_lost(&mut leader_status, access.generation) => None,
        };
        let Some(state) = state else {
            call.send(not_leading(&leader_status)).await?;
            call.finish();
            return Ok(());
        };
        for part in state_parts(state) {
            let mut out = BytesMut::new();
            part.encode(&mut out);
            call.send(out.freeze()).await?;
        }
        call.finish();
        Ok(())
    }

    async fn publish(&self, open: &Open, access: &RoomAccess, call: Call) -> Result<(), CallError> {
        let (mut sender, mut receiver) = call.split();
        let (pending, mut answers) = mpsc::channel(MAX_UNANSWERED);
        let mut leader_status = access.leader_status.clone();
        let mut room_status = access.room_status.clone();
        let receive = async {
            match self
                .receive_requests(open, access, &mut receiver, pending)
                .await
            {
                // The caller has finished. `send_answers` ends once everything is answered.
                Ok(()) => std::future::pending().await,
                Err(error) => error,
            }
        };
        let ended = tokio::select! {
            ended = send_answers(&mut sender, &mut answers) => ended?,
            () = leadership_lost(&mut leader_status, access.generation) => Ended::NotLeader,
            () = room_closed(&mut room_status) => Ended::RoomClosed,
            error = receive => return Err(error),
        };
        if let Ended::RoomClosed = ended {
            wait_for_transfer(&mut room_status, TRANSFER_WAIT).await;
            if let Err(Rejection::Transferred(target)) = self.open_room(open).await {
                sender
                    .send(encode(&Leadership::Transferred(target)))
                    .await?;
                sender.finish();
                return Ok(());
            }
        }
        if let Ended::NotLeader | Ended::RoomClosed = ended {
            sender.send(not_leading(&leader_status)).await?;
        }
        sender.finish();
        Ok(())
    }

    async fn receive_requests(
        &self,
        open: &Open,
        access: &RoomAccess,
        receiver: &mut CallReceiver,
        pending: mpsc::Sender<PendingRequest>,
    ) -> Result<(), CallError> {
        while let Some(body) = receiver.recv().await? {
            let size = u32::try_from(body.len().clamp(1, MAX_PENDING_BYTES)).unwrap_or(u32::MAX);
            let request = Request::decode(body).map_err(|e| {
                counter!("longspan_rejected_total", "reason" => "room_request").increment(1);
                CallError::Broken(e.to_string())
            })?;
            let permit = self.pending_bytes.clone().acquire_many_owned(size).await;
            let Ok(permit) = permit else {
                return Ok(());
            };
            let (reply, answer) = oneshot::channel();
            match check_room(&open.room, &request) {
                Ok(()) => {
                    let request = host_request(open, access.generation, request, reply);
                    self.host.request(request).await;
                }
                Err(refused) => drop(reply.send(Ok(Some(refused)))),
            }
            let request = PendingRequest {
                answer,
                _permit: permit,
            };
            if pending.send(request).await.is_err() {
                break;
            }
        }
        Ok(())
    }
}

/// Answers a call that is not served here.
pub(super) async fn reject(call: IncomingCall, rejection: Rejection) -> Result<(), CallError> {
    let group = call.open().group;
    let (status, why) = match rejection {
        Rejection::Transferred(target) => {
            let mut call = call.accept().await?;
            call.send(encode(&Leadership::Transferred(target))).await?;
            call.finish();
            return Ok(());
        }
        Rejection::NotLeader(leader) => {
            let leader = leader.map_or_else(String::new, |leader| leader.to_string());
            (Status::Elsewhere, leader)
        }
        Rejection::NoLeader(_) => {
            let why = format!("group {group} currently has no leader");
            (Status::Unavailable, why)
        }
        Rejection::Transferring(_) => (Status::Unavailable, "the room is being moved".into()),
        Rejection::Unavailable(why) => (Status::Unavailable, why),
    };
    call.refuse(status, &why).await;
    Ok(())
}

/// The host has ended.
pub(super) fn stopping() -> Rejection {
    Rejection::Unavailable("this node is shutting down".into())
}

/// Sends the answers in the order of the requests.
async fn send_answers(
    sender: &mut CallSender,
    pending: &mut mpsc::Receiver<PendingRequest>,
) -> Result<Ended, CallError> {
    while let Some(request) = pending.recv().await {
        match request.answer.await {
            Ok(Ok(Some(answer))) => {
                if let Answer::Refused { slug, .. } = &answer {
                    counter!("longspan_rejected_total", "reason" => slug.clone()).increment(1);
                }
                let mut out = BytesMut::new();
                answer.encode(&mut out);
                sender.send(out.freeze()).await?;
            }
            Ok(Ok(None)) => {}
            Ok(Err(RequestError::RoomClosed)) => return Ok(Ended::RoomClosed),
            // The edge sends all unanswered requests again, to the next leader or to this one.
            Ok(Err(_)) | Err(_) => return Ok(Ended::NotLeader),
        }
    }
    Ok(Ended::Finished)
}

fn host_request(
    open: &Open,
    generation: Generation,
    request: Request,
    reply: oneshot::Sender<CommandResult>,
) -> HostRequest {
    let (group, room) = (open.group, open.room.clone());
    let command = match request {
        Request::Publish(message) => Command::Publish(message),
        Request::Skip {
            session,
            first,
            last,
        } => Command::Skip {
            room,
            session,
            first,
            last,
        },
        Request::QueryHeld { session } => Command::QueryHeld { room, session },
        Request::Roster(roster) => Command::SetRoster { room, roster },
        Request::Events(report) => Command::journal(room, Change::Report(report)),
        Request::BeginClass { after_ms } => Command::BeginClass { room, after_ms },
        Request::Heartbeat { session } => {
            return HostRequest::Heartbeat {
                group,
                generation,
                room,
                session,
                reply,
            };
        }
    };
    HostRequest::Propose {
        group,
        generation,
        command,
        reply,
    }
}

/// A message must be for the call's room.
fn check_room(room: &RoomName, request: &Request) -> Result<(), Answer> {
    match request {
        Request::Publish(message) if message.room != *room => {
            let refusal = Refusal::WrongClass("the message is for another room");
            counter!("longspan_rejected_total", "reason" => refusal.slug()).increment(1);
            Err(refusal.answer(message.session, message.n))
        }
        _ => Ok(()),
    }
}

/// Returns when a leader is known, or after `limit`.
pub(super) async fn wait_for_leader(status: &mut watch::Receiver<LeaderStatus>, limit: Duration) {
    let has_leader = |status: &LeaderStatus| status.is_leader || status.leader.is_some();
    // An error means that this relay has left the group. The caller asks the host again in any case.
    let _ = timeout(limit, status.wait_for(has_leader)).await;
}

/// Returns when the room is open again or removed, or after `limit`.
async fn wait_for_transfer(status: &mut watch::Receiver<RoomStatus>, limit: Duration) {
    // An error means that the room was removed.
    let open = status.wait_for(|status| *status == RoomStatus::Open);
    let _ = timeout(limit, open).await;
}

/// Returns when the room is removed or another leader took over.
async fn room_closed(status: &mut watch::Receiver<RoomStatus>) {
    while status.changed().await.is_ok() {}
}

/// Returns when this relay no longer leads under the generation.
pub(super) async fn leadership_lost(
    status: &mut watch::Receiver<LeaderStatus>,
    generation: Generation,
) {
    let is_lost = |status: &LeaderStatus| !status.is_leader || status.generation != generation;
    // An error means that this relay has left the group.
    let _ = status.wait_for(is_lost).await;
}

/// Names the new leader, if it is known.
pub(super) fn not_leading(status: &watch::Receiver<LeaderStatus>) -> Bytes {
    let node = status.borrow().leader.clone();
    encode(&Leadership::NotLeading { node })
}

pub(super) fn encode(leadership: &Leadership) -> Bytes {
    let mut out = BytesMut::new();
    leadership.encode(&mut out);
    out.freeze()
}

fn state_parts(state: Snapshot) -> impl Iterator<Item = StatePart> {
    let begin = StatePart::Begin {
        seq: state.seq,
        at: state.at,
    };
    std::iter::once(begin)
        .chain(split(state.keys).map(StatePart::Keys))
        .chain(split(state.history).map(StatePart::History))
        .chain(state.class.map(StatePart::Class))
        .chain(split(state.chat).map(StatePart::Chat))
        .chain(std::iter::once(StatePart::End))
}

/// Splits messages into parts of at most about [`PART`] bytes, with at least one message each.
fn split(messages: Vec<Envelope>) -> impl Iterator<Item = Vec<Envelope>> {
    /// An estimate of an envelope without its body.
    const HEADER: usize = 512;
    let mut rest = messages.into_iter().peekable();
    std::iter::from_fn(move || {
        let mut part = vec![rest.next()?];
        let mut bytes = HEADER + part[0].body.len();
        while let Some(next) = rest.next_if(|next| bytes + HEADER + next.body.len() <= PART) {
            bytes += HEADER + next.body.len();
            part.push(next);
        }
        Some(part)
    })
}

#[cfg(test)]
mod tests {
    use longspan_proto::{
        ids::{NodeId, Room, SessionId, Tenant},
        wire::envelope::Class,
    };

    use super::*;

    fn status(is_leader: bool, leader: Option<&str>) -> LeaderStatus {
        LeaderStatus {
            is_leader,
            generation: Generation::default(),
            leader: leader.map(|name| NodeId::new(name).unwrap()),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_waits_for_an_election_and_no_longer() {
        let (sender, mut receiver) = watch::channel(status(false, None));
        let (began, limit) = (tokio::time::Instant::now(), Duration::from_secs(5));
        wait_for_leader(&mut receiver, limit).await;
        for new in [status(true, None), status(false, Some("relay-2"))] {
            sender.send_replace(status(false, None));
            let waiting = tokio::spawn({
                let mut receiver = receiver.clone();
                async move { wait_for_leader(&mut receiver, Duration::from_secs(3_600)).await }
            });
            tokio::task::yield_now().await;
            assert!(!waiting.is_finished(), "there is no leader yet");
            sender.send_replace(new);
            waiting.await.unwrap();
        }
        sender.send_replace(status(false, None));
        drop(sender);
        wait_for_leader(&mut receiver, Duration::from_secs(3_600)).await;
        assert_eq!(began.elapsed(), limit, "only the first call has waited");
    }

    fn message(seq: u64, body: usize) -> Envelope {
        Envelope {
            room: RoomName {
                tenant: Tenant::default_tenant(),
                room: Room::new("math").unwrap(),
            },
            session: SessionId([1; 16]),
            n: seq,
            class: Class::Log,
            topic: "chat".into(),
            key: None,
            expected: None,
            revision: 0,
            from: "m".into(),
            recipient: None,
            at: 0,
            seq,
            body: Bytes::from(vec![0; body]),
        }
    }

    #[test]
    fn a_state_is_split_into_parts_without_loss() {
        let history: Vec<Envelope> = (1..=20).map(|seq| message(seq, 16 << 10)).collect();
        let keys = vec![message(3, 10)];
        let parts: Vec<StatePart> = state_parts(Snapshot {
            seq: 20,
            at: 7,
            keys: keys.clone(),
            history: history.clone(),
            ..Snapshot::default()
        })
        .collect();
        assert_eq!(parts[0], StatePart::Begin { seq: 20, at: 7 });
        assert_eq!(parts[1], StatePart::Keys(keys));
        assert_eq!(parts.last(), Some(&StatePart::End));
        let mut received = Vec::new();
        for part in &parts[2..parts.len() - 1] {
            let mut out = BytesMut::new();
            part.encode(&mut out);
            assert!(out.len() <= PART);
            let StatePart::History(messages) = part else {
                panic!("{part:?} after the keys")
            };
            received.extend(messages.clone());
        }
        assert_eq!(received, history);
    }
}
