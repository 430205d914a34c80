//! The nodes that have served a class, but have not given their part of its attendance or usage. Pure.

use std::collections::{BTreeMap, BTreeSet};

use longspan_api::{ClassUsage, MissingRecords};

use super::class::{Absence, Absences, Confirmations, End};
use crate::metering::Amounts;

/// Edges and journals keep events for this long.
// limit: time for which a class waits for a node that has served it, in ms | room | Its attendance or usage stays incomplete
const MAX_WAIT_MS: u64 = 48 * 3_600_000;

/// The backbone's nodes, and whether each is in contact.
pub(super) type Presence = BTreeMap<String, bool>;

/// One node's part of a class's usage.
#[derive(Debug, Default)]
pub(super) struct Share {
    pub amounts: Amounts,
    /// The nodes to which it has sent the class's data.
    pub receivers: BTreeSet<String>,
}

pub(super) fn view(absences: &Absences) -> Vec<MissingRecords> {
    let reason = |absence| match absence {
        Absence::Awaited => "it has not confirmed its part yet",
        Absence::Removed => "it was removed before it confirmed its part",
        Absence::Expired => "it did not confirm its part within 48 hours",
        Absence::Lost => "it has lost telemetry",
        Absence::Late => "it reported visits after the end, which are in the room's next class",
        Absence::Undated => {
            "it has not reported when its users left, as after a crash, so they may have left earlier"
        }
    };
    let missing = absences.iter().map(|(node, absence)| MissingRecords {
        node: node.clone(),
        reason: reason(*absence).into(),
    });
    missing.collect()
}

pub(super) fn awaited(absences: &Absences) -> impl Iterator<Item = &String> {
    let awaited = absences.iter().filter(|(_, it)| **it == Absence::Awaited);
    awaited.map(|(node, _)| node)
}

impl End {
    /// Whether an edge may still confirm its part of the attendance.
    pub fn awaits_attendance(&self, edge: &str) -> bool {
        self.unreported.get(edge) == Some(&Absence::Awaited)
    }

    /// Stops waiting for these edges.
    pub fn confirm(&mut self, edges: &Confirmations) {
        for (edge, absence) in edges {
            match absence {
                Some(absence) => self.unreported.insert(edge.clone(), *absence),
                None => self.unreported.remove(edge),
            };
        }
    }

    /// Takes the figures of an attendance that has got late visits.
    pub fn amend(&mut self, new: &End) {
        (self.participants, self.participant_ms, self.lists) =
            (new.participants, new.participant_ms, new.lists);
    }

    /// Adds the usage that was still missing. `answers`: the nodes that were read, and whether each has all its rows.
    pub(super) fn add_usage(
        &mut self,
        shares: &BTreeMap<String, Share>,
        answers: &BTreeMap<String, bool>,
    ) {
        let mut due = match self.usage {
            None => {
                self.nodes.extend(shares.keys().cloned());
                Vec::from_iter(self.nodes.iter().cloned())
            }
            Some(_) => Vec::from_iter(awaited(&self.unmeasured).cloned()),
        };
        let mut sum = Amounts::default();
        while let Some(node) = due.pop() {
            if let Some(share) = shares.get(&node).filter(|_| answers.contains_key(&node)) {
                sum.add(share.amounts);
                let receivers = share.receivers.iter().cloned();
                due.extend(receivers.filter(|it| self.nodes.insert(it.clone())));
            }
            match answers.get(&node) {
                Some(true) => self.unmeasured.remove(&node),
                Some(false) => self.unmeasured.insert(node, Absence::Lost),
                None => self.unmeasured.insert(node, Absence::Awaited),
            };
        }
        let usage = self.usage.get_or_insert_with(ClassUsage::default);
        usage.user_bytes += sum.user_bytes;
        usage.backbone_bytes += sum.backbone_bytes;
        usage.fec_bytes += sum.fec_bytes;
        usage.cost += sum.cost as f64 / 1e9;
        usage.is_complete = self.unmeasured.is_empty();
    }

    /// Stops waiting for nodes that cannot answer any more. Without any to wait for, the class is final.
    pub(super) fn settle(&mut self, presence: &Presence, now_ms: u64) {
        let all = self.unreported.iter_mut().chain(&mut self.unmeasured);
        let mut awaits_any = false;
        for (node, absence) in all.filter(|(_, it)| **it == Absence::Awaited) {
            if !presence.contains_key(node) {
                *absence = Absence::Removed;
            } else if now_ms > self.at_ms + MAX_WAIT_MS {
                *absence = Absence::Expired;
            } else {
                awaits_any = true;
            }
        }
        self.is_settled = self.usage.is_some() && !awaits_any;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The publisher's edge sends through two relays to a viewer's edge.
    const PATH: [&str; 4] = ["origin", "near", "far", "viewer"];

    /// Reads these nodes, of which each on the path has sent 100 bytes.
    fn measure(end: &mut End, read: &[&str]) {
        let share = |at: usize| Share {
            amounts: Amounts {
                backbone_bytes: 100,
                ..Amounts::default()
            },
            receivers: BTreeSet::from_iter(PATH.get(at + 1).map(|it| it.to_string())),
        };
        let on_path = (0..PATH.len()).filter(|at| read.contains(&PATH[*at]));
        let shares = on_path.map(|at| (PATH[at].into(), share(at))).collect();
        let answers = read.iter().map(|it| (it.to_string(), true)).collect();
        end.add_usage(&shares, &answers);
    }

    fn known(nodes: &[&str]) -> Presence {
        nodes.iter().map(|it| (it.to_string(), false)).collect()
    }

    fn result(end: &End) -> (u64, bool, bool) {
        let usage = end.usage.as_ref().unwrap();
        (usage.backbone_bytes, usage.is_complete, end.is_settled)
    }

    #[test]
    fn usage_waits_for_the_nodes_that_took_part_and_counts_each_once() {
        let (mut end, all) = (End::default(), known(&[&PATH[..], &["idle"]].concat()));
        measure(&mut end, &["origin", "viewer"]);
        end.settle(&all, 0);
        assert_eq!(result(&end), (200, false, false));
        assert_eq!(Vec::from_iter(awaited(&end.unmeasured)), ["near"]);
        measure(&mut end, &["origin", "near"]);
        assert_eq!(Vec::from_iter(awaited(&end.unmeasured)), ["far"]);
        measure(&mut end, &PATH);
        end.settle(&all, 0);
        assert_eq!(result(&end), (400, true, true));
        assert_eq!(end.nodes, BTreeSet::from(PATH.map(String::from)));
    }

    #[test]
    fn a_removal_or_two_days_end_the_wait_and_leave_the_class_incomplete() {
        for (nodes, now_ms, absence) in [
            (&PATH[..3], 0, Absence::Removed),
            (&PATH[..], MAX_WAIT_MS + 1, Absence::Expired),
        ] {
            let mut end = End::default();
            end.unreported.insert("viewer".into(), Absence::Awaited);
            measure(&mut end, &PATH[..3]);
            end.settle(&known(&PATH), MAX_WAIT_MS);
            assert!(!end.is_settled);
            end.settle(&known(nodes), now_ms);
            assert_eq!(result(&end), (300, false, true));
            assert_eq!(
                [end.unreported["viewer"], end.unmeasured["viewer"]],
                [absence; 2]
            );
        }
    }

    #[test]
    fn the_stored_form_stays_readable() {
        let stored = r#"{"at_ms":9,"reason":"ended","participants":1,"participant_ms":5,"lists":1,"is_complete":true,"usage":null,"is_settled":false,"nodes":["a","b","c"],"unreported":{"a":"awaited","b":"late"},"unmeasured":{"a":"removed","b":"lost","c":"expired"}}"#;
        let end: End = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&end).unwrap(), stored);
    }
}
