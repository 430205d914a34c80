//! A recorder's report: in room actions, in its spool, and the publications in it. Pure.

use longspan_proto::control::{
    Publication, RecorderReport, RoomAction, SeenPublication, StreamState, room_action::Change,
};
use serde::{Deserialize, Serialize};

const VERSION: u32 = 1;
// limit: publications in a recorder's report | room | Later ones are recorded but not checked, and the recording is not complete
const MAX_SEEN: usize = 1_000;

/// The file from which a job resumes.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Saved {
    v: u32,
    pub report: RecorderReport,
}

impl Saved {
    pub fn new(report: RecorderReport) -> Saved {
        Saved { v: VERSION, report }
    }

    pub fn decode(file: &[u8]) -> Option<Saved> {
        serde_json::from_slice(file)
            .ok()
            .filter(|saved: &Saved| saved.v == VERSION)
    }

    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all keys are text")
    }
}

/// The starts and stops among a room's actions, each with its details. Only a stop has an end.
pub fn of_actions(actions: Vec<RoomAction>) -> Vec<(RoomAction, RecorderReport)> {
    let parse = |action: RoomAction| {
        let details: RecorderReport = serde_json::from_str(&action.details).ok()?;
        let (id, ended_ms) = match action.change.clone()? {
            Change::StartRecording(id) => (id, 0),
            Change::StopRecording(id) => (id, details.ended_ms.min(action.at_ms).max(1)),
            _ => return None,
        };
        let report = RecorderReport {
            started_ms: details.started_ms.min(created_ms(&id)?),
            tenant: action.tenant.clone(),
            room: action.room.clone(),
            id,
            ended_ms,
            ..details
        };
        Some((action, report))
    };
    actions.into_iter().filter_map(parse).collect()
}

/// An ID like the controller's.
pub fn new_id(at_ms: u64, random: u32) -> String {
    format!("rec-{at_ms:011x}{:06x}", random >> 8)
}

/// The time in an ID; none if it is no ID. IDs name folders.
pub fn created_ms(id: &str) -> Option<u64> {
    let digits = id
        .strip_prefix("rec-")
        .filter(|digits| digits.len() == 17 && digits.bytes().all(|it| it.is_ascii_hexdigit()))?;
    u64::from_str_radix(&digits[..11], 16).ok()
}

/// Notes the streams that the room has at `now_ms`. `exact`: what the edge `own` knows of one that it has published.
pub fn observe(
    report: &mut RecorderReport,
    streams: &[StreamState],
    (own, now_ms): (&str, u64),
    exact: impl Fn(&Publication) -> Option<Publication>,
) {
    let is_same = |known: &Publication, live: &StreamState| {
        (known.generation, &known.stream) == (live.generation, &live.stream)
    };
    for live in streams {
        let mut known = report.published.iter().flat_map(|seen| &seen.publication);
        if known.any(|known| is_same(known, live)) {
            continue;
        } else if report.published.len() >= MAX_SEEN {
            report.is_partial = true;
            break;
        }
        report.published.push(SeenPublication {
            publication: Some(Publication {
                stream: live.stream.clone(),
                generation: live.generation,
                start_ms: live.claimed_ms,
                ..Publication::default()
            }),
            edge: live.origin.clone(),
        });
    }
    for seen in &mut report.published {
        let known = seen.publication.get_or_insert_default();
        match (
            streams.iter().any(|live| is_same(known, live)),
            seen.edge == own,
        ) {
            // Its edge may only have been out of reach.
            (true, false) => known.end_ms = 0,
            (false, is_own) if known.end_ms == 0 => match is_own.then(|| exact(known)).flatten() {
                Some(exact) if exact.end_ms > 0 => *known = exact,
                Some(_) => {}
                None => known.end_ms = now_ms,
            },
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_opens_and_a_later_one_does_not() {
        let file = r#"{"v":1,"report":{"id":"rec-1","tenant":"t","room":"r","started_ms":5,"starter":"anna",
            "published":[{"publication":{"stream":"teacher","generation":7},"edge":"e"}]}}"#;
        let saved = Saved::decode(file.as_bytes()).unwrap();
        assert_eq!(
            (saved.report.started_ms, saved.report.starter()),
            (5, "anna")
        );
        assert_eq!(
            saved.report.published[0]
                .publication
                .as_ref()
                .unwrap()
                .generation,
            7
        );
        assert_eq!(Saved::decode(&saved.encode()), Some(saved));
        assert_eq!(Saved::decode(file.replacen('1', "2", 1).as_bytes()), None);
    }

    #[test]
    fn an_id_has_its_time_and_is_no_path() {
        assert_eq!(
            created_ms(&new_id(1_800_000_000_000, u32::MAX)),
            Some(1_800_000_000_000)
        );
        assert_eq!(created_ms("rec-1a318900000/../.."), None);
    }

    #[test]
    fn own_publications_end_exactly_and_others_when_they_were_last_seen() {
        let streams = ["here", "there"].map(|edge| StreamState {
            stream: edge.into(),
            origin: edge.into(),
            ..StreamState::default()
        });
        let mut report = RecorderReport::default();
        let mut ends = |streams: &[StreamState], now_ms, end_ms| {
            observe(&mut report, streams, ("here", now_ms), |known| {
                Some(Publication {
                    end_ms,
                    ..known.clone()
                })
            });
            Vec::from_iter(
                report
                    .published
                    .iter()
                    .flat_map(|seen| &seen.publication)
                    .map(|it| it.end_ms),
            )
        };
        assert_eq!(ends(&streams, 10, 0), [0, 0]);
        assert_eq!(ends(&[], 20, 0), [0, 20]);
        assert_eq!(ends(&[], 30, 25), [25, 20]);
        assert_eq!(ends(&streams, 40, 25), [25, 0]);
    }
}
