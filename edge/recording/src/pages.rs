//! A recording's messages as JSON Lines: merges the recorders' objects into pages that begin with the room's state.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
    ops::Range,
    time::{Duration, UNIX_EPOCH},
};

use longspan_access::grants::NAME;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::index::{Index, Messages};

/// The `log` messages that a snapshot has.
const HISTORY: usize = 100;
/// The snapshots that are read for a page, in case one is damaged.
const SNAPSHOTS: usize = 2;
/// A recording with a snapshot of this many bytes stores the state only in each so many pages.
const LARGE_STATE: u64 = 64 << 10;
const STATE_PAGES: u64 = 10;
/// It replaces the first line of the other pages.
const CHANGES: &[u8] = b"{\"t\":\"changes\"}\n";

/// A message, or a snapshot.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Line {
    pub t: String,
    pub at: u64,
    pub seq: Option<u64>,
    pub from: String,
    pub class: String,
    topic: String,
    pub key: Option<String>,
    pub body: Value,
    pub state: BTreeMap<String, Value>,
    pub history: Vec<Value>,
}

/// What lines are sorted by. A snapshot can have many megabytes, so only one at a time is parsed further.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Head {
    t: String,
    at: u64,
    seq: Option<u64>,
}

impl Line {
    /// The valid lines of a page.
    pub fn all(page: &[u8]) -> impl Iterator<Item = Line> {
        let lines = page.split(|byte| *byte == b'\n');
        lines.filter_map(|line| serde_json::from_slice(line).ok())
    }
}

#[derive(Debug, Default, Serialize)]
#[serde(tag = "t", rename = "state")]
struct State {
    at: u64,
    seq: u64,
    state: BTreeMap<String, Value>,
    history: Vec<Value>,
}

/// The entries that the page of this time is made of.
pub fn sources(index: &Index, time: &Range<u64>) -> Vec<Messages> {
    let earlier = || {
        index
            .messages
            .values()
            .take_while(|it| it.from_ms < time.end)
    };
    let before: Vec<_> = (earlier().filter(|it| it.is_state && it.from_ms < time.start)).collect();
    let first = before.len().checked_sub(SNAPSHOTS);
    let since = first.map_or(0, |first| before[first].from_ms);
    let needed = earlier().filter(|it| it.to_ms >= since && !it.is_mark());
    needed.cloned().collect()
}

/// Whether a recording's pages may be stored as [`changes`].
pub fn has_large_state(index: &Index) -> bool {
    (index.messages.values()).any(|it| it.is_state && it.bytes >= LARGE_STATE)
}

/// A page without the state that it begins with; none if this page keeps that.
pub fn changes(number: u64, page: &[u8]) -> Option<Vec<u8>> {
    let state = page.iter().position(|byte| *byte == b'\n')?;
    (!number.is_multiple_of(STATE_PAGES)).then(|| [CHANGES, &page[state + 1..]].concat())
}

/// The stored pages that lead to the state of a stored page; none if it has its state.
pub fn needed_before(number: u64, stored: &[u8]) -> Option<Range<u64>> {
    (stored.starts_with(CHANGES)).then_some(number - number % STATE_PAGES..number)
}

/// The page of this time, in Unix ms. Lines that are invalid are left out, and those in several objects appear once.
pub fn page(objects: &[impl AsRef<[u8]>], time: &Range<u64>) -> Vec<u8> {
    let texts = objects
        .iter()
        .flat_map(|it| it.as_ref().split(|byte| *byte == b'\n'));
    let mut lines = BTreeSet::new();
    for text in texts {
        if let Ok(head) = serde_json::from_slice::<Head>(text) {
            // Within a millisecond: ephemeral messages, then by number, and a snapshot after its last message.
            lines.insert((head.at, head.seq, head.t == "state", text));
        }
    }
    let parse = |text| serde_json::from_slice::<Line>(text).ok();
    let (mut state, mut out) = (State::default(), Vec::new());
    // A recorder's first snapshot is later than the start if the room was busy. Its older entries were there before.
    let first = lines.iter().find(|it| it.2).filter(|it| it.0 >= time.start);
    if let Some(first) = first.and_then(|it| parse(it.3)) {
        state.state = first.state;
        state
            .state
            .retain(|_, entry| entry["at"].as_u64().is_some_and(|at| at < time.start));
    }
    let mut lines = lines
        .into_iter()
        .take_while(|it| it.0 < time.end)
        .filter_map(|it| Some((it, parse(it.3)?)))
        .peekable();
    while let Some((_, line)) = lines.next_if(|it| it.1.at < time.start) {
        state.apply(line);
    }
    state.write(time.start, &mut out);
    for ((at, _, is_snapshot, text), line) in lines {
        if !is_snapshot {
            out.extend_from_slice(text);
            out.push(b'\n');
        }
        if state.apply(line) && is_snapshot {
            state.write(at, &mut out);
        }
    }
    out
}

impl State {
    /// Returns whether a snapshot differs from what the messages have led to.
    fn apply(&mut self, line: Line) -> bool {
        self.seq = line.seq.unwrap_or(self.seq);
        let Line {
            at,
            seq,
            from,
            topic,
            body,
            ..
        } = line;
        match (line.t.as_str(), line.class.as_str(), line.key) {
            ("state", ..) => {
                self.remember(line.history);
                return std::mem::replace(&mut self.state, line.state) != self.state;
            }
            (_, "state", Some(key)) if body.is_null() => drop(self.state.remove(&key)),
            (_, "state", Some(key)) => {
                let entry =
                    json!({"revision": seq, "from": from, "at": at, "topic": topic, "body": body});
                self.state.insert(key, entry);
            }
            (_, "log", _) => {
                self.remember([
                    json!({"seq": seq, "from": from, "at": at, "topic": topic, "body": body}),
                ]);
            }
            _ => {}
        }
        false
    }

    fn remember(&mut self, messages: impl IntoIterator<Item = Value>) {
        let order = |it: &Value| (it["at"].as_u64(), it["seq"].as_u64());
        for message in messages {
            if let Err(at) = self.history.binary_search_by_key(&order(&message), order) {
                self.history.insert(at, message);
            }
        }
        self.history
            .drain(..self.history.len().saturating_sub(HISTORY));
    }

    fn write(&mut self, at: u64, out: &mut Vec<u8>) {
        self.at = at;
        serde_json::to_writer(&mut *out, self).expect("all keys are text");
        out.push(b'\n');
    }
}

/// The chat of a page, a line for each message: the classroom's topic `chat`, without that of breakout rooms.
pub fn chat(page: &[u8]) -> String {
    /// The last ms that RFC 3339 can write.
    const MAX_MS: u64 = 253_402_300_799_999;
    let (mut out, mut state) = (String::new(), BTreeMap::new());
    for mut line in Line::all(page) {
        state.append(&mut line.state);
        if let Some(key) = line.key.filter(|_| line.topic == NAME) {
            state.insert(key, json!({"body": line.body}));
        }
        let text = line.body["text"].as_str().or(line.body.as_str());
        let is_chat = line.class == "log" && line.topic == "chat" && line.body["group"].is_null();
        let Some(text) = text.filter(|_| is_chat) else {
            continue;
        };
        let time = UNIX_EPOCH + Duration::from_millis(line.at.min(MAX_MS));
        let time = humantime::format_rfc3339_seconds(time);
        // Anybody can claim a name, but not an identity.
        let known = state.get(&format!("{NAME}/{}", line.from));
        let name = known.map_or(&line.body["name"], |entry| &entry["body"]["name"]);
        let sender = match name.as_str().filter(|it| *it != line.from) {
            Some(name) => format!("{} ({name})", line.from),
            None => line.from.clone(),
        };
        let text = format!("{sender}: {text}").replace(char::is_control, " ");
        let _ = writeln!(out, "{time} {text}");
    }
    out
}
