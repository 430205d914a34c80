//! `longspan room why`

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use longspan_api::{Cause, Diagnosis};
use longspan_command::{Context, Outcome, output, table};

use super::{printable, room_name::Name, usage::date};

const DAY_S: i64 = 86_400;
/// The viewers in the table. JSON has more.
const MAX_ROWS: usize = 30;

/// Explain why a viewer's video was interrupted, or show a room's quality report
///
/// Gathers the records of all nodes, and names the cause: the publisher, a link, a failover, an overloaded node, or
/// the viewer's own connection. The last 10 s are not recorded yet.
#[derive(Debug, clap::Args)]
pub struct Why {
    #[command(flatten)]
    room: Name,
    /// The viewer's identity [default: all viewers]
    #[arg(long, value_name = "IDENTITY")]
    member: Option<String>,
    /// When it happened: 19:12 (the most recent one, in UTC), 19:12+08:00, 2026-03-02T19:12+08:00, or 15m for 15
    /// minutes ago [default: until now]
    #[arg(long, value_name = "TIME", value_parser = |text: &str| time(text, SystemTime::now()))]
    at: Option<u64>,
    /// How much time to examine around --at, up to 3h [default: 2m with --at, otherwise 10m]
    #[arg(long, value_name = "DURATION", value_parser = output::duration)]
    window: Option<Duration>,
}

pub async fn run(options: Why, context: &Context) -> Outcome {
    let at_ms = options.at.map(|it| it.to_string());
    let window_ms = options.window.map(|it| it.as_millis().to_string());
    let query = [
        ("member", options.member.as_deref()),
        ("at_ms", at_ms.as_deref()),
        ("window_ms", window_ms.as_deref()),
    ];
    let response = context
        .api()?
        .get(&options.room.path_with("/why", &query))
        .await?;
    printable::show_whole(context.format, response, &["missing"], show)
}

fn show(why: Diagnosis) -> String {
    let mut text = format!("{}\n", why.summary);
    if why.member.is_none() && why.viewers > 0 {
        let seconds = |ms: u64| format!("{:.1} s", ms as f64 / 1e3);
        text += "\n";
        text += &table! { it in &why.members[..why.members.len().min(MAX_ROWS)];
            "MEMBER" => it.member,
            "EDGES" => output::join(&it.edges, ", "),
            "PROTOCOLS" => output::join(&it.protocols, ", "),
            "WATCHED" => seconds(it.watched_ms),
            "INTERRUPTED" => seconds(it.interrupted_ms),
            "CAUSE" => (it.cause != Cause::None).then_some(&it.cause),
            "AT FAULT" => it.culprit,
            "ENDED" => it.ended,
        };
        if why.viewers > MAX_ROWS {
            text += &format!("and {} more\n", why.viewers - MAX_ROWS);
        }
    }
    if !why.evidence.is_empty() {
        text += "\n";
        text += &table! { it in &why.evidence;
            "FROM" => output::utc_time(it.from_ms),
            "UNTIL" => output::utc_time(it.to_ms),
            "NODE" => it.node,
            "EVIDENCE" => it.text,
        };
    }
    if !why.missing.is_empty() {
        text += "\nThe answer may be incomplete, because records are missing:\n";
    }
    text.extend(
        why.missing
            .iter()
            .map(|it| format!("  {}: {}\n", it.node, it.reason)),
    );
    text
}

/// Parses `--at` into Unix ms.
fn time(text: &str, now: SystemTime) -> Result<u64, String> {
    let now_s = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() as i64;
    let at_s = match output::duration(text) {
        Ok(ago) => Some(now_s - ago.as_secs().min(now_s as u64) as i64),
        Err(_) => clock_time(text, now_s),
    };
    let at_ms = at_s.and_then(|it| u64::try_from(it * 1_000).ok());
    at_ms.ok_or_else(|| {
        "expected a time such as 19:12, 19:12+08:00, 2026-03-02T19:12Z or 15m".into()
    })
}

fn clock_time(text: &str, now_s: i64) -> Option<i64> {
    let seconds = |text: &str| Some(date(text)?.duration_since(UNIX_EPOCH).ok()?.as_secs() as i64);
    match text.find(':')? {
        // A time of day is the same on every date. On this one, no offset leads to a time before 1970.
        2 => Some(now_s - (now_s - seconds(&format!("1970-01-02T{text}"))?).rem_euclid(DAY_S)),
        _ => seconds(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_of_day_is_the_most_recent_one() {
        let now = humantime::parse_rfc3339("2026-03-02T12:00:00Z").unwrap();
        for (text, expected) in [
            ("11:59:30", "2026-03-02T11:59:30Z"),
            ("19:12", "2026-03-01T19:12:00Z"),
            ("19:12+08:00", "2026-03-02T11:12:00Z"),
            ("2026-02-27 19:12-05:00", "2026-02-28T00:12:00Z"),
            ("2026-02-27T19:12:01Z", "2026-02-27T19:12:01Z"),
            ("15m", "2026-03-02T11:45:00Z"),
        ] {
            assert_eq!(
                time(text, now).map(output::utc_time).as_deref(),
                Ok(expected),
                "{text}"
            );
        }
        for text in ["", "25:00", "19", "19:12+8", "yesterday"] {
            assert!(time(text, now).is_err(), "{text}");
        }
    }
}
