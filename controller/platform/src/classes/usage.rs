//! Adds their traffic to the classes that have ended, from the nodes' telemetry.

use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc, time::Duration};

use longspan_api::ClassUsage;
use longspan_clock::unix_ms;
use longspan_core::state::query;
use longspan_store::BULK;
use longspan_telemetry::{Filter, INTERVAL, Kind, usage};
use tokio::time::sleep;

use super::{Classes, class::Class};
use crate::{Error, metering::Amounts};

const ROUND: Duration = Duration::from_secs(5);
const INTERVAL_MS: u64 = INTERVAL.as_millis() as u64;
/// Nodes have written the last row of a class this long after its end, in ms.
const WRITTEN_MS: u64 = 2 * INTERVAL_MS + 2_000;
/// If a node's rows were missing, all are read once more this long after the end.
const RETRY_MS: u64 = 15 * 60_000;

impl Classes {
    /// Runs while this controller leads.
    pub(super) async fn add_usage(&self) {
        loop {
            sleep(ROUND).await;
            let (mut due, now_ms) = (self.live().await.unwrap_or_default(), unix_ms());
            due.retain(|class| {
                class.end.as_ref().is_some_and(|end| {
                    let wait_ms = if end.usage.is_some() {
                        RETRY_MS
                    } else {
                        WRITTEN_MS
                    };
                    now_ms.abs_diff(end.at_ms) >= wait_ms
                })
            });
            for classes in due.chunks(2 * BULK) {
                if let Err(why) = self.measure(classes).await {
                    tracing::debug!(%why, "cannot store the usage of classes");
                    break;
                }
            }
        }
    }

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

    async fn measure(&self, classes: &[Arc<Class>]) -> Result<(), Error> {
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
            to_ms: periods
                .iter()
                .map(|period| period.end() + 1)
                .max()
                .unwrap_or(0),
            kinds: vec![Kind::Room, Kind::Traffic, Kind::Lost],
            rooms: by_room.keys().map(|(_, room)| room.clone()).collect(),
            only_room_traffic: true,
            ..Filter::default()
        };
        let (backbone, mut sums) = (&self.cx.backbone, vec![Amounts::default(); classes.len()]);
        let (prices, mut has_lost) = (backbone.inspect(query::router_overrides).await?, false);
        let gathered = backbone.gather_records(&filter, |node, record| {
            let Some(row) = usage::row(&record) else {
                return has_lost = true;
            };
            let own = by_room
                .get(&(record.tenant, record.room))
                .into_iter()
                .flatten();
            for at in own.filter(|at| periods[**at].contains(&record.at_ms)) {
                sums[*at].add(Amounts::priced(node, &row, &prices));
            }
        });
        let coverage = gathered.await?;
        let is_complete = !has_lost
            && (coverage.iter()).all(|node| {
                node.error.is_none() && node.losing_since_ms.is_none() && node.damaged == 0
            });
        let stored = self.cx.change(|tx| {
            for (id, sum) in classes.iter().map(|class| class.id()).zip(&sums) {
                let Some(mut class) = self.all.get(tx, &id)? else {
                    continue;
                };
                let Some(end) = &mut class.end else { continue };
                end.is_settled = is_complete || end.usage.is_some();
                // Another node may be missing the second time.
                let earlier = end.usage.take().filter(|earlier| {
                    !is_complete
                        && earlier.user_bytes + earlier.backbone_bytes
                            > sum.user_bytes + sum.backbone_bytes
                });
                end.usage = earlier.or(Some(ClassUsage {
                    user_bytes: sum.user_bytes,
                    backbone_bytes: sum.backbone_bytes,
                    fec_bytes: sum.fec_bytes,
                    cost: sum.cost as f64 / 1e9,
                    is_complete,
                }));
                self.all.save(tx, &id, &class)?;
            }
            Ok(())
        });
        stored.await
    }
}
