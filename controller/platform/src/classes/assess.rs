//! Stores how the classes that have ended went, from the nodes' telemetry.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt, StreamExt, stream};
use longspan_api::MissingRecords;
use longspan_clock::unix_ms;
use longspan_core::{diagnosis::quality::Assessment, state::query};
use longspan_proto::{ids::NodeId, version::CURRENT};
use longspan_store::Transaction;
use longspan_telemetry::{Body, Filter, INTERVAL, Kind, Row, erase_row};
use tokio::{task::spawn_blocking, time::sleep};

use super::{
    Classes,
    class::Class,
    report::{Report, first_participants},
};
use crate::{
    Error,
    jobs::{Work, due_deliveries},
    telemetry::GONE,
    webhooks::{Delivery, Source},
};

/// The time of participants whose rows are read at once, in ms: about 100,000 rows, or 50 MB.
const BATCH_MS: u64 = 4_000 * 60_000;
/// The classes whose rows are read at once.
const BATCH_CLASSES: usize = 100;
/// A running node's consecutive rows are at most this far apart, in ms.
const SEAM_MS: u64 = 1_000;
/// Why rows are missing of a node that answers.
const STOPPED: &str = "it stopped during the class, and may not have recorded its last seconds";
/// The archive has applied an erasure to the store within this time.
const ERASURE_APPLIED: Duration = Duration::from_secs(10);
/// How often reports are checked for webhooks that wait.
const DELIVERY_CHECK: Duration = Duration::from_secs(1);

/// A class that is being assessed.
struct Subject {
    class: Arc<Class>,
    time: Range<u64>,
    assessment: Assessment,
    /// The nodes that have served it.
    nodes: BTreeSet<String>,
    /// Up to when each of those has rows.
    covered_ms: BTreeMap<String, u64>,
    /// Why rows are missing, by node.
    missing: BTreeMap<String, String>,
}

impl Classes {
    /// Assesses classes that have ended, or assesses them again.
    pub(super) async fn assess(&self, classes: &[Arc<Class>]) -> Result<(), Error> {
        // The previous release would neither erase nor expire reports.
        if classes.is_empty() || self.cx.backbone.inspect(query::backbone_version).await? < CURRENT
        {
            return Ok(());
        }
        let (mut batch, mut batch_ms) = (Vec::new(), 0);
        for class in classes {
            let Some(end) = &class.end else { continue };
            if batch_ms + end.participant_ms > BATCH_MS || batch.len() == BATCH_CLASSES {
                self.assess_batch(std::mem::take(&mut batch), std::mem::take(&mut batch_ms))
                    .await?;
            }
            batch_ms += end.participant_ms;
            batch.push(Subject {
                class: class.clone(),
                time: class.began_ms()..end.at_ms,
                assessment: Assessment::default(),
                nodes: end.nodes.clone(),
                covered_ms: BTreeMap::new(),
                missing: BTreeMap::new(),
            });
        }
        self.assess_batch(batch, batch_ms).await
    }

    /// A class that exceeds a batch by itself is read in parts of its time.
    async fn assess_batch(
        &self,
        mut batch: Vec<Subject>,
        participant_ms: u64,
    ) -> Result<(), Error> {
        let Some(from_ms) = batch.iter().map(|it| it.time.start).min() else {
            return Ok(());
        };
        let to_ms = batch.iter().fold(from_ms, |ms, it| ms.max(it.time.end));
        let parts = participant_ms.div_ceil(BATCH_MS).max(1);
        let step_ms = (to_ms - from_ms) / parts;
        for part in 0..parts {
            let start_ms = from_ms + part * step_ms;
            let end_ms = if part + 1 == parts {
                last_row_ms(to_ms)
            } else {
                start_ms + step_ms
            };
            let start_ms = if part == 0 {
                first_row_ms(start_ms)
            } else {
                start_ms
            };
            batch = self.read(batch, start_ms..end_ms).await?;
        }
        for subject in batch {
            self.store_report(subject).await?;
        }
        Ok(())
    }

    /// Adds the rows that end within a time.
    async fn read(&self, mut batch: Vec<Subject>, time: Range<u64>) -> Result<Vec<Subject>, Error> {
        let (backbone, mut rows) = (&self.cx.backbone, Vec::new());
        let filter = Filter {
            from_ms: time.start,
            to_ms: time.end,
            kinds: vec![
                Kind::Session,
                Kind::Publisher,
                Kind::Player,
                Kind::Feed,
                Kind::Failover,
                Kind::Traffic,
                Kind::Lost,
            ],
            rooms: batch.iter().map(|it| it.class.room.to_string()).collect(),
            only_room_traffic: true,
            ..Filter::default()
        };
        let mut take = |node: &NodeId, row| rows.push((node.clone(), row));
        let mut coverage = backbone.gather_records(&filter, &mut take).await?;
        let mut serving = BTreeSet::from_iter(rows.iter().map(|(node, _)| node.to_string()));
        serving.extend(batch.iter().flat_map(|it| &it.nodes).cloned());
        let nodes = coverage
            .iter()
            .filter(|it| it.error.is_none() && serving.contains(&*it.node.id));
        let nodes = nodes.map(|it| it.node.clone()).collect();
        let filter = Filter {
            kinds: vec![Kind::Link, Kind::Node],
            ..filter
        };
        let take = |node: &NodeId, row| rows.push((node.clone(), row));
        coverage.extend(backbone.gather_records_of(nodes, &filter, take).await);
        let mut erasures = Vec::new();
        for subject in &batch {
            erasures.extend(
                self.erasures
                    .pending(&subject.class.name())?
                    .iter()
                    .map(|it| it.message()),
            );
        }
        let added = spawn_blocking(move || {
            // A node that was down has not erased them yet.
            rows.retain_mut(|(_, row)| !erasures.iter().any(|it| erase_row(it, row)));
            for subject in &mut batch {
                subject.add(&rows);
                for node in &subject.nodes {
                    let mut own = coverage
                        .iter()
                        .filter(|it| *it.node.id == **node)
                        .peekable();
                    let gone = own.peek().is_none().then(|| GONE.to_owned());
                    let why = gone.or_else(|| own.find_map(|it| it.gap_before(subject.time.end)));
                    subject.missing.extend(why.map(|why| (node.clone(), why)));
                }
            }
            batch
        });
        added
            .await
            .map_err(|why| Error::Unavailable(why.to_string()))
    }

    async fn store_report(&self, mut subject: Subject) -> Result<(), Error> {
        let edges = subject.class.end.iter().flat_map(|end| &end.nodes);
        for node in edges.chain(subject.covered_ms.keys()) {
            if subject
                .covered_ms
                .get(node)
                .is_none_or(|ms| ms + SEAM_MS < subject.time.end)
            {
                subject
                    .missing
                    .entry(node.clone())
                    .or_insert_with(|| STOPPED.into());
            }
        }
        let (id, class) = (subject.class.id(), subject.class);
        let (mut quality, participants) = subject.assessment.finish();
        quality.is_complete = subject.missing.is_empty();
        let missing = subject.missing.into_iter();
        let report = Report {
            tenant: class.tenant.clone(),
            room: class.room.clone(),
            class: class.label(),
            started_ms: class.started_ms,
            ended_ms: subject.time.end,
            assessed_ms: unix_ms(),
            quality,
            participants: first_participants(if class.is_confined {
                Vec::new()
            } else {
                participants
            }),
            missing: missing
                .map(|(node, reason)| MissingRecords { node, reason })
                .collect(),
            waiting: self.webhooks.ids(&class.tenant)?,
        };
        let stored = self.cx.change(|tx| {
            if let Some(mut class) = self.all.get(tx, &id)?
                && let Some(end) = &mut class.end
                && end.quality.as_ref() != Some(&report.quality)
            {
                end.quality = Some(report.quality.clone());
                self.all.save(tx, &id, &class)?;
                self.reports.save(tx, &id, &report)?;
            }
            Ok(())
        });
        stored.await
    }

    /// The reports' events, for the dispatcher.
    pub(crate) fn deliveries(&self) -> Source<'_> {
        let save = |tx: &mut Transaction, it: &Report| Ok(self.reports.save(tx, &it.id(), it)?);
        let poll = stream::repeat(()).then(move |()| async move {
            sleep(DELIVERY_CHECK).await;
            let due = due_deliveries(&self.reports, save, &self.cx, &self.webhooks);
            due.into_iter()
                .filter_map(|it| self.until_erased(it))
                .collect()
        });
        poll.boxed()
    }

    /// A delivery holds its event, for a day if its webhook fails. After an erasure it begins again.
    fn until_erased<'a>(&'a self, delivery: Delivery<'a>) -> Option<Delivery<'a>> {
        let room = Work::room(&**self.reports.view().ok()?.get(&delivery.subject)?);
        let run = async move {
            tokio::select! {
                delivered = delivery.run => return delivered,
                () = self.webhooks.erased(room) => {}
            }
            sleep(ERASURE_APPLIED).await;
            Ok(())
        };
        Some(Delivery {
            run: run.boxed(),
            ..delivery
        })
    }
}

/// A node that crashes before its first row of a class that began at this time has written its last one after the result.
fn first_row_ms(began_ms: u64) -> u64 {
    began_ms.saturating_sub(INTERVAL.as_millis() as u64 + SEAM_MS)
}

/// Whether a row tells about a class of this time.
fn concerns(row: &Row, time: &Range<u64>) -> bool {
    match &row.body {
        Some(Body::Node(_)) => row.start_ms() < time.end && first_row_ms(time.start) < row.at_ms,
        // Only the last row of a closed tab says when it left.
        Some(Body::Session(session)) if session.silent_ms > 0 => {
            let heard_ms = row.at_ms.saturating_sub(session.silent_ms.into());
            row.start_ms().min(heard_ms) < time.end && time.start < row.at_ms
        }
        _ => row.start_ms() < time.end && time.start < row.at_ms,
    }
}

/// The rows of a class that has ended at this time end before the result.
fn last_row_ms(ended_ms: u64) -> u64 {
    ended_ms + 2 * INTERVAL.as_millis() as u64
}

impl Subject {
    /// Takes its own of these rows.
    fn add(&mut self, rows: &[(NodeId, Row)]) {
        let time = self.time.clone();
        let during = rows.iter().filter(|(_, row)| concerns(row, &time));
        let is_own = |row: &Row| *row.room == *self.class.room && *row.tenant == *self.class.tenant;
        let mut own = Vec::from_iter(during.clone().filter(|(_, row)| is_own(row)).cloned());
        for (node, row) in &own {
            self.nodes.insert(node.to_string());
            if let Some(Body::Traffic(sent)) = &row.body {
                self.nodes.insert(sent.to.clone());
            }
        }
        for (node, row) in
            during.filter(|(node, row)| row.room.is_empty() && self.nodes.contains(&**node))
        {
            if row.kind() == Some(Kind::Lost) {
                self.missing
                    .insert(node.to_string(), "it has lost telemetry".into());
            }
            if row.kind() == Some(Kind::Node)
                && let Some(before_ms) = self.covered_ms.insert(node.to_string(), row.at_ms)
                && before_ms.max(time.start) + SEAM_MS < row.start_ms()
            {
                self.missing.insert(node.to_string(), STOPPED.into());
            }
            own.push((node.clone(), row.clone()));
        }
        self.assessment.add(&own);
    }
}

#[cfg(test)]
mod tests {
    use longspan_telemetry::{Node, Session};

    use super::*;

    #[test]
    fn a_class_also_needs_the_nodes_rows_before_it_and_the_last_rows_of_closed_tabs() {
        let node = || Body::Node(Node::default());
        let session = |silent_ms| {
            Body::Session(Session {
                silent_ms,
                ..Session::default()
            })
        };
        for (at_ms, body, expected) in [
            (20_000, node(), false),
            (30_000, node(), true),
            (30_000, session(0), false),
            (60_400, session(0), false),
            (60_400, session(9_000), true),
        ] {
            let row = Row::new(at_ms, 400, None, body);
            assert_eq!(concerns(&row, &(35_000..59_900)), expected, "{row:?}");
        }
    }
}
