//! What an edge holds of a room: its state and its newest messages. Pure.
//!
//! A member is a cursor into it, so one that lags costs nothing. When the messages it missed are
//! gone, it gets a gap and the state. A member that resumes gets no more missed messages than the
//! room's retention policy allows; one that stayed connected is not bound by it.

mod classroom;

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::Arc,
};

use longspan_proto::{
    ids::SessionId,
    wire::{
        envelope::{Class, Envelope},
        room::ClassStart,
        roster,
    },
};
use longspan_roomlog::{
    Retention, Snapshot, begins_class, is_cleared_stroke, is_placeholder, sheet_of,
};

use self::classroom::Derived;
pub use self::classroom::Group;
use super::wire::{Event, HistoryEntry, StateEntry};

/// The field that is read of the presence summary of a large room.
#[derive(serde::Deserialize)]
struct PresenceSummary {
    count: u64,
}

/// The fields that are read of `board/page`.
#[derive(serde::Deserialize)]
struct BoardPage {
    page: u64,
    deck: Option<String>,
}

/// Limits of each room.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Ordered messages; the oldest are dropped first. How far a member may lag or resume. The deletions that clear a
    /// sheet arrive all at once, so only their bytes count.
    pub messages: usize,
    /// Their approximate memory, in bytes.
    pub bytes: usize,
    /// Ephemeral messages; the oldest are dropped first, without a gap.
    pub ephemeral: usize,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            // limit: messages that an edge keeps | room | A member that lags further gets a gap
            messages: 1_024,
            // limit: bytes of messages that an edge keeps | room | A member that lags further gets a gap
            bytes: 8 << 20,
            // limit: ephemeral messages that an edge keeps | room | The oldest are dropped
            ephemeral: 128,
        }
    }
}

/// Identifies a room's log: that of a placement group, whichever relay leads it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogId {
    /// The placement group.
    pub group: u64,
    /// Raised when the group is created anew.
    pub era: u16,
}

impl std::fmt::Display for LogId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "group-{}-{}", self.group, self.era)
    }
}

/// See the [module](self).
#[derive(Debug)]
pub struct View {
    limits: Limits,
    /// How many of the messages a resuming member may get.
    retention: Retention,
    id: Option<LogId>,
    /// Counts the logs that were loaded: a `seq` of one means nothing in another.
    epoch: u64,
    seq: u64,
    /// The `seq` of the newest erasure. A member before it gets a gap, and with it the state.
    erased: u64,
    /// Where the log's class begins, and the end of the room that it has to follow.
    class: ClassStart,
    ended_ms: u64,
    keys: BTreeMap<String, Arc<Event>>,
    /// Contiguous, the last one at `seq`.
    events: VecDeque<Arc<Event>>,
    bytes: usize,
    /// How many of those are deletions that have cleared a sheet.
    cleared_strokes: usize,
    /// The `log` messages before those, within the same limits.
    chat: VecDeque<Arc<Event>>,
    chat_bytes: usize,
    /// None where a newer message has the same label.
    ephemeral: VecDeque<Option<Arc<Event>>>,
    /// The position of the newest message of each label, counted from the first ephemeral message
    /// ever.
    labels: HashMap<Label, u64>,
    /// The position of the first ephemeral message held.
    ephemeral_start: u64,
    derived: Derived,
}

/// A member's position in the room.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Cursor {
    epoch: u64,
    seq: u64,
    ephemeral: u64,
    /// Whether repeated state is left out, see [`Cursor::skipping`].
    skips: bool,
    /// It gets no gap where a class begins, so that a recorder misses nothing of the earlier one.
    spans_classes: bool,
}

impl Cursor {
    /// With `skips`, messages of class `state` whose key a later message writes again are left out
    /// while the member lags by more than a batch. It reaches the same state sooner.
    pub fn skipping(self, skips: bool) -> Cursor {
        Cursor { skips, ..self }
    }
}

/// What [`View::apply`] did with a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Applied {
    /// It was the next one.
    Appended,
    /// It was known already.
    Known,
    /// Messages before it are missing or were erased; it was ignored.
    Gap,
}

/// What a member gets next.
#[derive(Debug)]
pub enum Next {
    /// Nothing is new.
    Nothing,
    /// These messages; the cursor is now after them.
    Events(Batch),
    /// Messages are missing. The cursor is now at the current state.
    Gap {
        /// The first that is missing.
        from: u64,
        /// The last that is missing.
        to: u64,
    },
}

/// Messages that a member gets together.
#[derive(Debug, Default)]
pub struct Batch {
    /// Ordered ones first; at least one message.
    pub events: Vec<Arc<Event>>,
    /// How many ordered messages before the last one were left out, see [`Cursor::skipping`].
    pub skipped: u64,
}

impl View {
    /// An empty view.
    pub fn new(limits: Limits) -> View {
        View {
            limits,
            retention: Retention::ALL,
            id: None,
            epoch: 0,
            seq: 0,
            erased: 0,
            class: ClassStart::default(),
            ended_ms: 0,
            keys: BTreeMap::new(),
            events: VecDeque::new(),
            bytes: 0,
            cleared_strokes: 0,
            chat: VecDeque::new(),
            chat_bytes: 0,
            ephemeral: VecDeque::new(),
            labels: HashMap::new(),
            ephemeral_start: 0,
            derived: Derived::default(),
        }
    }

    /// Whether the room's state is loaded, and is not that of a class that has ended.
    pub fn is_loaded(&self) -> bool {
        self.id.is_some() && self.class.after_ms >= self.ended_ms
    }

    /// Whether it has the room's state, but that of a class that has ended.
    pub fn awaits_class(&self) -> bool {
        self.id.is_some() && !self.is_loaded()
    }

    /// From now on, only the class after the room's end at this time counts as loaded.
    pub fn expect_class(&mut self, ended_ms: u64) {
        self.ended_ms = ended_ms;
    }

    /// Whether the view is of this log.
    pub fn is_of(&self, log: LogId) -> bool {
        self.id == Some(log)
    }

    /// The log's name for members.
    pub fn log_name(&self) -> String {
        self.id.unwrap_or_default().to_string()
    }

    /// The `seq` of the newest message.
    pub fn seq(&self) -> u64 {
        self.seq
    }

    /// The value of a key.
    pub fn get(&self, key: &str) -> Option<StateEntry> {
        Some(self.keys.get(key)?.message().into())
    }

    /// Whether the recent messages include a session's message `n`, or a later one.
    pub fn has_reached(&self, session: SessionId, n: u64) -> bool {
        let mut messages = self.events.iter().map(|event| event.message());
        messages.any(|message| message.session == session && message.n >= n)
    }

    /// Sets how many missed messages a resuming member may get.
    pub fn set_retention(&mut self, retention: Retention) {
        self.retention = retention;
    }

    /// Loads the leader's state. If its history reaches back to what is known, no member misses
    /// anything. An older state of the same log is ignored.
    pub fn load(&mut self, log: LogId, snapshot: Snapshot) {
        let same = self.id == Some(log);
        if same && snapshot.seq < self.seq {
            return;
        }
        let erasure = snapshot
            .history
            .iter()
            .rfind(|message| is_placeholder(message));
        let known = if same { self.erased } else { 0 };
        self.erased = erasure.map_or(known, |message| message.seq);
        if !same {
            self.id = Some(log);
            self.epoch += 1;
            self.clear_events();
        } else if self.erased > self.seq
            || (snapshot
                .history
                .first()
                .is_none_or(|first| first.seq > self.seq + 1)
                && snapshot.seq > self.seq)
        {
            self.clear_events();
        }
        let known = self.events.back().map_or(0, |event| event.message().seq);
        for message in snapshot.history {
            if message.seq > known {
                self.push(Arc::new(Event::new(message)));
            }
        }
        if let Some(class) = snapshot.class {
            (self.chat, self.chat_bytes) = Default::default();
            let first = self.events.front().map_or(u64::MAX, |it| it.message().seq);
            let older = snapshot.chat.into_iter().take_while(|it| it.seq < first);
            older.for_each(|message| self.keep_chat(Arc::new(Event::new(message))));
            self.class = class;
        } else {
            self.class = ClassStart::default();
        }
        self.keys = snapshot
            .keys
            .into_iter()
            .filter_map(|message| Some((message.key.clone()?, Arc::new(Event::new(message)))))
            .collect();
        self.seq = snapshot.seq;
        self.derive_all();
    }

    /// Forgets the room until it is loaded again.
    pub fn unload(&mut self) {
        self.id = None;
        self.keys.clear();
        self.clear_events();
        self.derive_all();
    }

    /// Appends the next message of the log.
    pub fn apply(&mut self, message: Envelope) -> Applied {
        if message.seq <= self.seq {
            return Applied::Known;
        }
        if message.seq > self.seq + 1 || is_placeholder(&message) || begins_class(&message) {
            return Applied::Gap;
        }
        self.seq = message.seq;
        let key = (message.key.clone()).filter(|_| message.class == Class::State);
        let before = key.as_ref().and_then(|key| self.keys.remove(key));
        let event = Arc::new(Event::replacing(message, before.as_deref()));
        self.push(event.clone());
        if let Some(key) = key {
            if !event.message().body.is_empty() {
                self.keys.insert(key.clone(), event.clone());
            }
            self.derive(&key, &event, before.as_deref());
        }
        Applied::Appended
    }

    /// Appends an ephemeral message. It replaces an older one with the same label (writer, topic
    /// and key) for members that have not read that yet.
    pub fn apply_ephemeral(&mut self, message: Envelope) {
        let at = self.ephemeral_start + self.ephemeral.len() as u64;
        if let Some(label) = label(&message)
            && let Some(older) = self.labels.insert(label, at)
            && let Some(slot) = self
                .ephemeral
                .get_mut((older - self.ephemeral_start) as usize)
        {
            *slot = None;
        }
        self.ephemeral
            .push_back(Some(Arc::new(Event::new(message))));
        if self.ephemeral.len() > self.limits.ephemeral {
            // A message that is still there is the newest of its label.
            if let Some(label) = self
                .ephemeral
                .pop_front()
                .flatten()
                .and_then(|e| label(e.message()))
            {
                self.labels.remove(&label);
            }
            self.ephemeral_start += 1;
        }
    }

    fn push(&mut self, event: Arc<Event>) {
        self.bytes += event.cost();
        self.cleared_strokes += usize::from(is_cleared_stroke(event.message()));
        self.events.push_back(event);
        while self.events.len() - self.cleared_strokes > self.limits.messages
            || self.bytes > self.limits.bytes
        {
            let Some(oldest) = self.events.pop_front() else {
                break;
            };
            self.bytes -= oldest.cost();
            self.cleared_strokes -= usize::from(is_cleared_stroke(oldest.message()));
            if oldest.message().class == Class::Log {
                self.keep_chat(oldest);
            }
        }
    }

    fn keep_chat(&mut self, event: Arc<Event>) {
        self.chat_bytes += event.cost();
        self.chat.push_back(event);
        while (self.chat.len() > self.limits.messages || self.chat_bytes > self.limits.bytes)
            && let Some(oldest) = self.chat.pop_front()
        {
            self.chat_bytes -= oldest.cost();
        }
    }

    fn clear_events(&mut self) {
        (self.events, self.bytes, self.chat, self.chat_bytes) = Default::default();
        self.cleared_strokes = 0;
    }

    /// The room's member count, if it is too large for names.
    pub fn member_count(&self) -> Option<u64> {
        let summary = self.keys.get(roster::TOPIC)?;
        let read = ciborium::from_reader::<PresenceSummary, _>(&summary.message().body[..]);
        read.ok().map(|summary| summary.count)
    }

    /// The cursor of a member that starts now.
    pub fn latest(&self) -> Cursor {
        Cursor {
            epoch: self.epoch,
            seq: self.seq,
            ephemeral: self.ephemeral_start + self.ephemeral.len() as u64,
            skips: false,
            spans_classes: false,
        }
    }

    /// The cursor before the oldest ordered message held since the last erasure.
    pub fn oldest(&self) -> Cursor {
        Cursor {
            seq: self.erased.max(self.first() - 1),
            spans_classes: true,
            ..self.latest()
        }
    }

    /// The time of the newest ordered message held, Unix ms; 0 without any.
    pub fn newest_at(&self) -> u64 {
        let newest = self.events.back().into_iter().chain(self.keys.values());
        newest.map(|event| event.message().at).max().unwrap_or(0)
    }

    /// The cursor of a member that resumes after `seq` of this log.
    pub fn resume(&self, seq: u64) -> Cursor {
        let missed = self.seq.saturating_sub(seq);
        // Only as many as it missed: that is few when many members reconnect at once.
        let held = self.events.iter().rev();
        let messages = held.take(missed as usize).map(|event| event.message());
        match (self.retention.count_retained(messages) as u64) < missed {
            true => self.resume_other_log(seq),
            false => Cursor {
                seq,
                ..self.latest()
            },
        }
    }

    /// The cursor of a member that resumes after `seq` of another log: it gets a gap.
    pub fn resume_other_log(&self, seq: u64) -> Cursor {
        Cursor {
            epoch: self.epoch.wrapping_sub(1),
            seq,
            ..self.latest()
        }
    }

    /// The next batch at a cursor: at most `messages`, and about `bytes`.
    pub fn next(&self, cursor: &mut Cursor, messages: usize, bytes: usize) -> Next {
        let is_earlier = cursor.seq < self.class.cleared_seq && !cursor.spans_classes;
        if cursor.epoch != self.epoch || cursor.seq < self.oldest().seq || is_earlier {
            let gap = Next::Gap {
                from: cursor.seq + 1,
                to: self.seq,
            };
            *cursor = self.latest().skipping(cursor.skips);
            return gap;
        }
        let lags = cursor.skips && self.lag(*cursor) > messages as u64;
        let (mut taken, mut skipped) = (Vec::new(), 0);
        let mut size = 0;
        // A cursor may be ahead of the view, if the member comes from an edge that is.
        let skip = (cursor.seq + 1 - self.first()) as usize;
        for event in self.events.iter().skip(skip) {
            if lags && self.is_overwritten(event) {
                continue;
            }
            size += event.message().body.len() + 128;
            if taken.len() >= messages || (size > bytes && !taken.is_empty()) {
                break;
            }
            // Counts only what was left out before this message; what follows is examined again
            // next time.
            skipped += event.message().seq - cursor.seq - 1;
            cursor.seq = event.message().seq;
            taken.push(event.clone());
        }
        let skip = cursor.ephemeral.saturating_sub(self.ephemeral_start) as usize;
        cursor.ephemeral = cursor.ephemeral.max(self.ephemeral_start);
        for slot in self.ephemeral.iter().skip(skip) {
            if let Some(event) = slot {
                size += event.message().body.len() + 128;
                if taken.len() >= messages || (size > bytes && !taken.is_empty()) {
                    break;
                }
                taken.push(event.clone());
            }
            cursor.ephemeral += 1;
        }
        if taken.is_empty() {
            Next::Nothing
        } else {
            let events = taken;
            Next::Events(Batch { events, skipped })
        }
    }

    /// Whether a later message in the view writes the same key, so that this one does not affect
    /// the state.
    fn is_overwritten(&self, event: &Event) -> bool {
        let message = event.message();
        let Some(key) = message
            .key
            .as_ref()
            .filter(|_| message.class == Class::State)
        else {
            return false;
        };
        match self.keys.get(key) {
            Some(newest) => newest.message().seq > message.seq,
            // The key is deleted, perhaps by this message.
            None => !message.body.is_empty(),
        }
    }

    /// The `seq` of the oldest message held; the next one if none is.
    fn first(&self) -> u64 {
        self.events
            .front()
            .map_or(self.seq + 1, |event| event.message().seq)
    }

    /// The newest `log` messages that the room retains, oldest first: as many as fit into about `bytes`.
    pub fn history(&self, bytes: usize) -> Vec<HistoryEntry> {
        self.history_of(bytes, |_| true)
    }

    /// The same among the messages that are `wanted`.
    pub fn history_of(&self, bytes: usize, wanted: impl Fn(&Event) -> bool) -> Vec<HistoryEntry> {
        let newest_first = || {
            let all = self.chat.iter().chain(&self.events).rev();
            all.take_while(|event| event.message().seq > self.class.earlier_seq)
                .filter(|event| event.message().class == Class::Log)
        };
        let messages = newest_first().map(|event| event.message());
        let mut size = 0;
        let mut history: Vec<_> = newest_first()
            .take(self.retention.count_retained(messages))
            .filter(|event| wanted(event))
            .map(|event| event.message())
            .take_while(|message| {
                size += message.body.len() + 128;
                size <= bytes
            })
            .map(HistoryEntry::from)
            .collect();
        history.reverse();
        history
    }

    /// The current state in parts of about `bytes`, at least one. Strokes come last, beginning with those of the current sheet.
    pub fn state(&self, bytes: usize) -> Vec<Vec<Arc<Event>>> {
        let current = self.sheet().unwrap_or_else(|| "1".into());
        let mut keys = Vec::from_iter(&self.keys);
        keys.sort_by_cached_key(|(key, _)| sheet_of(key).map(|sheet| sheet != current));
        let (mut parts, mut part, mut size) = (Vec::new(), Vec::new(), 0);
        for (key, event) in keys {
            let message = event.message();
            let cost = 96 + 2 * key.len() + message.from.len() + message.body.len();
            if size > 0 && size + cost > bytes {
                parts.push(std::mem::take(&mut part));
                size = 0;
            }
            size += cost;
            part.push(event.clone());
        }
        parts.push(part);
        parts
    }

    /// The sheet that the whiteboard shows (docs/developer/classroom.md).
    fn sheet(&self) -> Option<String> {
        let body = &self.keys.get(crate::classroom::PAGE)?.message().body;
        let BoardPage { page, deck } = ciborium::from_reader(&body[..]).ok()?;
        Some(deck.map_or_else(|| page.to_string(), |deck| format!("{deck}.{page}")))
    }

    /// How many ordered messages follow a cursor.
    pub fn lag(&self, cursor: Cursor) -> u64 {
        self.seq.saturating_sub(cursor.seq)
    }
}

/// Writer, topic and key.
type Label = (String, String, String);

fn label(message: &Envelope) -> Option<Label> {
    let key = message.key.clone()?;
    Some((message.from.clone(), message.topic.clone(), key))
}

#[cfg(test)]
mod tests;
