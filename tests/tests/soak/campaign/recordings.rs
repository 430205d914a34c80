//! Compares a room's finished recordings with the published frames and the acknowledged chat.

use std::ops::Range;

use longspan_tests::process;
use serde_json::{Value, json};

use super::{class::Held, faults::Faults, plan::Fault};
use crate::{
    kit::rtmp::Encoder,
    system::{
        autonomy::{
            comparison::{Comparison, TOLERANCE_MS},
            now_ms,
        },
        recording::{get, has_problem, hashes, hashing, items, manifest, parse_hashes, text},
    },
};

/// What an encoder sends this long before its connection ends may not be read any more.
const IN_FLIGHT_MS: u64 = 2_000;
const FRAME_MS: u32 = 100;
const GROUP_FRAMES: usize = 10;

struct Recording {
    details: Value,
    /// Its frames' positions in the clip.
    frames: Vec<usize>,
    gaps: Vec<Range<u64>>,
    /// One of them is a time in which no recorder followed the messages.
    may_lack_chat: bool,
    chat: String,
}

struct Frame {
    position: usize,
    sent_ms: u64,
    has_arrived: bool,
}

pub async fn compare<'a>(comparison: &mut Comparison<'a>, room: &[Held<'a>], faults: &Faults<'_>) {
    let [clip, _] = hashes(Encoder::clip());
    let path = format!("/recordings?tenant=north&room={}", room[0].class.room);
    let mut recordings = Vec::new();
    for details in items(&comparison.get(&path).await["recordings"]) {
        recordings.push(Recording::read(comparison, details, &clip).await);
    }
    for held in room {
        comparison.subject = &held.class.name;
        let frames = published(held);
        let has_frame = |position: &usize| frames.iter().any(|frame| frame.position == *position);
        let own =
            Vec::from_iter(
                recordings.extract_if(.., |recording| match recording.frames.first() {
                    Some(first) => has_frame(first),
                    None => recording.time().start < held.time.end,
                }),
            );
        for recording in &own {
            if !recording.frames.is_sorted_by(follows) || !recording.frames.iter().all(has_frame) {
                comparison.add(format!(
                    "frames out of order, or of another class: {}",
                    recording.summary()
                ));
            }
            match recording.details["is_complete"] == true {
                true => complete(comparison, recording, held, &frames),
                false => incomplete(comparison, recording, held, &frames, faults),
            }
        }
        let is_accounted_for =
            |frame: &Frame| own.iter().any(|recording| recording.accounts_for(frame));
        let lost = frames
            .iter()
            .filter(|frame| frame.has_arrived && !is_accounted_for(frame));
        let lost = runs(lost.map(|frame| frame.position));
        comparison.equal(
            "frames that are neither recorded nor reported missing",
            json!(lost),
            json!([]),
        );
    }
    for recording in recordings {
        comparison.add(format!("a recording of no class: {}", recording.summary()));
    }
}

fn complete(
    comparison: &mut Comparison<'_>,
    recording: &Recording,
    held: &Held<'_>,
    frames: &[Frame],
) {
    let (id, time) = (text(&recording.details["id"]), recording.time());
    let covers = |part: &Range<u64>| {
        time.start + TOLERANCE_MS < part.start && part.end + TOLERANCE_MS < time.end
    };
    let lost = frames
        .iter()
        .filter(|frame| frame.has_arrived && covers(&(frame.sent_ms..frame.sent_ms)));
    let lost = lost
        .map(|frame| frame.position)
        .filter(|position| !recording.frames.contains(position));
    comparison.equal(
        &format!("frames that the complete {id} lacks"),
        json!(runs(lost)),
        json!([]),
    );
    for user in &held.class.users {
        let sender = format!(" {}: ", user.identity);
        let lines = recording
            .chat
            .lines()
            .filter_map(|line| line.split_once(&sender));
        let found = Vec::from_iter(lines.map(|(_, number)| number.parse::<u64>().unwrap()));
        let mut acknowledged = held
            .visits_of(&user.identity)
            .flat_map(|visit| &visit.messages)
            .zip(1..);
        if !found.is_sorted_by(|a, b| a < b)
            || acknowledged.any(|(time, number)| covers(time) && !found.contains(&number))
        {
            comparison.add(format!(
                "the complete {id} has this chat of {}: {found:?}",
                user.identity
            ));
        }
    }
}

/// It must say what is missing, and a fault must explain that.
fn incomplete(
    comparison: &mut Comparison<'_>,
    recording: &Recording,
    held: &Held<'_>,
    frames: &[Frame],
    faults: &Faults<'_>,
) {
    let is_explained = |time: &Range<u64>| {
        faults
            .during(time.clone())
            .any(|fault| !matches!(fault, Fault::ScaleIn(_)))
    };
    let lacks_frames = frames.iter().any(|frame| {
        let is_in_gap = recording.gaps.iter().any(|it| it.contains(&frame.sent_ms));
        (frame.has_arrived || is_in_gap) && !recording.frames.contains(&frame.position)
    });
    // After a crash nobody knows whether anything is missing.
    let has_crash = faults
        .during(held.time.clone())
        .any(|fault| matches!(fault, Fault::Kill(node) if !node.contains("relay")));
    // Nobody has followed what was published for a recording that was split from the previous one.
    let is_sequel = has_problem(&recording.details, "their class had ended");
    if items(&recording.details["problems"]).is_empty()
        || !(lacks_frames || recording.may_lack_chat || has_crash || is_sequel)
        || !recording.gaps.iter().chain([&held.time]).all(is_explained)
    {
        comparison.add(format!(
            "incomplete without a reason: {}",
            recording.summary()
        ));
    }
}

/// After the black frames of a stall, an edge repeats the group from its key frame.
fn follows(before: &usize, position: &usize) -> bool {
    position > before || *position == before - before % GROUP_FRAMES
}

fn published(held: &Held<'_>) -> Vec<Frame> {
    let mut frames = Vec::new();
    for visit in held.publications() {
        let times = visit.frames.iter().map(|tag| tag.arrived.elapsed());
        let times_ms = Vec::from_iter(times.map(|ago| now_ms() - ago.as_millis() as u64));
        // An injection can block the encoder, which then notices late that its edge has disconnected it.
        let last_ms = times_ms.last().map_or(0, |ms| ms + u64::from(FRAME_MS));
        let until_ms = last_ms.min(visit.time.end).min(held.time.end);
        for (tag, sent_ms) in visit.frames.iter().zip(times_ms) {
            frames.push(Frame {
                position: (tag.timestamp / FRAME_MS) as usize,
                sent_ms,
                has_arrived: sent_ms + IN_FLIGHT_MS < until_ms,
            });
        }
    }
    frames
}

impl Recording {
    async fn read(comparison: &Comparison<'_>, details: &Value, clip: &[String]) -> Recording {
        let mut recording = Recording {
            details: details.clone(),
            frames: Vec::new(),
            gaps: Vec::new(),
            may_lack_chat: false,
            chat: String::new(),
        };
        if details["state"] == "ready" {
            let path = format!("/recordings/{}/link", text(&details["id"]));
            let link = comparison.country.school.api.post(&path, json!({})).await;
            let link = text(&link["url"]);
            let manifest = manifest(link).await;
            let time =
                |gap: &Value| gap["start_ms"].as_u64().unwrap()..gap["end_ms"].as_u64().unwrap();
            recording.gaps = items(&manifest["gaps"]).iter().map(time).collect();
            recording.may_lack_chat = items(&manifest["gaps"])
                .iter()
                .any(|gap| gap["stream"].is_null());
            recording.chat = get(format!("{link}chat.txt")).await;
            let (_, listing, _) =
                process::run(hashing(format!("{link}streams/teacher/download.mp4")).arg("-"));
            let [video, _] = parse_hashes(&listing);
            // The others are the black frames that an edge inserts.
            recording.frames = video
                .iter()
                .filter_map(|hash| clip.iter().position(|own| own == hash))
                .collect();
        }
        println!("{}", recording.summary());
        recording
    }

    fn time(&self) -> Range<u64> {
        self.details["started_ms"].as_u64().unwrap()
            ..self.details["ended_ms"].as_u64().unwrap_or(u64::MAX)
    }

    /// Whether it has the frame, or says that it may lack it.
    fn accounts_for(&self, frame: &Frame) -> bool {
        let is_in = |gap: &Range<u64>| {
            (gap.start - TOLERANCE_MS..gap.end + TOLERANCE_MS).contains(&frame.sent_ms)
        };
        self.frames.contains(&frame.position)
            || self.gaps.iter().any(is_in)
            || self.details["state"] == "failed"
            || has_problem(&self.details, "it may be incomplete")
    }

    fn summary(&self) -> String {
        let frames = runs(self.frames.iter().copied());
        format!("frames {frames:?}, gaps {:?}, {}", self.gaps, self.details)
    }
}

/// The first and the last of each run of consecutive positions.
fn runs(positions: impl Iterator<Item = usize>) -> Vec<[usize; 2]> {
    let positions = Vec::from_iter(positions);
    let runs = positions.chunk_by(|a, b| a + 1 == *b);
    runs.map(|run| [run[0], run[run.len() - 1]]).collect()
}
