//! `longspan netcheck`: whether this machine reaches the backbone, as a node on it must.
//!
//! * [`targets`]: whom to reach; [`udp`]: the way to a relay, by [`packet`]s that need no certificate.

mod packet;
mod targets;
mod udp;

use std::{collections::BTreeSet, path::PathBuf};

use longspan_command::{Context, Failure, Format, Outcome, output};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use self::{
    targets::{Controller, Relay, Targets},
    udp::Found,
};

/// A clock that is further off than this confuses certificates and tokens.
const CLOCK_MS: f64 = 30_000.0;

/// Check connectivity from this machine to relays (UDP) and controllers (TCP)
///
/// Reports round-trip time, packet loss and path MTU for each relay. If anything is blocked, lists the ports to open
/// and exits with 1.
#[derive(Debug, clap::Args)]
pub struct Netcheck {
    /// Query the controllers as the relay or edge with this configuration, which need not be running (default: use the
    /// operator API)
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

pub async fn run(netcheck: &Netcheck, context: &Context) -> Outcome {
    let Targets {
        controllers,
        relays,
    } = match &netcheck.config {
        Some(file) => targets::from_node(file).await?,
        None => targets::from_api(context).await?,
    };
    let mut problems = Problems::default();
    let mut rows: Vec<Value> = controllers
        .iter()
        .map(|controller| controller_row(controller, &mut problems))
        .collect();
    for (relay, found) in measure(relays).await {
        rows.extend(relay_rows(&relay, found, &mut problems));
    }
    let columns = [
        ("NODE", "/node"),
        ("REGION", "/region"),
        ("ADDRESS", "/address"),
        ("PROTOCOL", "/over"),
        ("STATE", "/state"),
        ("RTT MS", "/rtt_ms"),
        ("LOSS %", "/loss"),
        ("MTU", "/mtu"),
        ("CLOCK OFFSET MS", "/clock_ms"),
    ];
    if context.format != Format::Json {
        for row in &mut rows {
            if let Some(loss) = row["loss"].as_f64() {
                row["loss"] = format!("{:.1}", 100.0 * loss).into();
            }
        }
    }
    output::list(context.format, &rows, &columns)?;
    problems.outcome(rows.len())
}

/// Relays with what was found at each of their addresses.
async fn measure(relays: Vec<Relay>) -> Vec<(Relay, Vec<Result<Found, String>>)> {
    let mut tasks = JoinSet::new();
    for (place, relay) in relays.into_iter().enumerate() {
        tasks.spawn(async move {
            let mut found = Vec::new();
            // One that does not run reaches nobody.
            for address in relay.addresses.iter().filter(|_| relay.up) {
                found.push(
                    udp::measure(*address)
                        .await
                        .map_err(|error| error.to_string()),
                );
            }
            (place, relay, found)
        });
    }
    let mut measured = tasks.join_all().await;
    measured.sort_by_key(|(place, ..)| *place);
    measured
        .into_iter()
        .map(|(_, relay, found)| (relay, found))
        .collect()
}

fn controller_row(controller: &Controller, problems: &mut Problems) -> Value {
    let Controller {
        url,
        reached,
        clock_ms,
    } = controller;
    if let Err(why) = reached {
        problems.others.push(format!("{url}: {why}"));
    }
    if let Some(ahead) = clock_ms.filter(|ahead| ahead.abs() > CLOCK_MS) {
        let side = if ahead < 0.0 { "ahead of" } else { "behind" };
        problems.others.push(format!(
            "this machine's clock is {:.0} s {side} that of {url}; run timedatectl set-ntp true",
            ahead.abs() / 1_000.0
        ));
    }
    json!({
        "node": "controller",
        "address": url,
        "over": "tcp",
        "state": if reached.is_ok() { "reached" } else { "not reached" },
        "rtt_ms": reached.as_ref().ok().map(|rtt| tenths(rtt.as_secs_f64() * 1_000.0)),
        "clock_ms": clock_ms.map(tenths),
        "why": reached.as_ref().err(),
    })
}

fn relay_rows(
    relay: &Relay,
    found: Vec<Result<Found, String>>,
    problems: &mut Problems,
) -> Vec<Value> {
    let row = |address: Option<String>, state: &str| {
        json!({
            "node": relay.id, "region": relay.region, "address": address, "over": "udp", "state": state,
        })
    };
    if !relay.up {
        return vec![row(
            relay.addresses.first().map(ToString::to_string),
            "down",
        )];
    }
    if relay.addresses.is_empty() {
        problems.others.push(format!(
            "{} advertises no address: set its quic.advertise",
            relay.id
        ));
        return vec![row(None, "no address")];
    }
    let is_reached = found
        .iter()
        .any(|found| matches!(found, Ok(Found::Reached { .. })));
    let rows = relay.addresses.iter().zip(found).map(|(address, found)| {
        let shown = Some(address.to_string());
        match found {
            Ok(Found::Reached { summary, mtu }) => {
                let mut row = row(shown, "reached");
                row["rtt_ms"] = tenths(summary.rtt.as_secs_f64() * 1_000.0).into();
                row["loss"] = summary.loss.into();
                row["mtu"] = mtu.into();
                row
            }
            Ok(Found::Refused) => {
                if !is_reached {
                    problems.others.push(format!(
                        "nothing is listening on UDP {address} ({})",
                        relay.id
                    ));
                }
                row(shown, "refused")
            }
            Ok(Found::Silent) => {
                if !is_reached {
                    problems.blocked.insert(address.to_string());
                }
                row(shown, "blocked")
            }
            Err(why) => {
                if !is_reached {
                    problems
                        .others
                        .push(format!("{address} ({}): {why}", relay.id));
                }
                let mut row = row(shown, "not reached");
                row["why"] = why.into();
                row
            }
        }
    });
    rows.collect()
}

fn tenths(ms: f64) -> f64 {
    (ms * 10.0).round() / 10.0 + 0.0
}

/// What is in the way.
#[derive(Debug, Default)]
struct Problems {
    /// Addresses to which UDP does not pass.
    blocked: BTreeSet<String>,
    others: Vec<String>,
}

impl Problems {
    fn outcome(mut self, rows: usize) -> Outcome {
        if rows == 0 {
            return Err(Failure::failed("found no controller or node to check"));
        }
        if !self.blocked.is_empty() {
            let addresses: Vec<String> = self.blocked.into_iter().collect();
            self.others.push(format!(
                "UDP is blocked to {}: open these ports in the firewalls on both sides, in both directions",
                addresses.join(", ")
            ));
        }
        match self.others.is_empty() {
            true => Ok(()),
            false => Err(Failure::failed(self.others.join("; "))),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{packet::Summary, *};

    fn relay(addresses: &[&str]) -> Relay {
        Relay {
            id: "sg-relay-1".to_owned(),
            region: "sg".to_owned(),
            up: true,
            addresses: addresses
                .iter()
                .map(|at| at.parse().expect("an address"))
                .collect(),
        }
    }

    #[test]
    fn a_relay_is_reached_if_one_of_its_addresses_is() {
        let reached = Found::Reached {
            summary: Summary {
                rtt: Duration::from_micros(12_340),
                loss: 0.0,
            },
            mtu: 1_500,
        };
        let both = relay(&["203.0.113.1:7443", "198.51.100.1:7443"]);
        let mut problems = Problems::default();
        let rows = relay_rows(&both, vec![Ok(Found::Silent), Ok(reached)], &mut problems);
        assert_eq!(
            (&rows[0]["state"], &rows[1]["rtt_ms"]),
            (&json!("blocked"), &json!(12.3))
        );
        assert_eq!(problems.outcome(2), Ok(()));

        let mut problems = Problems::default();
        relay_rows(
            &both,
            vec![Ok(Found::Silent), Ok(Found::Refused)],
            &mut problems,
        );
        let why = problems.outcome(2).expect_err("blocked").to_string();
        for part in [
            "blocked to 203.0.113.1:7443:",
            "nothing is listening on UDP 198.51.100.1:7443",
        ] {
            assert!(why.contains(part), "{why}");
        }
    }

    #[test]
    fn what_is_down_is_not_blocked() {
        let mut problems = Problems::default();
        let down = Relay {
            up: false,
            ..relay(&["203.0.113.1:7443"])
        };
        assert_eq!(
            relay_rows(&down, Vec::new(), &mut problems)[0]["state"],
            "down"
        );
        assert_eq!(problems.outcome(1), Ok(()));
    }

    #[test]
    fn a_clock_that_is_off_is_told() {
        let mut problems = Problems::default();
        let controller = Controller {
            url: "https://ctl:7440".to_owned(),
            reached: Ok(Duration::from_millis(3)),
            clock_ms: Some(90_000.0),
        };
        controller_row(&controller, &mut problems);
        let why = problems.outcome(1).expect_err("off").to_string();
        assert!(why.contains("90 s behind"), "{why}");
    }
}
