//! Removes participants from the lines of a recording. A line keeps its length, so all offsets in a pack stay valid. Pure.

use std::collections::BTreeSet;

use longspan_access::grants::NAME;
use longspan_proto::{control::RecordingErasure, ids::Generation};
use serde_json::Value;

use crate::{
    index::{Entry, Index, Segment, published_as},
    pack::Hole,
    pages::Line,
    people,
};

/// See the [module](self).
pub struct Eraser {
    /// Each with the names that the room has shown for its participant.
    erasures: Vec<(RecordingErasure, BTreeSet<String>)>,
    /// Their generations, by stream.
    generations: BTreeSet<(String, u64)>,
}

impl Eraser {
    /// Decides which of the index's generations go.
    pub fn new(erasures: &[RecordingErasure], index: &Index) -> Eraser {
        let mut all = people::generations(index);
        let teachers = people::teachers(&all);
        all.retain(|it| {
            erasures.iter().any(|erasure| {
                people::is_published_by(it, &erasure.identity)
                    && it.start_ms < erasure.before_ms
                    && (erasure.streams || !teachers.contains(&people::publisher(it)))
            })
        });
        Eraser {
            erasures: Vec::from_iter(erasures.iter().map(|it| (it.clone(), BTreeSet::new()))),
            generations: BTreeSet::from_iter(all.into_iter().map(|it| (it.stream, it.generation))),
        }
    }

    /// Reads the participants' names from a page. Captions may have those in place of an identity.
    pub fn learn_names(&mut self, page: &[u8]) {
        for line in Line::all(page) {
            for (erasure, names) in &mut self.erasures {
                let key = format!("{NAME}/{}", erasure.identity);
                let changed = (line.key.as_ref() == Some(&key)).then_some(&line.body);
                let body = line.state.get(&key).map(|it| &it["body"]).or(changed);
                names.extend(body.and_then(|it| it["name"].as_str()).map(str::to_owned));
            }
        }
    }

    /// Whether a generation of a stream goes.
    pub fn erases(&self, stream: &str, Generation(generation): Generation) -> bool {
        self.generations.contains(&(stream.into(), generation))
    }

    /// Whether a segment goes.
    pub fn erases_segment(&self, segment: &Segment) -> bool {
        self.erases(published_as(&segment.stream).0, segment.position.0)
    }

    /// Replaces the entries of those segments in the lines of an index. Returns whether there were any.
    pub fn listing(&self, lines: &mut [u8]) -> bool {
        rewrite(lines, |line| match serde_json::from_slice(line).ok()? {
            Entry::Segment(segment) if self.erases_segment(&segment) => {
                let bytes = segment.bytes * u64::from(segment.pack.is_none());
                serde_json::to_vec(&Hole::Erased { bytes }).ok()
            }
            _ => None,
        })
    }

    /// Removes the participants from lines of messages and snapshots. Returns whether any has changed.
    pub fn messages(&self, lines: &mut [u8]) -> bool {
        rewrite(lines, |text| {
            let before: Value = serde_json::from_slice(text).ok()?;
            let mut line = before.clone();
            if let Some(state) = line.get_mut("state").and_then(Value::as_object_mut) {
                state.retain(|key, entry| self.keeps(Some(key), entry));
            }
            if let Some(history) = line.get_mut("history").and_then(Value::as_array_mut) {
                history.retain_mut(|message| self.keeps(None, message));
            }
            match self.keeps(before["key"].as_str(), &mut line) {
                true => (line != before).then(|| line.to_string().into()),
                false => Some(Vec::new()),
            }
        })
    }

    /// Whether a message stays. If it only lists a participant among others, it stays without her.
    fn keeps(&self, key: Option<&str>, message: &mut Value) -> bool {
        let at_ms = message["at"].as_u64().unwrap_or(0);
        let is_caption = key.is_some_and(|key| key.starts_with("caption/"));
        for (erasure, names) in self.erasures.iter().filter(|it| at_ms < it.0.before_ms) {
            let (identity, body) = (erasure.identity.as_str(), &message["body"]);
            let from = message["from"].as_str().unwrap_or_default();
            let speaker = body["speaker"].as_str().filter(|_| is_caption);
            if people::subjects(from, key, body).any(|member| member == identity)
                || speaker.is_some_and(|name| names.contains(name))
            {
                return false;
            }
            let list = people::list_in(key).and_then(|it| message.get_mut("body")?.get_mut(it));
            if let Some(Value::Array(members)) = list {
                members.retain(|member| member != identity);
            }
        }
        true
    }
}

/// Overwrites each line for which `change` has a text, and fills the rest with spaces. A text that does not fit is left out.
fn rewrite(lines: &mut [u8], change: impl Fn(&[u8]) -> Option<Vec<u8>>) -> bool {
    let mut has_changed = false;
    for line in lines.split_mut(|byte| *byte == b'\n') {
        if let Some(text) = change(line) {
            line.fill(b' ');
            if let Some(start) = line.get_mut(..text.len()) {
                start.copy_from_slice(&text);
            }
            has_changed = true;
        }
    }
    has_changed
}
