//! Adds their traffic to the classes that have ended, from the nodes' telemetry.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    sync::Arc,
};

use longspan_core::state::query;
use longspan_telemetry::{Filter, INTERVAL, Kind, Row, usage};

use super::{
    Classes,
    absence::{Share, awaited},
    class::Class,
};
use crate::{Error, metering::Amounts};

const INTERVAL_MS: u64 = INTERVAL.as_millis() as u64;

/// The time by which a row counts: its end, or the end that it would have had without a pause of its node.
fn due_ms(row: &Row) -> u64 {
    match row.span_ms > INTERVAL_MS + INTERVAL_MS / 10 {
        true => row.start_ms() + INTERVAL_MS,
        false => row.at_ms,
    }
}

impl Classes {
    /// The times of a class's rows. One that also covers the room's next class counts there.
    fn period(&self, class: &Class) -> Result<RangeInclusive<u64>, Error> {
        let all = self.all.view()?;
        let ended_ms = class.end.as_ref().map_or(0, |end| end.at_ms);
        let starts = all
            .find(&class.name().to_string())
            // One that has ended earlier was on the other side of a partition.
            .filter(|(_, other)| other.end.as_ref().is_none_or(|end| end.at_ms >= ended_ms))
            .map(|(_, other)| other.started_ms);
        let later = starts.filter(|started_ms| *started_ms > class.started_ms);
        Ok(class.began_ms() + 1..=later.fold(ended_ms + INTERVAL_MS, u64::min))
    }

    /// Reads all nodes for a class without usage, and otherwise those that it awaits.
    pub(super) async fn measure(&self, classes: &[Arc<Class>]) -> Result<(), Error> {
        let periods: Vec<_> = classes
            .iter()
            .map(|class| self.period(class))
            .collect::<Result<_, _>>()?;
        let mut by_room = BTreeMap::<_, Vec<usize>>::new();
        for (at, class) in classes.iter().enumerate() {
            by_room
                .entry((class.tenant.to_string(), class.room.to_string()))
                .or_default()
                .push(at);
        }
        let filter = Filter {
            from_ms: periods
                .iter()
                .map(|period| *period.start())
                .min()
                .unwrap_or(0),
            // A node that was paused writes its row when it wakes.
            to_ms: u64::MAX,
            kinds: vec![Kind::Room, Kind::Traffic, Kind::Lost],
            rooms: by_room.keys().map(|(_, room)| room.clone()).collect(),
            only_room_traffic: true,
            ..Filter::default()
        };
        let backbone = &self.cx.backbone;
        let ends = classes.iter().filter_map(|class| class.end.as_ref());
        let is_new = ends.clone().any(|end| end.usage.is_none());
        let wanted = BTreeSet::from_iter(ends.flat_map(|end| awaited(&end.unmeasured)).cloned());
        let nodes = backbone.inspect(query::view_nodes).await?.into_iter();
        let nodes = nodes.map(|node| node.info);
        let nodes = nodes.filter(|node| is_new || wanted.contains(&*node.id));
        let prices = backbone.inspect(query::router_overrides).await?;
        let mut shares = Vec::from_iter(classes.iter().map(|_| BTreeMap::<_, Share>::new()));
        let mut lossy = BTreeSet::new();
        let gathered = backbone.gather_records_of(nodes.collect(), &filter, |node, record| {
            let Some(row) = usage::row(&record) else {
                if periods.iter().any(|it| record.start_ms() <= *it.end()) {
                    lossy.insert(node.clone());
                }
                return;
            };
            let due_ms = due_ms(&record);
            let own = by_room
                .get(&(record.tenant, record.room))
                .into_iter()
                .flatten();
            for at in own.filter(|at| periods[**at].contains(&due_ms)) {
                let share = shares[*at].entry(node.to_string()).or_default();
                share.amounts.add(Amounts::priced(node, &row, &prices));
                if !row.to.is_empty() {
                    share.receivers.insert(row.to.clone());
                }
            }
        });
        let coverage = gathered.await;
        let ids = Vec::from_iter(classes.iter().map(|class| class.id()));
        let measured = self.update(&ids, |at, end| {
            let read = coverage.iter().filter(|it| it.error.is_none());
            let answers = read.map(|it| {
                let is_whole = !lossy.contains(&it.node.id)
                    && it.losing_since_ms.is_none()
                    && it.damaged == 0
                    && (shares[at].contains_key(&*it.node.id)
                        || it.oldest_ms <= Some(*periods[at].end()));
                (it.node.id.to_string(), is_whole)
            });
            end.add_usage(&shares[at], &answers.collect());
        });
        measured.await
    }
}
