//! Who appears in a recording's messages and streams, and who has taught its class. Pure.

use std::collections::{BTreeMap, BTreeSet};

use longspan_messages::classroom::member_of;
use longspan_proto::{
    control::{People, Publication},
    ids::Generation,
    own_stream::{fingerprint, is_owner, stream_of},
    wire::roster::TOPIC as PRESENCE,
};
use serde_json::Value;

use crate::{
    index::{Index, published_as},
    pages::Line,
};

// limit: people that a recording's record lists | room | With more, each erasure of a participant has an edge read the recording
const MAX_PEOPLE: usize = 500;

/// The members that a message is by or about.
pub fn subjects<'a>(
    from: &'a str,
    key: Option<&'a str>,
    body: &'a Value,
) -> impl Iterator<Item = &'a str> {
    let field = match key.and_then(|key| key.split_once('/')) {
        Some(("caption", _)) => body["speaker"].as_str(),
        // The key has only the beginning of a long identity.
        Some((PRESENCE, _)) => body["member"].as_str(),
        _ => None,
    };
    let all = [Some(from), key.and_then(member_of), field];
    all.into_iter().flatten().filter(|it| !it.is_empty())
}

/// The field in the body of this key that lists members.
pub fn list_in(key: Option<&str>) -> Option<&'static str> {
    match key? {
        "room/mute" => Some("except"),
        PRESENCE => Some("sample"),
        _ => None,
    }
}

/// The members that messages name, up to one more than the limit.
#[derive(Debug, Default)]
pub struct Members(BTreeSet<String>);

impl Members {
    pub fn read(&mut self, line: &Line) {
        self.add(&line.from, line.key.as_deref(), &line.body);
        let state = line.state.iter().map(|(key, it)| (Some(key.as_str()), it));
        for (key, it) in state.chain(line.history.iter().map(|it| (None, it))) {
            self.add(it["from"].as_str().unwrap_or_default(), key, &it["body"]);
        }
    }

    fn add(&mut self, from: &str, key: Option<&str>, body: &Value) {
        let listed = list_in(key).and_then(|field| body[field].as_array());
        let listed = listed.into_iter().flatten().filter_map(Value::as_str);
        for member in subjects(from, key, body).chain(listed) {
            if self.0.len() <= MAX_PEOPLE && !self.0.contains(member) {
                self.0.insert(member.into());
            }
        }
    }
}

/// None if there are too many.
pub fn of(index: &Index, members: &Members) -> Option<People> {
    let generations = generations(index);
    let speakers = BTreeSet::from_iter(generations.iter().map(publisher));
    let members = members.0.iter().map(|it| fingerprint(&stream_of(it)));
    let all = BTreeSet::from_iter(members.chain(speakers.iter().copied()));
    (all.len() < MAX_PEOPLE).then(|| People {
        all: Vec::from_iter(all),
        speakers: Vec::from_iter(speakers),
        teachers: Vec::from_iter(teachers(&generations)),
    })
}

/// All generations that were stored or published, each with the time that is stored of it.
pub fn generations(index: &Index) -> Vec<Publication> {
    let mut all = BTreeMap::new();
    for ((stream, number), known) in &index.published {
        let unstored = Publication {
            end_ms: 0,
            ..known.clone()
        };
        all.insert((stream.as_str(), *number), unstored);
    }
    for segment in index.segments().chain(index.later.values()) {
        let (stream, Generation(generation)) =
            (published_as(&segment.stream).0, segment.position.0);
        let it = all
            .entry((stream, generation))
            .or_insert_with(|| Publication {
                stream: stream.into(),
                generation,
                ..Publication::default()
            });
        if it.end_ms == 0 {
            it.start_ms = u64::MAX;
        }
        it.start_ms = it.start_ms.min(segment.at / 1_000);
        it.end_ms = it.end_ms.max((segment.at + segment.duration) / 1_000 + 1);
    }
    all.into_values().collect()
}

pub fn is_published_by(generation: &Publication, identity: &str) -> bool {
    match generation.publisher.as_str() {
        "" => is_owner(&generation.stream, identity),
        publisher => publisher == identity,
    }
}

/// The fingerprint of a generation's publisher.
pub fn publisher(generation: &Publication) -> u32 {
    match generation.publisher.as_str() {
        "" => fingerprint(&generation.stream),
        publisher => fingerprint(&stream_of(publisher)),
    }
}

/// The staff who have published. A *main* publisher has at least half as much media as the one with the most. If none of the staff
/// is one, the main publishers whose tokens have no role count too.
pub fn teachers(generations: &[Publication]) -> BTreeSet<u32> {
    let mut lengths = BTreeMap::<u32, u64>::new();
    for it in generations
        .iter()
        .filter(|it| it.is_staff || !it.is_student)
    {
        let length = lengths.entry(publisher(it)).or_default();
        *length = length.saturating_add(it.end_ms.saturating_sub(it.start_ms));
    }
    let longest = lengths.values().copied().max().unwrap_or(0).max(1);
    lengths.retain(|_, length| *length >= longest.div_ceil(2));
    let staff = generations.iter().filter(|it| it.is_staff);
    let mut teachers = BTreeSet::from_iter(staff.map(publisher));
    if lengths.keys().all(|main| !teachers.contains(main)) {
        teachers.extend(lengths.into_keys());
    }
    teachers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_say_who_has_taught_and_without_them_the_length_does() {
        let of = |all: &[(&str, u64, &str)]| {
            let generation = |&(stream, end_ms, role): &(&str, u64, &str)| Publication {
                stream: stream.into(),
                end_ms,
                is_staff: role == "staff",
                is_student: role == "student",
                ..Publication::default()
            };
            let found = teachers(&Vec::from_iter(all.iter().map(generation)));
            let names = all.iter().map(|it| it.0);
            String::from_iter(names.filter(|name| found.contains(&fingerprint(name))))
        };
        assert_eq!(of(&[("a", 59, "staff"), ("b", 60, "")]), "a");
        assert_eq!(of(&[("a", 1, "staff"), ("b", 60, "student")]), "a");
        assert_eq!(of(&[("a", 1, "staff"), ("b", 60, "")]), "ab");
        assert_eq!(of(&[("a", 60, ""), ("b", 30, ""), ("c", 29, "")]), "ab");
        assert_eq!(of(&[("a", 60, "student")]), "");
    }
}
