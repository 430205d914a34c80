//! The room's present class: where it begins, and its chat, which no other messages displace.
//!
//! Members of release 0.9.0 know nothing of it, so a room has none until an edge or a controller begins one.

use bytes::{BufMut, Bytes, BytesMut};
use longspan_proto::{
    ids::RoomName,
    wire::{
        Error, Reader,
        envelope::{Class, Envelope},
        room::ClassStart,
    },
};

use super::{
    Change, Limits, Room,
    erasure::{CLASS_SESSION, PLACEHOLDER_KEY},
    history::History,
};

/// What arrives this long after an end, in ms, was under way then. Clocks may also differ by as much.
const UNDER_WAY_MS: u64 = 2_000;
/// The first byte of the encoding. No journal begins with it.
const MARK: u8 = 0;

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct RoomClass {
    pub start: ClassStart,
    /// Its `log` messages.
    pub chat: History,
    /// Those of earlier classes, which only the operator API reads.
    pub earlier: History,
}

impl Room {
    /// Whether the class that follows the end at this time, or a later one, has begun.
    pub fn has_begun(&self, after_ms: u64) -> bool {
        (self.class.as_ref()).is_some_and(|class| class.start.after_ms >= after_ms)
    }

    /// Deletes the state from before that end, and hides its messages. Returns the message to publish.
    pub fn begin_class(&mut self, wall: u64, name: &RoomName, after_ms: u64) -> Option<Envelope> {
        if self.has_begun(after_ms) {
            return None;
        }
        let mut class = self.class.take().unwrap_or_else(|| {
            let (mut class, all) = (RoomClass::default(), self.history.iter());
            let chat = all.filter(|message| message.class == Class::Log);
            chat.for_each(|message| class.chat.restore(message.clone()));
            class
        });
        let marker = (after_ms > 0).then(|| {
            let is_earlier = |it: &Envelope| it.at <= after_ms.saturating_add(UNDER_WAY_MS);
            let keys = self.erasable_keys().filter(|it| is_earlier(it));
            for message in Vec::from_iter(keys.cloned()) {
                let body = Bytes::new();
                self.keyed_state.put(Envelope { body, ..message });
            }
            let all = self.history.iter().chain(class.chat.iter());
            let earlier = all.filter(|it| is_earlier(it)).map(|it| it.seq);
            let earlier_seq = earlier.fold(class.start.earlier_seq, u64::max);
            for message in std::mem::take(&mut class.chat).iter().cloned() {
                match message.seq <= earlier_seq {
                    true => class.earlier.push(&self.retention, message),
                    false => class.chat.restore(message),
                }
            }
            let change = Change {
                key: PLACEHOLDER_KEY.into(),
                body: Bytes::new(),
            };
            let marker = self.put(wall, name, CLASS_SESSION, change);
            class.start = ClassStart {
                after_ms,
                earlier_seq,
                cleared_seq: marker.seq,
            };
            marker
        });
        self.class = Some(class);
        marker
    }

    /// The class's `log` messages that the history no longer has.
    pub(super) fn older_chat(&self) -> impl Iterator<Item = &Envelope> {
        let chat = self.class.iter().flat_map(|class| class.chat.iter());
        chat.take_while(|message| message.seq < self.first_retained())
    }

    /// All that is retained of the present class, the oldest message first.
    pub fn retained(&self) -> impl Iterator<Item = &Envelope> {
        let earlier_seq = self.class.as_ref().map_or(0, |it| it.start.earlier_seq);
        let own = self.history.iter().filter(move |it| it.seq > earlier_seq);
        self.older_chat().chain(own)
    }

    /// The retained `log` messages of all classes, the oldest first.
    pub fn all_chat(&self) -> impl Iterator<Item = &Envelope> {
        let earlier = self.class.iter().flat_map(|class| class.earlier.iter());
        earlier.chain(self.retained().filter(|it| it.class == Class::Log))
    }

    /// The history, and the chats beside it.
    pub(super) fn lists(&self) -> impl Iterator<Item = &History> {
        let chats = self.class.iter().flat_map(|it| [&it.chat, &it.earlier]);
        chats.chain([&self.history])
    }

    pub(super) fn lists_mut(&mut self) -> impl Iterator<Item = &mut History> {
        let chats = (self.class.iter_mut()).flat_map(|it| [&mut it.chat, &mut it.earlier]);
        chats.chain([&mut self.history])
    }
}

impl RoomClass {
    pub fn encode(&self, out: &mut BytesMut) {
        out.put_u8(MARK);
        self.start.encode(out);
        self.chat.encode(out);
        self.earlier.encode(out);
    }

    /// Reads one if `bytes` begin with it. Also returns what follows.
    pub fn decode(limits: &Limits, bytes: Bytes) -> Result<(Option<RoomClass>, Bytes), Error> {
        if bytes.first() != Some(&MARK) {
            return Ok((None, bytes));
        }
        let mut r = Reader::new(bytes.slice(1..));
        let class = RoomClass {
            start: ClassStart::decode(&mut r)?,
            chat: History::decode(limits, &mut r)?,
            earlier: History::decode(limits, &mut r)?,
        };
        Ok((Some(class), r.rest()))
    }
}
