//! The figures that are kept of a class: what each participant lacked, and why.

use std::{cmp::Reverse, collections::BTreeMap};

use longspan_api::{Cause, ClassQuality, ParticipantQuality};
use longspan_proto::ids::NodeId;
use longspan_telemetry::{Body, Row};

use super::{
    index::{Index, rows},
    main_finding, path,
    viewer::Viewer,
};

/// A participant who has lacked audio or video for this long in all, in ms, is impaired. So is her class.
const IMPAIRED_MS: u64 = 2_000;

/// The participants of one class. A long or large class is added in parts of its time.
#[derive(Debug, Default)]
pub struct Assessment(BTreeMap<String, Participant>);

#[derive(Debug, Default)]
struct Participant {
    role: String,
    lacked_ms: [u64; 2],
    /// One for each record.
    delays_ms: Vec<u32>,
    /// The main one of the part in which it interrupted her most.
    finding: Option<super::Finding>,
}

impl Assessment {
    /// Adds the records of one room and of the nodes on its paths.
    pub fn add(&mut self, records: &[(NodeId, Row)]) {
        for (_, row) in records {
            if let Some(Body::Session(it) | Body::Publisher(it)) = &row.body {
                let own = self.0.entry(it.member.clone()).or_default();
                if !it.role.is_empty() {
                    own.role.clone_from(&it.role);
                }
            }
        }
        let index = Index::new(records);
        let paths = path::all_findings(&index);
        for member in index.members() {
            let (viewer, own) = (
                Viewer::new(&index, &paths, member),
                self.0.entry(member.into()).or_default(),
            );
            own.lacked_ms = [0, 1].map(|at| own.lacked_ms[at] + viewer.lacked_ms[at]);
            let playing = rows(&index.sessions, member)
                .iter()
                .filter(|it| !it.path.is_empty());
            own.delays_ms.extend(playing.map(|it| {
                let last_mile_ms = it.behind_ms.saturating_add(it.rtt_ms.unwrap_or(0) / 2);
                it.age_ms.saturating_add(last_mile_ms)
            }));
            let findings = own
                .finding
                .take()
                .into_iter()
                .chain(main_finding(&viewer.findings));
            own.finding = findings.max_by_key(|it| it.lost_ms);
        }
    }

    /// The class's figures, which name no user; and its participants', the worst first.
    pub fn finish(self) -> (ClassQuality, Vec<ParticipantQuality>) {
        let mut all = Vec::from_iter(self.0);
        all.sort_by_key(|(_, it)| Reverse(it.longest_ms()));
        let impaired = || {
            all.iter()
                .map(|it| &it.1)
                .filter(|it| it.longest_ms() >= IMPAIRED_MS)
        };
        let main = main_finding(impaired().filter_map(|it| it.finding.as_ref()));
        let is_about_user = |cause: &Cause| matches!(cause, Cause::Viewer | Cause::Publisher);
        let most_s =
            |at: usize| seconds(all.iter().map(|it| it.1.lacked_ms[at]).max().unwrap_or(0));
        let viewers = all
            .iter()
            .filter(|(_, it)| !it.delays_ms.is_empty() || it.longest_ms() > 0);
        let total_ms: u64 = viewers.clone().map(|(_, it)| it.longest_ms()).sum();
        let class = ClassQuality {
            impaired_participants: impaired().count() as u32,
            without_audio_s: most_s(0),
            without_video_s: most_s(1),
            mean_interrupted_s: seconds(total_ms / viewers.count().max(1) as u64),
            delay_ms: median(
                all.iter()
                    .filter_map(|(_, it)| median(it.delays_ms.clone()))
                    .collect(),
            ),
            cause: main.as_ref().map_or(Cause::None, |it| it.cause.clone()),
            culprit: main
                .filter(|it| !is_about_user(&it.cause))
                .and_then(|it| it.culprit),
            is_complete: true,
        };
        (
            class,
            all.into_iter()
                .map(|(identity, it)| it.view(identity))
                .collect(),
        )
    }
}

impl Participant {
    fn longest_ms(&self) -> u64 {
        self.lacked_ms[0].max(self.lacked_ms[1])
    }

    fn view(self, identity: String) -> ParticipantQuality {
        let finding = self.finding.as_ref().filter(|_| self.longest_ms() > 0);
        ParticipantQuality {
            identity,
            without_audio_s: seconds(self.lacked_ms[0]),
            without_video_s: seconds(self.lacked_ms[1]),
            cause: finding.map_or(Cause::None, |it| it.cause.clone()),
            culprit: finding.and_then(|it| it.culprit.clone()),
            explanation: finding.map(|it| it.phrase.clone()),
            delay_ms: median(self.delays_ms),
            role: Some(self.role).filter(|it| !it.is_empty()),
        }
    }
}

/// To a tenth.
fn seconds(ms: u64) -> f64 {
    (ms as f64 / 100.0).round() / 10.0
}

fn median(mut all: Vec<u32>) -> Option<u32> {
    all.sort_unstable();
    all.get(all.len() / 2).copied()
}
