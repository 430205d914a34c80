//! Copies public chat between LiveKit's clients and the room's messages, and their transcriptions to its captions, if the
//! tenant has `livekit_chat`. The messages are those of the classroom (docs/developer/classroom.md).

use std::sync::Arc;

use livekit_protocol::{DataPacket, ParticipantInfo, participant_info::Kind};
use longspan_access::{auth::Access, grants::Forbidden};
use longspan_clock::unix_ms;
use longspan_media::captions;
use longspan_messages::{Followed, Messages, Poster};
use longspan_proto::wire::envelope::Class;
use longspan_rooms::{Room, metrics::rejected};
use prost::Message;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use crate::{
    data,
    meeting::Meeting,
    publications::is_encrypted,
    texts::{Text, Texts, chat_packets, is_chat},
    view::Participants,
    wire::Packet,
};

const CHAT: &str = "chat";

// limit: chat messages and captions of a LiveKit client that wait for the room's log | connection | Further ones reach only LiveKit's clients
const MAX_WAITING: usize = 64;

struct Post {
    class: Class,
    topic: &'static str,
    key: Option<String>,
    body: Value,
}

/// The path of one client's texts into the room's messages.
pub(crate) struct Bridge {
    messages: Arc<Messages>,
    room: Arc<Room>,
    access: Access,
    texts: Texts,
    /// From its first text on.
    queue: Option<mpsc::Sender<Post>>,
}

impl Bridge {
    pub fn new(messages: Arc<Messages>, room: Arc<Room>, access: Access) -> Bridge {
        Bridge {
            messages,
            room,
            access,
            texts: Texts::default(),
            queue: None,
        }
    }

    /// Takes a packet that the client's token allows. Fails if nobody may get it.
    pub fn copy(
        &mut self,
        packet: &Packet,
        own: &ParticipantInfo,
        others: &Participants,
    ) -> Result<(), Forbidden> {
        if !packet.to.is_empty() || !self.room.with_control(|control| control.livekit_chat) {
            return Ok(());
        }
        let packet = DataPacket::decode(&packet.data[..]).unwrap_or_default();
        if is_chat(&packet) && self.messages.is_chat_locked(&self.access) {
            return Err(Forbidden::ChatLocked);
        }
        for text in self.texts.read(packet) {
            // Some applications encrypt only media. Their users expect that nothing is stored.
            let all = others.values().map(|it| &it.info).chain([own]);
            let is_private = all.flat_map(|it| &it.tracks).any(is_encrypted);
            if let Some(post) = post(text, own, others).filter(|_| !is_private) {
                self.send(post).unwrap_or_else(rejected);
            }
        }
        Ok(())
    }

    fn send(&mut self, post: Post) -> Result<(), &'static str> {
        self.access
            .grants
            .check(post.class, post.topic, post.key.as_deref())
            .map_err(|why| why.slug())?;
        let queue = match &mut self.queue {
            Some(queue) => queue,
            none => {
                let poster = self
                    .messages
                    .poster(self.room.clone(), &self.access)
                    .ok_or("too_many_members")?;
                let (queue, posts) = mpsc::channel(MAX_WAITING);
                tokio::spawn(publish(
                    self.messages.clone(),
                    poster,
                    posts,
                    self.access.clone(),
                ));
                none.insert(queue)
            }
        };
        // Interim text would delay the final one.
        if post.class == Class::Ephemeral && queue.capacity() < MAX_WAITING {
            return Ok(());
        }
        queue.try_send(post).map_err(|_| "busy")
    }
}

fn post(text: Text, own: &ParticipantInfo, others: &Participants) -> Option<Post> {
    // A message names its sender.
    let (is_hidden, is_agent) = (
        own.permission.as_ref().is_some_and(|it| it.hidden),
        own.kind() == Kind::Agent,
    );
    let name = |of: &ParticipantInfo| {
        if of.name.is_empty() {
            &of.identity
        } else {
            &of.name
        }
        .clone()
    };
    match text {
        Text::Chat(text) => (!is_hidden).then(|| Post {
            class: Class::Log,
            topic: CHAT,
            key: None,
            body: json!({"text": text, "name": name(own), "livekit": true}),
        }),
        Text::Caption(caption) => (!is_hidden || is_agent).then(|| {
            let other = others.get(&caption.speaker).filter(|_| is_agent).map(|it| &it.info);
            let speaker = other.or((caption.speaker == own.identity).then_some(own));
            Post {
                class: if caption.is_final { Class::State } else { Class::Ephemeral },
                topic: captions::TOPIC,
                key: Some(format!("{}/{}", captions::TOPIC, caption.language)),
                body: json!({"text": caption.text, "speaker": speaker.map(name).unwrap_or_default()}),
            }
        }),
    }
}

/// Outlasts the session by its last messages.
async fn publish(
    messages: Arc<Messages>,
    mut poster: Poster,
    mut posts: mpsc::Receiver<Post>,
    access: Access,
) {
    while let Some(Post {
        class,
        topic,
        key,
        body,
    }) = posts.recv().await
    {
        if topic == CHAT {
            poster.loaded().await;
        }
        if topic == CHAT && messages.is_chat_locked(&access) {
            rejected(Forbidden::ChatLocked.slug());
        } else if let Err(slug) = poster.post(class, topic, key, body).await {
            rejected(slug);
            if posts.is_closed() {
                return;
            }
        }
    }
}

/// Gives the clients at this edge the chat of the room's other members, from now on.
pub(crate) async fn deliver_chat(messages: Arc<Messages>, meeting: Arc<Meeting>, room: Arc<Room>) {
    let (is_on, mut state) = (
        || room.with_control(|control| control.livekit_chat),
        room.state(),
    );
    while !is_on() {
        if state.changed().await.is_err() {
            return;
        }
    }
    let (mut follower, mut last) = (messages.follow(room.clone()), (unix_ms(), 0));
    loop {
        let Followed::Messages(events) = follower.next().await else {
            continue;
        };
        for event in events {
            let message = event.message();
            if message.topic != CHAT
                || message.class != Class::Log
                || (message.at, message.seq) <= last
            {
                continue;
            }
            last = (message.at, message.seq);
            let body = event.body();
            let is_public =
                message.recipient.is_none() && (body["group"].is_null() || body["group"] == 0);
            // Clients have each other's messages already.
            if let Some(text) = body["text"]
                .as_str()
                .filter(|_| is_public && body["livekit"] != true && is_on())
            {
                let packets = chat_packets(
                    &format!("{}-{}", message.at, message.seq),
                    &message.from,
                    message.at,
                    text,
                );
                packets
                    .into_iter()
                    .filter_map(|it| data::encode(it, true))
                    .for_each(|it| meeting.deliver(it));
            }
        }
    }
}
