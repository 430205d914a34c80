//! Both ends of the call `meeting`. An edge with sessions in a room follows every other edge of that room.

use std::{
    collections::HashMap,
    convert::Infallible,
    error::Error,
    sync::Arc,
    time::{Duration, Instant},
};

use longspan_proto::{
    backoff::Backoff,
    control::RoomState,
    ids::{Generation, NodeId, RoomName},
    wire::call::{Open, Verb},
};
use longspan_relay::node::{Call, Handle, IncomingCall};
use longspan_rooms::Room;
use prost::Message;
use tokio::{
    sync::oneshot,
    time::{MissedTickBehavior, interval, sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    Service,
    meeting::{Command, Mail, Meeting, State},
    wire::{Follow, Opening, Present, Record, Reply, Request, Status, Update},
};

/// How often the publishers of other protocols and the readers of streams are looked at.
const REFRESH: Duration = Duration::from_millis(250);

/// An edge sends an update at least this often. A call that is silent for [`SILENCE`] is made again.
const HEARTBEAT: Duration = Duration::from_secs(1);
pub(crate) const SILENCE: Duration = Duration::from_secs(3);

/// The participants of an edge leave when it has been unreachable for this long.
const LOST: Duration = Duration::from_secs(8);

/// A request reaches any edge within this time.
const ONE_WAY: Duration = Duration::from_millis(300);

/// The pauses between two calls.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// About so many bytes of records, and of packets, are one update.
const BATCH: usize = 256 << 10;

/// Why a call has ended.
pub(crate) type Failure = Box<dyn Error + Send + Sync>;

/// Calls another edge of a room that is in use here.
pub(crate) async fn call(
    node: &Handle,
    room: &RoomName,
    edge: &NodeId,
    mut request: Request,
) -> Result<Call, Failure> {
    let open = Open {
        verb: Verb::Meeting,
        path: Vec::new(),
        crossed: Vec::new(),
        room: room.clone(),
        generation: Generation(0),
        ticket: Default::default(),
        group: 0,
    };
    let began = Instant::now();
    let mut call = timeout(SILENCE, node.call(edge, open)).await??;
    if let Request::Follow(follow) = &mut request {
        // The callee counts back from the request's arrival.
        let round_trip = began.elapsed();
        follow.within_ms += (round_trip + round_trip.min(ONE_WAY)).as_millis() as u64;
    }
    call.send(
        Opening {
            request: Some(request),
        }
        .encode_to_vec()
        .into(),
    )
    .await?;
    Ok(call)
}

/// The next message; `None` at the call's end.
pub(crate) async fn receive<T: Message + Default>(call: &mut Call) -> Result<Option<T>, Failure> {
    let message = timeout(SILENCE, call.recv()).await??;
    Ok(message.map(T::decode).transpose()?)
}

/// The edges that serve a room.
pub(crate) fn edges(state: &RoomState) -> impl Iterator<Item = NodeId> {
    state.edges.iter().filter_map(|edge| NodeId::new(edge).ok())
}

/// Follows the room's other edges. Never returns.
pub(crate) async fn follow_edges(service: Arc<Service>, meeting: Arc<Meeting>, room: Arc<Room>) {
    let (node, began) = (&service.streams.node, Instant::now());
    let (mut state, mut tasks) = (room.state(), HashMap::new());
    loop {
        meeting.refresh(service.others(&room));
        let known = state.borrow_and_update().clone();
        if let Some(known) = known {
            let followed = meeting.set_edges(&Vec::from_iter(
                edges(&known).filter(|edge| edge != node.id()),
            ));
            tasks.retain(|edge, _| followed.contains(edge));
            for edge in followed {
                let start =
                    || tokio::spawn(follow(node.clone(), meeting.clone(), edge.clone(), began));
                tasks
                    .entry(edge.clone())
                    .or_insert_with(|| AbortOnDropHandle::new(start()));
            }
        }
        tokio::select! {
            Ok(()) = state.changed() => {}
            () = sleep(REFRESH) => {}
        }
    }
}

/// Follows one edge, with its packets since `since`. Never returns.
async fn follow(node: Handle, meeting: Arc<Meeting>, edge: NodeId, mut since: Instant) {
    let (mut position, mut heard, mut backoff) =
        (Follow::default(), Instant::now(), Backoff::default());
    loop {
        position.within_ms = since.elapsed().as_millis() as u64;
        // Returns `Ok` after a gap.
        let updates = async {
            let mut call = call(&node, &meeting.room, &edge, Request::Follow(position)).await?;
            while let Some(update) = receive::<Update>(&mut call).await? {
                (position.epoch, position.seq, heard) = (update.epoch, update.seq, Instant::now());
                backoff.reset();
                if update.has_gap || !meeting.apply(&edge, update) {
                    return Ok(());
                }
            }
            Err::<(), Failure>("it has ended the call".into())
        };
        let ended = updates.await;
        let is_lost = ended.is_ok() || heard.elapsed() > LOST;
        meeting.interrupt(&edge, is_lost);
        if is_lost {
            (position, since) = (Follow::default(), Instant::now());
        }
        match ended {
            Ok(()) => {
                tracing::warn!(room = %meeting.room, %edge, "LiveKit data from an edge was lost; its participants join again");
                sleep(LONGEST_PAUSE).await;
            }
            Err(why) => {
                tracing::debug!(room = %meeting.room, %edge, %why, "cannot follow an edge's participants");
                sleep(backoff.next(FIRST_PAUSE..=LONGEST_PAUSE, rand::random())).await;
            }
        }
    }
}

/// Serves a call of another edge, or of this one.
pub(crate) async fn serve(service: &Arc<Service>, call: IncomingCall) -> Result<(), Failure> {
    let room = call.open().room.clone();
    let caller = call
        .open()
        .crossed
        .first()
        .cloned()
        .ok_or("it names no caller")?;
    let mut call = call.accept().await?;
    let opening: Option<Opening> = receive(&mut call).await?;
    let request = opening
        .and_then(|opening| opening.request)
        .ok_or("its request is unknown")?;
    let meeting = service.meeting(&room);
    let (identity, command) = match request {
        Request::Follow(follow) => match feed(service, &meeting, &caller, follow, call).await? {},
        Request::Signal(signal) => return service.serve_forwarded(&room, signal, call).await,
        Request::Send(packet) => {
            meeting.deliver(packet);
            return Ok(());
        }
        Request::List(identity) => {
            service.refresh(&meeting);
            let all = meeting.read(|state| Vec::from_iter(state.records().cloned()));
            for record in all
                .iter()
                .filter(|it| identity.is_empty() || it.info.identity == identity)
            {
                reply(&mut call, Ok((**record).clone())).await?;
            }
            return Ok(());
        }
        Request::Mute(mute) => (mute.identity.clone(), Command::Mute(mute)),
        Request::Change(change) => (change.identity.clone(), Command::Change(change)),
        Request::Subscribe(choice) => (choice.identity.clone(), Command::Subscribe(choice)),
    };
    let (answer, answered) = oneshot::channel();
    if let Some(mailbox) = meeting.mailbox(&identity, None)
        && mailbox
            .send(Mail::Command(Box::new(command), answer))
            .await
            .is_ok()
        && let Ok(result) = answered.await
    {
        reply(&mut call, result).await?;
    }
    Ok(())
}

async fn reply(call: &mut Call, result: Result<Record, String>) -> Result<(), Failure> {
    let reply = match result {
        Ok(record) => Reply {
            record: Some(record),
            ..Reply::default()
        },
        Err(error) => Reply {
            record: None,
            error,
        },
    };
    Ok(call.send(reply.encode_to_vec().into()).await?)
}

/// What an edge that follows this one has been sent.
#[derive(Default)]
struct Sent {
    records: HashMap<String, Arc<Record>>,
    /// The meeting's, once all its records were sent.
    revision: Option<u64>,
    status: Option<Status>,
    seq: u64,
}

impl Sent {
    /// The next update, and whether more follows at once.
    fn next(&mut self, state: &State, edge: &NodeId, status: Status) -> (Update, bool) {
        let (mut update, mut bytes) = (Update::default(), 0);
        if self.revision != Some(state.revision) {
            for record in state.records() {
                if bytes >= BATCH {
                    update.seq = self.seq;
                    return (update, true);
                }
                if self
                    .records
                    .get(&record.info.sid)
                    .is_none_or(|sent| !Arc::ptr_eq(sent, record))
                {
                    self.records.insert(record.info.sid.clone(), record.clone());
                    bytes += record.encoded_len();
                    update.records.push((**record).clone());
                }
            }
        }
        match state
            .backlog
            .read(Instant::now(), edge, &mut self.seq, BATCH)
        {
            Ok(packets) => update.packets = packets,
            Err(_) => update.has_gap = true,
        }
        // A participant leaves after its last packet.
        let is_behind = self.seq < state.backlog.end();
        let has_left = self.revision.is_none() || self.records.len() > state.records().count();
        if has_left && !is_behind {
            let present = state.records().map(|it| (it.info.sid.clone(), it.clone()));
            let before = std::mem::replace(&mut self.records, present.collect());
            let gone = before
                .into_keys()
                .filter(|sid| !self.records.contains_key(sid));
            update.present = Some(Present {
                sids: self.records.keys().cloned().collect(),
                reasons: gone
                    .filter_map(|sid| state.reason(&sid).map(|reason| (sid, reason)))
                    .collect(),
            });
        }
        if !has_left || !is_behind {
            self.revision = Some(state.revision);
        }
        if self.status.as_ref() != Some(&status) {
            update.status = Some(self.status.insert(status).clone());
        }
        update.seq = self.seq;
        (update, is_behind)
    }
}

/// Sends updates until the call fails.
async fn feed(
    service: &Service,
    meeting: &Meeting,
    edge: &NodeId,
    follow: Follow,
    mut call: Call,
) -> Result<Infallible, Failure> {
    let seq = match follow.epoch == meeting.epoch {
        true => follow.seq,
        false => meeting.read(|it| {
            it.backlog
                .since(Instant::now(), Duration::from_millis(follow.within_ms))
        }),
    };
    let (mut sent, mut sent_at) = (
        Sent {
            seq,
            ..Sent::default()
        },
        Instant::now(),
    );
    let (mut changed, mut ticks) = (meeting.changed.subscribe(), interval(REFRESH));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut heights = service.refresh(meeting);
    loop {
        changed.mark_unchanged();
        let (update, has_more) = meeting.read(|state| {
            let status = Status {
                speakers: state.speakers(),
                heights: heights.clone(),
            };
            sent.next(state, edge, status)
        });
        let has_gap = update.has_gap;
        if update
            != (Update {
                seq: update.seq,
                ..Update::default()
            })
            || sent_at.elapsed() >= HEARTBEAT
        {
            let update = Update {
                epoch: meeting.epoch,
                ..update
            };
            timeout(LOST, call.send(update.encode_to_vec().into())).await??;
            sent_at = Instant::now();
        }
        if has_gap {
            return Err("the caller has missed packets".into());
        } else if !has_more {
            tokio::select! {
                _ = changed.changed() => {}
                _ = ticks.tick() => heights = service.refresh(meeting),
                _ = call.recv() => return Err("the caller has left".into()),
            }
        }
    }
}
