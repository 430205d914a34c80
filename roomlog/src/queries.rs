//! Answers the leading controller's queries about journals and messages (`GroupQuery` in `journal.proto`).

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use bytes::{Bytes, BytesMut};
use longspan_clock::unix_ms;
use longspan_proto::{
    control::{
        self, Erasure, GroupErasure, GroupQuery, GroupReply, Journal, JournalPage, answer::Reply,
        group_query::Request, query,
    },
    ids::{NameError, RoomName, SessionId},
    wire::{envelope::Envelope, room::Answer, roster},
};
use longspan_relay::node::Handle;
use prost::Message;
use tokio::{
    sync::{Mutex, oneshot},
    task::JoinSet,
};

use crate::{
    Room, Rules,
    host::handle::{HostHandle, HostRequest},
    state_machine::{Command, MAX_ERASURE, RoomLocation, StateMachine},
};

/// Most concurrent queries. Further ones wait in the node's queue, but those of a tenant that has its share are refused.
// limit: group queries | node: share | The API answers 503, and webhooks are delivered later
const MAX_QUERIES: usize = 1_024;
/// A page takes no further item beyond this size, half of what an answer may have.
const PAGE_BYTES: usize = 512 << 10;
/// The application's session changes this often, in ms: sooner than an unused one expires.
const SESSION_MS: u64 = 300_000;

const NOT_LEADER: &str = "it is not the leader of the room's placement group";
const BUSY: &str = "the tenant has its share of the relay's concurrent queries";
const LEFT: &str = "earlier data is still arriving";
const MOVED: &str = "the room is being moved";

struct Queries {
    host: Arc<HostHandle>,
    /// Distinguishes this process's sessions.
    nonce: u64,
    /// The locks of the rooms in which messages are being published.
    publishing: parking_lot::Mutex<HashMap<RoomName, Weak<Mutex<()>>>>,
}

/// Answers queries until the node stops. Once per node.
pub(crate) async fn run(node: Handle, host: Arc<HostHandle>) {
    let queries = Arc::new(Queries {
        host,
        nonce: rand::random(),
        publishing: Default::default(),
    });
    let (mut incoming, stopping, mut tasks) = (node.queries(), node.stopping(), JoinSet::new());
    let slots = node.pools().add("group queries", MAX_QUERIES);
    loop {
        let query = tokio::select! {
            () = stopping.cancelled() => return,
            Some(_) = tasks.join_next() => continue,
            Some(query) = incoming.recv(), if tasks.len() < MAX_QUERIES => query,
        };
        let queries = queries.clone();
        let slot = match &query.request {
            // Its tenant says only where the list continues.
            query::Request::Group(of) if matches!(of.request, Some(Request::Pending(_))) => {
                slots.take(longspan_proto::share::UNKNOWN, None)
            }
            query::Request::Group(of) => slots.take(&of.tenant, None),
            _ => None,
        };
        tasks.spawn(async move {
            let reply = match (query.request, &slot) {
                (query::Request::Group(request), Some(_)) => queries.answer(request).await,
                (query::Request::Group(_), None) => Err(BUSY.into()),
                _ => Err("a relay does not serve this request".into()),
            };
            let reply = reply.map_or_else(Reply::Error, Reply::Group);
            query.responder.reply(reply);
        });
    }
}

impl Queries {
    async fn answer(&self, query: GroupQuery) -> Result<GroupReply, String> {
        let group = query.group;
        let room = query.tenant.parse().and_then(|tenant| {
            let room = query.room.parse()?;
            Ok::<_, NameError>(RoomName { tenant, room })
        });
        let room = room.map_err(|why| why.to_string());
        if query.class_after_ms > 0 {
            self.begin_class(group, room.clone()?, query.class_after_ms)
                .await?;
        }
        match query.request.ok_or("its version lacks the request")? {
            Request::Pending(_) => self.inspect(group, |it| pending(it, room.ok())).await,
            Request::Journal(page) => {
                let room = room?;
                let read = move |it: &StateMachine| journal(it, &room, &page);
                self.inspect(group, read).await?
            }
            Request::Change(change) => {
                let room = room?;
                let changed = self.propose(group, Command::Journal { room, change });
                changed.await.map(|_| GroupReply::default())
            }
            Request::Publish(envelope) => {
                let message = Envelope::decode(envelope).map_err(|why| why.to_string())?;
                self.publish(group, message).await
            }
            Request::HoldUntilMs(until) => {
                let (room, mut reply) = (room?, GroupReply::default());
                let answer = self.propose(group, Command::Hold { room, until }).await?;
                if let Some(Answer::Refused { message, .. }) = answer {
                    reply.refusal = message;
                }
                Ok(reply)
            }
            Request::State(page) => {
                let room = room?;
                let read = move |state: &StateMachine| keys(state, &room, &page);
                self.inspect(group, read).await?
            }
            Request::Erase(request) => self.erase(group, request).await,
            Request::History(page) => {
                let room = room?;
                let read = move |it: &StateMachine| history(it, &room, &page);
                self.inspect(group, read).await?
            }
        }
    }

    async fn begin_class(&self, group: u64, room: RoomName, after_ms: u64) -> Result<(), String> {
        let name = room.clone();
        let has_begun =
            move |it: &StateMachine| it.room(&name).is_some_and(|it| it.has_begun(after_ms));
        if !self.inspect(group, has_begun).await? {
            self.propose(group, Command::BeginClass { room, after_ms })
                .await?;
        }
        Ok(())
    }

    async fn inspect<T: Send + 'static>(
        &self,
        group: u64,
        read: impl FnOnce(&StateMachine) -> T + Send + 'static,
    ) -> Result<T, String> {
        let (reply, value) = oneshot::channel();
        let read = Box::new(move |it: &StateMachine| drop(reply.send(read(it))));
        let request = HostRequest::Inspect { group, read };
        self.host.request(request).await;
        value.await.map_err(|_| NOT_LEADER.into())
    }

    async fn propose(&self, group: u64, command: Command) -> Result<Option<Answer>, String> {
        let (reply, access) = oneshot::channel();
        let request = HostRequest::OpenGroup { group, reply };
        self.host.request(request).await;
        let access = access.await.ok().and_then(Result::ok).ok_or(NOT_LEADER)?;
        let (reply, answer) = oneshot::channel();
        let request = HostRequest::Propose {
            group,
            generation: access.generation,
            command,
            reply,
        };
        self.host.request(request).await;
        let answer = answer.await.map_err(|_| NOT_LEADER)?;
        answer.map_err(|why| why.to_string())
    }

    fn lock_of(&self, room: &RoomName) -> Arc<Mutex<()>> {
        let mut locks = self.publishing.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(room).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(room.clone(), Arc::downgrade(&lock));
        lock
    }

    /// Fails unless the group has nothing left that the erasure covers.
    async fn erase(&self, group: u64, request: GroupErasure) -> Result<GroupReply, String> {
        let erasure = request.erasure.unwrap_or_default();
        if erasure.encoded_len() > MAX_ERASURE {
            return Err("the erasure is too long".into());
        }
        let check = async || {
            let erasure = erasure.clone();
            let read = move |state: &StateMachine| {
                (
                    state.erasable(&erasure, Rules::Classroom),
                    state.is_transferring(&erasure),
                )
            };
            self.inspect(group, read).await
        };
        let (erased, _) = check().await?;
        if erased.items > 0 {
            self.propose(group, Command::Erase(erasure.clone())).await?;
        } else if !request.is_repeated && !erasure.only_messages {
            // Old entries may have what the state has no more. An empty erasure removes them, and names nobody.
            let compact = Command::Erase(Erasure::default());
            self.propose(group, compact).await?;
        }
        match check().await? {
            (_, true) => Err(MOVED.into()),
            (left, _) if left.items > 0 => Err(LEFT.into()),
            _ => Ok(GroupReply {
                erased: Some(erased),
                ..GroupReply::default()
            }),
        }
    }

    /// Appends a message of the application. They share a session, so that they do not use up the room's sessions.
    async fn publish(&self, group: u64, mut message: Envelope) -> Result<GroupReply, String> {
        let room = message.room.clone();
        let lock = self.lock_of(&room);
        let _one_at_a_time = lock.lock().await;
        let id = u128::from(self.nonce) << 64 | u128::from(unix_ms() / SESSION_MS);
        let session = SessionId(id.to_be_bytes());
        let held = Command::QueryHeld { room, session };
        let mut answer = self.propose(group, held).await?;
        if let Some(Answer::Held { n, .. }) = answer {
            (message.session, message.n) = (session, n + 1);
            answer = self.propose(group, Command::Publish(message)).await?;
        }
        let mut reply = GroupReply::default();
        match answer {
            Some(Answer::Acked { seq, .. }) => reply.seq = seq,
            Some(Answer::Refused { message, .. }) => reply.refusal = message,
            _ => return Err("the message was not acknowledged".into()),
        }
        Ok(reply)
    }
}

/// The first items, and whether there are more.
fn paged<T: Message>(items: impl Iterator<Item = T>, limit: u32) -> (Vec<T>, bool) {
    let (mut items, mut page, mut bytes) = (items.peekable(), Vec::new(), 0);
    while let Some(item) = items.next_if(|_| page.len() < limit as usize && bytes < PAGE_BYTES) {
        bytes += item.encoded_len();
        page.push(item);
    }
    (page, items.peek().is_some())
}

fn pending(state: &StateMachine, after: Option<RoomName>) -> GroupReply {
    let pending = state
        .journals()
        .filter(|(room, journal)| Some(*room) > after.as_ref() && journal.is_pending());
    let pending = pending.map(|(room, journal)| control::JournalStatus {
        class_seq: journal.class_seq(),
        ..journal.status(room)
    });
    let (pending, has_more) = paged(pending, u32::MAX);
    GroupReply {
        pending,
        has_more,
        ..GroupReply::default()
    }
}

fn journal(
    state: &StateMachine,
    room: &RoomName,
    page: &JournalPage,
) -> Result<GroupReply, String> {
    let Some(journal) = state.journal(room) else {
        return match state.location(room) {
            RoomLocation::Incoming => Err(MOVED.into()),
            _ => Ok(GroupReply::default()),
        };
    };
    let mut part = Journal {
        status: Some(journal.status(room)),
        ..Journal::default()
    };
    let has_more;
    match &page.after_identity {
        Some(identity) => {
            (part.attendees, has_more) =
                paged(journal.attendees_after(identity).cloned(), page.limit);
        }
        None => {
            (part.events, has_more) = paged(journal.events_after(page.after).cloned(), page.limit)
        }
    }
    Ok(GroupReply {
        journal: Some(part),
        has_more,
        ..GroupReply::default()
    })
}

fn history(
    state: &StateMachine,
    room: &RoomName,
    page: &control::HistoryPage,
) -> Result<GroupReply, String> {
    let room = served(state, room)?.into_iter();
    let is_new = |message: &&Envelope| message.seq > page.after;
    if page.to_ms == 0 {
        let retained = room.flat_map(Room::retained);
        return Ok(without_presence(retained.filter(is_new), page.limit));
    }
    let chat = room.flat_map(Room::all_chat).filter(is_new);
    let chat = chat.filter(|message| (page.from_ms..=page.to_ms).contains(&message.at));
    Ok(without_presence(chat, page.limit))
}

fn keys(
    state: &StateMachine,
    room: &RoomName,
    page: &control::StatePage,
) -> Result<GroupReply, String> {
    let keys = served(state, room)?.map(|room| room.keys_after(&page.after));
    Ok(without_presence(keys.into_iter().flatten(), page.limit))
}

/// A room, if it has a log. Fails if that is in another group.
fn served<'a>(state: &'a StateMachine, room: &RoomName) -> Result<Option<&'a Room>, String> {
    match state.location(room) {
        RoomLocation::Incoming | RoomLocation::Transferred(_) => Err(MOVED.into()),
        _ => Ok(state.room(room)),
    }
}

fn without_presence<'a>(messages: impl Iterator<Item = &'a Envelope>, limit: u32) -> GroupReply {
    let messages = messages.filter(|message| message.topic != roster::TOPIC);
    let (messages, has_more) = paged(messages.map(encode), limit);
    GroupReply {
        messages,
        has_more,
        ..GroupReply::default()
    }
}

fn encode(message: &Envelope) -> Bytes {
    let mut out = BytesMut::new();
    message.encode(&mut out);
    out.freeze()
}
