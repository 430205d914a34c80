//! Decides what the operator's webhook is told of problems.

use std::collections::BTreeMap;

use longspan_api::{Problem, ProblemNotice, Severity, text::counted};

/// A problem counts as ended when it has been gone for so many ms. A new leader has found its problems again by then.
const ENDED_MS: u64 = 30_000;
/// The problems whose ends wait for a receiver that fails. Older ones are only in the report.
// limit: ended problems that wait for the problem webhook | backbone: none | The oldest is only in the report
const MAX_ENDED: usize = 1_000;

/// What has been sent of each problem, and what has not.
#[derive(Debug, Default)]
pub struct Notices {
    by_id: BTreeMap<String, Entry>,
}

#[derive(Debug)]
struct Entry {
    problem: Problem,
    is_known: bool,
    /// The rank of its severity and whether it had ended, when it was sent last.
    sent: Option<(u8, bool)>,
}

fn stage(problem: &Problem) -> (u8, bool) {
    (problem.severity.rank(), problem.ended_ms.is_some())
}

impl Notices {
    /// Takes the [records](super::Tracker::records) of the present and the just ended problems.
    pub fn update(&mut self, now_ms: u64, records: impl Iterator<Item = Problem>) {
        self.by_id.values_mut().for_each(|it| it.is_known = false);
        for problem in records.filter(|it| it.severity != Severity::Info) {
            let may_return = problem.ended_ms.is_some_and(|ms| now_ms < ms + ENDED_MS);
            match self.by_id.get_mut(&problem.id) {
                Some(entry) if may_return => entry.is_known = true,
                Some(entry) => (entry.problem, entry.is_known) = (problem, true),
                None if may_return => {}
                None => {
                    let entry = Entry {
                        problem,
                        is_known: true,
                        sent: None,
                    };
                    self.by_id.insert(entry.problem.id.clone(), entry);
                }
            }
        }
        let mut excess = self.by_id.len().saturating_sub(MAX_ENDED);
        self.by_id.retain(|_, entry| {
            if entry.is_known {
                return true;
            }
            // It has become part of a wider problem, or its end is stored.
            entry.problem.ended_ms.get_or_insert(now_ms);
            let is_dropped = excess > 0 || entry.sent == Some(stage(&entry.problem));
            excess = excess.saturating_sub(1);
            !is_dropped
        });
    }

    /// The most urgent notice that has not been sent.
    pub fn next(&self) -> Option<ProblemNotice> {
        let unsent = self
            .by_id
            .values()
            .filter(|it| it.sent != Some(stage(&it.problem)));
        let Entry { problem, sent, .. } =
            unsent.min_by_key(|it| (it.problem.ended_ms, it.problem.severity.rank()))?;
        let (kind, state) = match sent {
            _ if problem.ended_ms.is_some() => ("ended", "ended"),
            Some((_, false)) => ("worsened", problem.severity.as_str()),
            _ => ("began", problem.severity.as_str()),
        };
        let classes = counted(problem.classes, "class");
        Some(ProblemNotice {
            kind: format!("problem.{kind}"),
            // Chats read mentions and links in angle brackets, and a message may quote a tenant.
            text: format!(
                "Longspan, {state}: {}: {}; {classes} hurt",
                problem.object, problem.message
            )
            .replace(['<', '>', '@'], " "),
            data: problem.clone(),
        })
    }

    /// That notice has been accepted.
    pub fn sent(&mut self, ProblemNotice { data, .. }: &ProblemNotice) {
        if let Some(entry) = self.by_id.get_mut(&data.id) {
            entry.sent = Some(stage(data));
        }
    }
}

#[cfg(test)]
mod tests {
    use longspan_api::ProblemCause;

    use super::*;

    fn problem(id: &str, severity: Severity, ended_s: Option<u64>) -> Problem {
        Problem {
            id: id.into(),
            ended_ms: ended_s.map(|s| s * 1_000),
            ..Problem::new(
                severity,
                ProblemCause::NodeDown,
                id.into(),
                "<!channel>".into(),
            )
        }
    }

    fn sent(notices: &mut Notices, now_s: u64, records: &[Problem]) -> Vec<String> {
        notices.update(now_s * 1_000, records.iter().cloned());
        let all = std::iter::from_fn(|| {
            let notice = notices.next()?;
            notices.sent(&notice);
            assert!(!notice.text.contains('<'), "{notice:?}");
            Some(format!("{} {}", notice.kind, notice.data.id))
        });
        all.collect()
    }

    #[test]
    fn a_problem_is_announced_once_for_each_stage_however_it_flaps() {
        let mut notices = Notices::default();
        let mut at = |now_s, severity, ended_s| {
            sent(&mut notices, now_s, &[problem("a", severity, ended_s)])
        };
        assert!(at(0, Severity::Info, None).is_empty());
        assert_eq!(at(2, Severity::Warning, None), ["problem.began a"]);
        assert_eq!(at(4, Severity::Critical, None), ["problem.worsened a"]);
        assert!(at(20, Severity::Critical, Some(4)).is_empty());
        assert!(at(22, Severity::Critical, None).is_empty());
        assert_eq!(at(52, Severity::Critical, Some(22)), ["problem.ended a"]);
        assert!(at(54, Severity::Critical, Some(22)).is_empty());
        assert!(sent(&mut notices, 90, &[]).is_empty() && notices.by_id.is_empty());
    }

    #[test]
    fn a_receiver_that_returns_gets_the_worst_first_and_then_what_has_ended() {
        let mut notices = Notices::default();
        notices.update(0, [problem("a", Severity::Critical, None)].into_iter());
        let present = [
            problem("b", Severity::Warning, None),
            problem("c", Severity::Critical, None),
        ];
        let expected = ["problem.began c", "problem.began b", "problem.ended a"];
        assert_eq!(sent(&mut notices, 600, &present), expected);
    }
}
