//! Usage reports: of tenants, links and nets from the store, and of rooms from the nodes' records.

use std::{collections::BTreeMap, ops::Range};

use longspan_api::{IncompleteNode, UsageGrouping, UsageReport, UsageRow};
use longspan_proto::ids::Tenant;
use longspan_store::archive::Query;
use longspan_telemetry::{Filter, INTERVAL, Kind, usage};
use tokio::sync::Semaphore;

use super::{
    Metering,
    calendar::month_start,
    ledger,
    totals::{Amounts, Totals},
    why_uncollected,
};
use crate::Error;
use longspan_clock::unix_ms;
use longspan_core::state::query;

/// Reports that are computed at once; further ones wait. Each may hold a month's totals in memory.
static REPORTS: Semaphore = Semaphore::const_new(2);

/// A node that goes down may still have the usage of this time before, in ms.
const UNCOLLECTED_MS: u64 = 60_000;

impl Metering {
    /// The usage of one tenant or of all. By default the period is from the start of the month until now. A tenant that
    /// asks for its own (`is_own`) gets nothing from before its creation, which may be a predecessor's.
    pub async fn usage_report(
        &self,
        (from_ms, to_ms): (Option<u64>, Option<u64>),
        by: UsageGrouping,
        (tenant, is_own): (Option<&Tenant>, bool),
    ) -> Result<UsageReport, Error> {
        let _turn = REPORTS.acquire().await;
        let (now_ms, has_end) = (unix_ms(), to_ms.is_some());
        let to_ms = to_ms.unwrap_or(now_ms + 1);
        let month_ms = month_start(to_ms.saturating_sub(1).min(now_ms), 0);
        let wanted = from_ms.unwrap_or(month_ms)..to_ms;
        if wanted.is_empty() {
            return Err(Error::Invalid(
                "the period must start before it ends".into(),
            ));
        }
        let created_ms = match tenant.filter(|_| is_own) {
            Some(tenant) => self.tenants.get(tenant).await?.created_ms,
            None => 0,
        };
        let own = wanted.start.max(created_ms).min(wanted.end)..wanted.end;
        if by == UsageGrouping::Room {
            return self.room_report(own, tenant).await;
        }
        if has_end {
            ledger::check_boundaries(&wanted, now_ms)?;
        }
        let period = ledger::stored_period(wanted, now_ms);
        let own = match created_ms < period.end {
            true => ledger::stored_period(own, now_ms).start.max(period.start)..period.end,
            false => period.end..period.end,
        };
        let totals = self.old_days.totals(&self.ledger, own, now_ms).await?;
        let elapsed_ms = period.end.min(now_ms).saturating_sub(period.start);
        let mut nodes = self.cx.backbone.inspect(query::view_members).await?;
        let handed_over = self.cx.backbone.inspect(query::handed_over).await?;
        nodes.retain(|node| {
            !handed_over.contains(node.info.id.as_str())
                && period.end + usage::MAX_AGE_MS > now_ms
                && node.down_ms < Some(period.end + UNCOLLECTED_MS)
        });
        let incomplete = nodes.iter().filter_map(|node| {
            Some(IncompleteNode {
                node: node.info.id.to_string(),
                reason: why_uncollected(node)?.to_owned(),
            })
        });
        Ok(UsageReport {
            from_ms: period.start,
            to_ms: period.end,
            rows: rows(totals, &by, tenant, elapsed_ms),
            by,
            incomplete: incomplete.collect(),
        })
    }

    async fn room_report(
        &self,
        period: Range<u64>,
        tenant: Option<&Tenant>,
    ) -> Result<UsageReport, Error> {
        // As in the totals, a record counts by the middle of its span.
        let half_ms = INTERVAL.as_millis() as u64 / 2;
        let filter = Filter {
            from_ms: period.start.saturating_add(half_ms),
            to_ms: period.end.saturating_add(half_ms),
            kinds: vec![Kind::Room, Kind::Traffic, Kind::Lost],
            tenant: tenant.map(Tenant::to_string).unwrap_or_default(),
            ..Filter::default()
        };
        let prices = self.cx.backbone.inspect(query::router_overrides).await?;
        let (mut rooms, mut incomplete) = (BTreeMap::<_, Amounts>::new(), BTreeMap::new());
        let erased = self.erasures.erased_rooms().await?;
        let lost = || "it has lost records".to_owned();
        let gathered =
            self.cx
                .backbone
                .gather_records(&filter, |node, record| match usage::row(&record) {
                    Some(_) if record.room.is_empty() || erased.covers(&record) => {}
                    Some(row) => {
                        let sum = rooms.entry((record.tenant, record.room)).or_default();
                        sum.add(Amounts::priced(node, &row, &prices));
                    }
                    None => drop(incomplete.insert(node.to_string(), lost())),
                });
        let coverage = gathered.await?;
        let oldest_ms = coverage.iter().filter_map(|it| it.oldest_ms).min();
        let from_ms = oldest_ms.unwrap_or(0).clamp(period.start, period.end);
        let classes = &self.recordings.classes;
        for node in classes
            .nodes(Query::of(tenant, None), from_ms, period.end)
            .await?
        {
            if coverage.iter().all(|it| *it.node.id != *node) {
                incomplete.insert(
                    node,
                    "it has served classes, and is down or was removed".into(),
                );
            }
        }
        for it in coverage {
            let is_losing = it.losing_since_ms.is_some_and(|since| since < period.end);
            let reason = it.error.or((is_losing || it.damaged > 0).then(lost));
            incomplete.extend(reason.map(|reason| (it.node.id.to_string(), reason)));
        }
        for node in self.cx.backbone.inspect(query::view_members).await? {
            if why_uncollected(&node).is_some()
                && node
                    .info
                    .tenant_edge
                    .is_none_or(|it| tenant.is_none_or(|own| **own == *it.tenant))
            {
                let reason = || "it is down".to_owned();
                incomplete
                    .entry(node.info.id.to_string())
                    .or_insert_with(reason);
            }
        }
        let mut sizes = (self.recordings)
            .sizes(Some(&Vec::from_iter(rooms.keys().cloned())))
            .await?;
        sizes.retain(|(owner, _), _| tenant.is_none_or(|tenant| tenant.as_str() == owner));
        for key in sizes.keys() {
            rooms.entry(key.clone()).or_default();
        }
        let rows = rooms.into_iter().map(|(key, amounts)| UsageRow {
            recording_bytes: Some(sizes.get(&key).copied().unwrap_or(0)),
            tenant: Some(key.0),
            room: Some(key.1),
            ..with_users(amounts)
        });
        let incomplete = incomplete.into_iter();
        let incomplete = incomplete.map(|(node, reason)| IncompleteNode { node, reason });
        Ok(UsageReport {
            from_ms,
            to_ms: period.end,
            by: UsageGrouping::Room,
            rows: rows.collect(),
            incomplete: incomplete.collect(),
        })
    }
}

/// The rows of tenants, links or nets, for totals over `period_ms`.
pub(super) fn rows(
    mut totals: Totals,
    by: &UsageGrouping,
    tenant: Option<&Tenant>,
    period_ms: u64,
) -> Vec<UsageRow> {
    if let Some(tenant) = tenant {
        totals.tenants.retain(|key, _| key.0 == tenant.as_str());
        totals.links.clear();
    }
    match by {
        UsageGrouping::Link => {
            let row = |((from, to, net), amounts)| UsageRow {
                from: Some(from),
                to: Some(to),
                net: Some(net),
                ..traffic(amounts)
            };
            totals.links.into_iter().map(row).collect()
        }
        UsageGrouping::Net => {
            let mut nets = BTreeMap::<&String, Amounts>::new();
            for ((_, net), amounts) in totals.tenants.iter().filter(|(key, _)| !key.1.is_empty()) {
                nets.entry(net).or_default().add(*amounts);
            }
            let row = |(net, amounts): (&String, _)| UsageRow {
                net: Some(net.clone()),
                p95_mbps: (tenant.is_none()).then(|| totals.p95_bps(net, period_ms).round() / 1e6),
                ..traffic(amounts)
            };
            nets.into_iter().map(row).collect()
        }
        _ => {
            let row = |(tenant, amounts): (String, Amounts)| UsageRow {
                recording_gb_hours: Some(amounts.byte_hours as f64 / 1e9),
                recording_bytes: Some(totals.stored.get(&tenant).copied().unwrap_or(0)),
                tenant: Some(tenant),
                ..with_users(amounts)
            };
            totals.by_tenant().into_iter().map(row).collect()
        }
    }
}

fn traffic(amounts: Amounts) -> UsageRow {
    UsageRow {
        backbone_bytes: amounts.backbone_bytes,
        fec_bytes: amounts.fec_bytes,
        cost: amounts.cost as f64 / 1e9,
        ..UsageRow::default()
    }
}

fn with_users(amounts: Amounts) -> UsageRow {
    UsageRow {
        participant_minutes: Some((amounts.participant_ms / 60) as f64 / 1e3),
        user_bytes: Some(amounts.user_bytes),
        transcoded_minutes: Some((amounts.transcoded_ms / 60) as f64 / 1e3),
        ..traffic(amounts)
    }
}
