//! `longspan usage`

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chrono::{DateTime, FixedOffset};
use clap::Args;
use longspan_api::{UsageGrouping, UsageReport, UsageRow};
use longspan_command::{Context, Failure, Outcome, output, table};

use super::{changes::with_query, printable};

/// Report the usage of tenants, rooms, links or networks
///
/// A TIME is a month (2026-11), a day (2026-11-24) or a time (2026-11-24T08:00) in UTC, a time with an offset
/// (2026-11-24T08:00+08:00), or a duration before now (24h).
#[derive(Debug, Args)]
pub struct Options {
    /// Start of the period [default: the start of the month in which it ends]
    #[arg(long, value_name = "TIME", value_parser = time)]
    from: Option<u64>,
    /// End of the period, which is not included [default: now]
    #[arg(long, value_name = "TIME", value_parser = time)]
    to: Option<u64>,
    /// What a row stands for
    #[arg(long, default_value = "tenant", value_parser = ["tenant", "room", "link", "net"])]
    by: String,
    /// Report only this tenant [default: that of the app token, or all]
    #[arg(long)]
    tenant: Option<String>,
    /// Print CSV, for programs
    #[arg(long)]
    csv: bool,
    /// Print CSV for Excel, with a byte order mark and readable times
    #[arg(long, conflicts_with = "csv")]
    excel: bool,
}

/// The options that limit a list of history to a period.
#[derive(Debug, Args)]
pub struct Period {
    /// List only from this time on: 2026-11, 2026-11-24, 2026-11-24T08:00 (UTC), 2026-11-24T08:00+08:00 or 24h (ago)
    #[arg(long, value_name = "TIME", value_parser = time)]
    from: Option<u64>,
    /// List only before this time
    #[arg(long, value_name = "TIME", value_parser = time)]
    to: Option<u64>,
}

impl Period {
    /// The values of `from_ms` and `to_ms`.
    pub fn parameters(&self) -> [Option<String>; 2] {
        [self.from, self.to].map(|at_ms| at_ms.map(|at_ms| at_ms.to_string()))
    }
}

pub async fn run(options: Options, context: &Context) -> Outcome {
    let [from, to] = [options.from, options.to].map(|ms| ms.map(|it| it.to_string()));
    let query = [
        ("from_ms", from.as_deref()),
        ("to_ms", to.as_deref()),
        ("by", Some(&options.by)),
        ("tenant", options.tenant.as_deref()),
        ("format", options.csv.then_some("csv")),
    ];
    let route = if options.excel {
        "/usage.csv"
    } else {
        "/usage"
    };
    let (api, path) = (context.api()?, with_query(route, &query));
    match options.csv || options.excel {
        true => {
            let csv = api.text(&path).await?;
            output::print(&csv)?;
            // The column `complete` is the last but one.
            match csv
                .lines()
                .any(|row| row.rsplit(',').nth(1) == Some("false"))
            {
                true => Err(Failure::unconfirmed(
                    "the usage of some nodes is missing; the report without --csv names them",
                )),
                false => Ok(()),
            }
        }
        false => printable::show_whole(
            context.format,
            api.get(&path).await?,
            &["incomplete"],
            render,
        ),
    }
}

fn render(report: UsageReport) -> String {
    let gb = |bytes: u64| format!("{:.3}", bytes as f64 / 1e9);
    let cost = |row: &UsageRow| format!("{:.2}", row.cost);
    let minutes = |minutes: Option<f64>| minutes.map(|it| format!("{it:.1}"));
    let table = match report.by {
        UsageGrouping::Room => table! { row in &report.rows;
            "TENANT" => row.tenant,
            "ROOM" => row.room,
            "PARTICIPANT MIN" => minutes(row.participant_minutes),
            "TO USERS GB" => row.user_bytes.map(gb),
            "BACKBONE GB" => gb(row.backbone_bytes),
            "FEC GB" => gb(row.fec_bytes),
            "COST" => cost(row),
            "TRANSCODED MIN" => minutes(row.transcoded_minutes),
            "RECORDINGS GB" => row.recording_bytes.map(gb),
        },
        UsageGrouping::Link => table! { row in &report.rows;
            "FROM" => row.from,
            "TO" => row.to,
            "NET" => row.net,
            "BACKBONE GB" => gb(row.backbone_bytes),
            "FEC GB" => gb(row.fec_bytes),
            "COST" => cost(row),
        },
        UsageGrouping::Net => table! { row in &report.rows;
            "NET" => row.net,
            "BACKBONE GB" => gb(row.backbone_bytes),
            "FEC GB" => gb(row.fec_bytes),
            "COST" => cost(row),
            "P95 MBIT/S" => row.p95_mbps,
        },
        _ => table! { row in &report.rows;
            "TENANT" => row.tenant,
            "PARTICIPANT MIN" => minutes(row.participant_minutes),
            "TO USERS GB" => row.user_bytes.map(gb),
            "BACKBONE GB" => gb(row.backbone_bytes),
            "FEC GB" => gb(row.fec_bytes),
            "COST" => cost(row),
            "TRANSCODED MIN" => minutes(row.transcoded_minutes),
            "RECORDINGS GB" => row.recording_bytes.map(gb),
            "GB-HOURS" => row.recording_gb_hours,
        },
    };
    let [from, to] = [report.from_ms, report.to_ms].map(output::utc_time);
    let mut text = format!("From {from} to {to}\n{table}");
    for it in &report.incomplete {
        text += &format!("Usage of {} may be missing: {}\n", it.node, it.reason);
    }
    text
}

/// Parses a TIME as Unix ms.
fn time(text: &str) -> Result<u64, String> {
    let at = match output::duration(text) {
        Ok(ago) => SystemTime::now().checked_sub(ago),
        Err(_) => date(text),
    };
    let since_1970 = at.and_then(|it| it.duration_since(UNIX_EPOCH).ok());
    since_1970.map(|it| it.as_millis() as u64).ok_or_else(|| {
        "expected a time such as 2026-11, 2026-11-24, 2026-11-24T08:00, 2026-11-24T08:00+08:00 or 24h".into()
    })
}

/// RFC 3339, whose end may be left out from the day on.
pub(super) fn date(text: &str) -> Option<SystemTime> {
    const EPOCH: &str = "1970-01-01T00:00:00";
    let sign = text.rfind(['+', '-']).filter(|at| *at > "1970-01-01".len());
    let (local, offset) = text.split_at(sign.unwrap_or(text.trim_end_matches('Z').len()));
    let rest = EPOCH
        .get(local.len().min(EPOCH.len())..)
        .filter(|it| !it.starts_with(char::is_numeric));
    let offset = if sign.is_some() { offset } else { "Z" };
    let time = format!("{local}{}{offset}", rest?);
    let time: DateTime<FixedOffset> = time.parse().ok()?;
    Some(UNIX_EPOCH + Duration::from_millis(time.timestamp_millis().try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_utc_unless_they_have_an_offset() {
        for (text, utc) in [
            ("2026-11", "2026-11-01T00:00:00Z"),
            ("2026-11-24", "2026-11-24T00:00:00Z"),
            ("2026-11-24 08:30", "2026-11-24T08:30:00Z"),
            ("2026-11-24T08:30:15Z", "2026-11-24T08:30:15Z"),
            ("2026-11-24T00:00+08:00", "2026-11-23T16:00:00Z"),
            ("2026-11-24T00:00+0800", "2026-11-23T16:00:00Z"),
            ("2026-11-24T08:30:15.000Z", "2026-11-24T08:30:15Z"),
            ("2026-11-24T00:00-03:30", "2026-11-24T03:30:00Z"),
        ] {
            assert_eq!(time(text).map(output::utc_time).as_deref(), Ok(utc));
        }
        for odd in [
            "",
            "2026-1",
            "2026-02-30",
            "2026-11-24T00:00+8",
            "1960-01",
            "今天",
            "99999d",
        ] {
            assert!(time(odd).is_err(), "{odd}");
        }
    }
}
