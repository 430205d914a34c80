//! What a recording's link shows. All users get the same link, so it has what every student has received: no breakout
//! group's chat or streams, and a poll's totals in place of its votes. The stored recording has everything. Pure.

use std::collections::BTreeMap;

use longspan_messages::classroom::{POLL, Poll, Privacy, TOTALS, Tally, VOTES, Vote};
use longspan_rooms::groups::group_of;
use serde_json::{Map, Value, json};

use crate::manifest::Manifest;

/// A manifest without the streams of breakout groups.
pub fn manifest(mut manifest: Manifest) -> Manifest {
    (manifest.streams).retain(|stream| !stream.is_of_breakout_room());
    (manifest.gaps).retain(|gap| gap.stream.as_deref().and_then(group_of).is_none());
    manifest
}

/// The same for a page of messages. Without `has_chat` it has no `log` message of any topic.
pub fn page(page: &[u8], has_chat: bool) -> Vec<u8> {
    let (mut polling, mut out) = (Polling::default(), Vec::new());
    for text in page.split(|byte| *byte == b'\n') {
        let Ok(line @ Value::Object(_)) = serde_json::from_slice(text) else {
            continue;
        };
        let shown = match line["t"] == "state" {
            true => vec![polling.snapshot(line.clone())],
            false => polling.event(line.clone()),
        };
        for mut shown in shown {
            if !has_chat && shown["class"] == "log" {
                continue;
            } else if let Some(history) = shown.get_mut("history").filter(|_| !has_chat) {
                *history = json!([]);
            }
            match shown == line {
                true => out.extend_from_slice(text),
                false => out.extend(shown.to_string().into_bytes()),
            }
            out.push(b'\n');
        }
    }
    out
}

/// The poll and its votes at a line of a page.
#[derive(Default)]
struct Polling {
    /// The bodies of the keys of votes.
    bodies: BTreeMap<String, Value>,
    tally: Option<Tally>,
}

impl Polling {
    fn snapshot(&mut self, mut line: Value) -> Value {
        if let Some(history) = line.get_mut("history").and_then(Value::as_array_mut) {
            history.retain(|message| privacy(message, None, None).is_none());
        }
        let at = line["at"].clone();
        let revision = line["seq"].clone();
        if let Some(state) = line.get_mut("state").and_then(Value::as_object_mut) {
            self.load(state);
            state.retain(|key, entry| match privacy(entry, Some(key), None) {
                None => true,
                Some(Privacy::Vote(vote)) if !vote.public.is_null() => {
                    entry["body"] = vote.public;
                    true
                }
                Some(_) => false,
            });
            if let Some(tally) = &self.tally {
                let entry = json!({"revision": revision, "from": "", "at": at, "topic": TOTALS, "body": tally.totals()});
                state.insert(TOTALS.into(), entry);
            }
        }
        line
    }

    fn load(&mut self, state: &Map<String, Value>) {
        let votes = state.iter().filter(|(key, _)| key.starts_with(VOTES));
        self.bodies = votes
            .map(|(key, entry)| (key.clone(), entry["body"].clone()))
            .collect();
        self.recount(state.get(POLL).map_or(&Value::Null, |entry| &entry["body"]));
    }

    fn recount(&mut self, poll: &Value) {
        let votes = Vec::from_iter(self.bodies.values().filter_map(Vote::read));
        self.tally = Poll::read(poll).map(|poll| Tally::new(poll, &votes));
    }

    /// The lines that stand for a message.
    fn event(&mut self, mut line: Value) -> Vec<Value> {
        let key = line["key"].as_str().map(str::to_owned);
        let before = key.as_ref().and_then(|key| self.bodies.get(key));
        let privacy = privacy(&line, key.as_deref(), before);
        let has_changed =
            line["class"] == "state" && key.is_some_and(|key| self.set(key, &line["body"]));
        let totals = self.tally.as_ref().filter(|_| has_changed).map(|tally| {
            json!({"t": "ev", "seq": line["seq"], "from": "", "at": line["at"], "class": "state",
                "topic": TOTALS, "key": TOTALS, "body": tally.totals()})
        });
        let shown = match privacy {
            None => Some(line),
            Some(Privacy::Vote(vote)) if vote.is_public_new => {
                line["body"] = vote.public;
                Some(line)
            }
            Some(_) => None,
        };
        shown.into_iter().chain(totals).collect()
    }

    /// Returns whether the totals may have changed.
    fn set(&mut self, key: String, body: &Value) -> bool {
        if key == POLL {
            self.recount(body);
            return true;
        } else if !key.starts_with(VOTES) {
            return false;
        }
        let before = self.bodies.insert(key, body.clone());
        let before = before.as_ref().and_then(Vote::read);
        (self.tally.as_mut())
            .is_some_and(|tally| tally.replace(before.as_ref(), Vote::read(body).as_ref()))
    }
}

fn privacy(message: &Value, key: Option<&str>, before: Option<&Value>) -> Option<Privacy> {
    let topic = message["topic"].as_str().unwrap_or_default();
    let before = || before.cloned().unwrap_or_default();
    Privacy::of(topic, key, || message["body"].clone(), before)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replay_has_totals_and_statuses_but_no_votes_and_no_chat_of_groups() {
        let poll = json!({"id": "p", "options": ["yes", "no"], "open": true});
        let status = json!({"camera": "off"});
        let chat = |body| json!({"t": "ev", "at": 2, "from": "anna", "class": "log", "topic": "chat", "body": body});
        let vote = |member: &str, body| json!({"t": "ev", "at": 3, "from": member, "class": "state", "topic": "vote", "key": format!("vote/{member}"), "body": body});
        let private = chat(json!({"text": "among us", "group": "math-1"}));
        let lines = [
            json!({"t": "state", "at": 1, "seq": 4, "history": [private], "state": {
                "poll/open": {"topic": "poll", "body": poll},
                "vote/ben": {"topic": "vote", "body": {"poll": "p", "option": 1}},
                "vote/cy": {"topic": "vote", "body": {"poll": "p", "option": 1, "status": status}},
            }}),
            private,
            chat(json!({"text": "for all"})),
            vote("ben", json!({"poll": "p", "option": 0})),
            vote("cy", json!({"poll": "p", "option": 0, "status": status})),
            vote("cy", json!({"poll": "p", "option": 0, "status": {}})),
        ];
        let stored = lines.map(|line| line.to_string()).join("\n");
        let without_chat = String::from_utf8(page(stored.as_bytes(), false)).unwrap();
        assert!(!without_chat.contains("anna") && without_chat.contains(TOTALS));
        let text = String::from_utf8(page(stored.as_bytes(), true)).unwrap();
        for secret in ["among us", "ben", "\"option\""] {
            assert!(!text.contains(secret), "{secret} in {text}");
        }
        let shown = Vec::from_iter(text.lines().map(|line| line.parse::<Value>().unwrap()));
        let totals = |counts: [u64; 2]| json!({"poll": "p", "counts": counts});
        assert_eq!(shown[0]["state"][TOTALS]["body"], totals([0, 2]));
        assert_eq!(
            shown[0]["state"]["vote/cy"]["body"],
            json!({"status": status})
        );
        assert_eq!(
            Value::from_iter(shown[1..].iter().map(|line| line["body"].clone())),
            json!([{"text": "for all"}, totals([1, 1]), totals([2, 0]), {"status": {}}])
        );
    }
}
