//! Compares what the controller has recorded with what the clients did.

use longspan_tests::process;
use serde_json::{Value, json};

use super::{
    class::Held,
    comparison::{Comparison, TOLERANCE_MS},
    country::Country,
};
use crate::{
    kit::rtmp::Encoder,
    system::recording::{hashes, hashing, items, parse_hashes, text},
};

/// A class and its recording end at most this long after all have left.
const EMPTY_MS: u64 = 70_000;

/// All that differs once the history has caught up, or after the timeout. A class's own usage takes half a minute.
pub async fn mismatches<'a>(
    country: &'a Country,
    all: &[Held<'a>],
    with_class_usage: bool,
) -> Vec<String> {
    let everything =
        async |comparison: &mut Comparison<'a>| comparison.everything(all, with_class_usage).await;
    let mut comparison = Comparison::once_equal(country, everything).await;
    comparison.recorded_video(all).await;
    comparison.mismatches
}

impl<'a> Comparison<'a> {
    async fn everything(&mut self, all: &[Held<'a>], with_class_usage: bool) {
        let audit = self.get("/audit?tenant=north&limit=1000").await;
        let rooms = self.get("/usage?tenant=north&from_ms=0&by=room").await;
        for held in all {
            self.subject = &held.class.room;
            self.class(held, with_class_usage).await;
            self.recording(held).await;
            self.messages(held).await;
            self.webhooks(held);
            self.audit(held, &audit);
            let row = items(&rooms["rows"])
                .iter()
                .find(|row| row["room"] == self.subject);
            self.usage("the room's bytes", held, row.unwrap_or_default());
        }
        self.subject = "all";
        let refused = self.get("/classes?tenant=north&room=abroad").await;
        self.fields("the refused user", &refused, json!({"classes": []}));
        let tenant = self.get("/usage?tenant=north&from_ms=0").await;
        let bytes = items(&rooms["rows"])
            .iter()
            .filter_map(|row| row["user_bytes"].as_u64());
        let bytes: u64 = bytes.sum();
        self.between(
            "the tenant's bytes",
            &tenant["rows"][0]["user_bytes"],
            bytes * 99 / 100..=bytes * 101 / 100,
        );
        let streams = self
            .country
            .etcd
            .keys()
            .into_iter()
            .filter(|key| key.contains("/streams/"));
        self.equal("streams in etcd", streams.collect(), json!([]));
        for status in self.country.statuses().await {
            self.fields(
                "a node",
                &status,
                json!({"has_controller": true, "unrecorded_claims": 0, "unrecorded_actions": 0}),
            );
        }
    }

    async fn class(&mut self, held: &Held<'_>, with_usage: bool) {
        let Some(class) = self.only("classes").await else {
            return;
        };
        let reason = if held.class.is_ended_by_teacher() {
            "ended"
        } else {
            "empty"
        };
        let expected = json!({"end_reason": reason, "attendance": "complete", "participants": held.participants.len()});
        self.fields("class", &class, expected);
        self.period("class", held, &class["started_ms"], &class["ended_ms"]);

        let path = format!("/classes/{}", text(&class["id"]));
        let attendance = self.get(&format!("{path}/attendance")).await;
        let attendees = items(&attendance["participants"]);
        let identities = sorted(attendees.iter().map(|it| text(&it["identity"])));
        self.equal("attendees", identities, json!(held.participants));
        for attendee in attendees {
            let identity = text(&attendee["identity"]);
            self.fields(identity, attendee, json!({"joins": 1}));
            if matches!(identity, "li" | "anna") {
                self.period(
                    identity,
                    held,
                    &attendee["first_joined_ms"],
                    &attendee["last_left_ms"],
                );
            }
        }
        let details = self.get(&path).await;
        self.equal(
            "the class's recordings",
            json!(items(&details["recordings"]).len()),
            json!(1),
        );
        if with_usage {
            self.usage("the class's bytes", held, &details["usage"]);
        }
    }

    async fn recording(&mut self, held: &Held<'_>) {
        if let Some(recording) = self.only("recordings").await {
            let expected =
                json!({"state": "ready", "is_complete": true, "streams": 1, "problems": []});
            self.fields("recording", &recording, expected);
            self.period(
                "recording",
                held,
                &recording["started_ms"],
                &recording["ended_ms"],
            );
        }
    }

    /// Each recording begins with the encoder's first frame, and has at least as many as the student received.
    async fn recorded_video(&mut self, all: &[Held<'a>]) {
        let [published, _] = hashes(Encoder::clip());
        for held in all {
            self.subject = &held.class.room;
            let (Some((frames, _)), Some(recording)) =
                (held.received, self.only("recordings").await)
            else {
                continue;
            };
            let path = format!("/recordings/{}/link", text(&recording["id"]));
            let (_, link) = self.country.school.api.try_post(&path, json!({})).await;
            let url = format!("{}streams/teacher/download.mp4", text(&link["url"]));
            let (_, listing, errors) = process::run(hashing(url).arg("-"));
            let [recorded, _] = parse_hashes(&listing);
            let pairs = recorded.iter().zip(published.iter().cycle());
            let same = pairs.take_while(|(a, b)| a == b).count();
            if same < frames {
                let count = recorded.len();
                self.add(format!("the first {same} of {count} recorded frames are right, but Anna saw {frames}. {errors}"));
            }
        }
    }

    async fn messages(&mut self, held: &Held<'_>) {
        if held.messages > 0 {
            let log = self
                .get(&format!("/rooms/{}/messages?tenant=north", self.subject))
                .await;
            let chat = items(&log["messages"])
                .iter()
                .filter(|it| it["topic"] == "chat");
            self.equal("messages", json!(chat.count()), json!(held.messages));
        }
    }

    fn webhooks(&mut self, held: &Held<'_>) {
        let once = [
            "room.started",
            "room.ended",
            "stream.started",
            "stream.ended",
            "recording.started",
            "recording.ready",
        ];
        let mut expected = Vec::from(once.map(String::from));
        if held.class.uses_livekit() {
            for kind in ["track.published", "track.unpublished"] {
                expected.extend([kind; 2].map(String::from));
            }
        }
        for identity in &held.participants {
            expected
                .extend(["joined", "left"].map(|verb| format!("participant.{verb} {identity}")));
        }
        let webhooks = self.country.webhooks.lock();
        for event in webhooks.values() {
            let (kind, data) = (text(&event["type"]), &event["data"]);
            // A class is assessed later, and again when a node returns.
            if data["room"] != self.subject || kind == "class.assessed" {
                continue;
            }
            let line = match kind.starts_with("participant.") {
                true => format!("{kind} {}", text(&data["identity"])),
                false => kind.to_owned(),
            };
            if line == "participant.left eve" {
                self.fields(&line, data, json!({"reason": "removed"}));
            }
            match expected.iter().position(|it| *it == line) {
                Some(index) => drop(expected.remove(index)),
                None => self.add(format!("a further webhook {kind}: {data}")),
            }
        }
        self.equal("missing webhooks", json!(expected), json!([]));
    }

    fn audit(&mut self, held: &Held<'_>, audit: &Value) {
        for (action, is_expected) in [
            ("ended", held.class.is_ended_by_teacher()),
            ("removed", held.participants.contains(&"eve")),
        ] {
            let records = items(audit).iter().map(|record| &record["what"]);
            let records = records
                .filter(|it| text(&it["name"]).ends_with(self.subject) && it["action"] == action);
            let count = json!(records.count());
            self.equal(
                &format!("audit records `{action}`"),
                count,
                json!(u8::from(is_expected)),
            );
        }
    }

    /// Besides the media, users receive headers and messages.
    fn usage(&mut self, what: &str, held: &Held<'_>, usage: &Value) {
        let range = held.received.map_or(1..=u64::MAX, |(_, bytes)| {
            bytes * 99 / 100..=bytes * 101 / 100 + 8_000
        });
        self.between(what, &usage["user_bytes"], range);
    }

    /// The room's item in this list, of which there must be one.
    async fn only(&mut self, list: &str) -> Option<Value> {
        let page = self
            .get(&format!("/{list}?tenant=north&room={}", self.subject))
            .await;
        if items(&page[list]).len() != 1 {
            self.add(format!("{list}: {} instead of one", page[list]));
        }
        page[list].get(0).cloned()
    }

    /// It is dated to when it happened, not to when the controller learned of it.
    fn period(&mut self, what: &str, held: &Held<'_>, start: &Value, end: &Value) {
        let (outer, inner) = (&held.outer_ms, &held.inner_ms);
        let late = if held.class.is_ended_by_teacher() {
            TOLERANCE_MS
        } else {
            EMPTY_MS
        };
        self.between(
            &format!("{what}: start"),
            start,
            outer.start - TOLERANCE_MS..=inner.start + TOLERANCE_MS,
        );
        self.between(
            &format!("{what}: end"),
            end,
            inner.end - TOLERANCE_MS..=outer.end + late,
        );
    }
}

fn sorted<'a>(names: impl Iterator<Item = &'a str>) -> Value {
    let mut names = Vec::from_iter(names);
    names.sort_unstable();
    json!(names)
}
