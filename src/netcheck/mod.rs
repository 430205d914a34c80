//! `longspan netcheck`: whether this machine reaches the backbone, as a node on it must.
//!
//! * [`targets`]: whom to reach; [`relay`]: one relay on one net; [`udp`]: the UDP path to a relay,
//!   by [`packet`]s that need no certificate.

mod packet;
mod relay;
mod targets;
mod udp;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::PathBuf,
};

use longspan_api::{NodeNet, Transport};
use longspan_command::{Context, Failure, Format, Outcome, output};
use longspan_proto::ids::Net;
use serde_json::{Value, json};

use self::{
    relay::{Check, State},
    targets::{Controller, Relay, Targets},
};

/// A clock that is further off than this confuses certificates and tokens.
const CLOCK_MS: f64 = 30_000.0;

/// Check connectivity from this machine to relays (UDP and TCP) and controllers (TCP)
///
/// Reports round-trip time, packet loss and path MTU for each relay, network and transport. If a relay or
/// controller is unreachable, lists its addresses and exits with 1. A relay that responds only over TCP is a
/// warning.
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
        own_nets,
    } = match &netcheck.config {
        Some(file) => targets::from_node(file).await?,
        None => targets::from_api(context).await?,
    };
    let mut problems = Problems::default();
    let mut rows: Vec<Value> = controllers
        .iter()
        .map(|controller| controller_row(controller, &mut problems))
        .collect();
    for (relay, net, checks) in measure(&relays, own_nets.as_ref()).await {
        rows.extend(relay_rows(relay, net, &checks));
        problems.add(
            relay,
            net,
            &checks,
            own_nets.is_some() || net.net == Net::internet(),
        );
    }
    let columns = [
        ("NODE", "/node"),
        ("REGION", "/region"),
        ("NET", "/net"),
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

/// The checks of each relay on each of its nets.
async fn measure<'a>(
    relays: &'a [Relay],
    own_nets: Option<&BTreeMap<Net, IpAddr>>,
) -> Vec<(&'a Relay, &'a NodeNet, Vec<Check>)> {
    let mut tasks = Vec::new();
    for relay in relays {
        for net in &relay.nets {
            let source = own_nets.and_then(|own| own.get(&net.net)).copied();
            let (checked, other_ips) = (net.clone(), relay.other_ips.clone());
            let check = async move { relay::check(&checked, source, &other_ips).await };
            tasks.push((relay, net, relay.up.then(|| tokio::spawn(check))));
        }
    }
    let mut measured = Vec::new();
    for (relay, net, task) in tasks {
        let checks = match task {
            Some(task) => task.await.unwrap_or_default(),
            None => Vec::new(),
        };
        measured.push((relay, net, checks));
    }
    measured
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

fn relay_rows(relay: &Relay, net: &NodeNet, checks: &[Check]) -> Vec<Value> {
    let row = |address: Option<&String>, over: &str, state: &str| {
        json!({
            "node": relay.id, "region": relay.region, "net": net.net, "address": address, "over": over,
            "state": state,
        })
    };
    if checks.is_empty() {
        let state = if relay.up { "no address" } else { "down" };
        return vec![row(net.addresses.first(), "udp", state)];
    }
    let rows = checks.iter().map(|check| {
        let row = |state| row(Some(&check.address), check.transport.as_str(), state);
        let with_why = |state, why: String| {
            let mut row = row(state);
            row["why"] = why.into();
            row
        };
        match &check.state {
            State::Reached { rtt, loss, mtu } => {
                let mut row = row("reached");
                row["rtt_ms"] = tenths(rtt.as_secs_f64() * 1_000.0).into();
                row["loss"] = json!(loss);
                row["mtu"] = json!(mtu);
                row
            }
            State::Refused => row("refused"),
            State::Blocked => row("blocked"),
            State::Stale(actual) => with_why("stale", format!("it responds at {actual}")),
            State::Failed(why) => with_why("not reached", why.clone()),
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
    /// Addresses that answer on neither UDP nor TCP.
    blocked: BTreeSet<String>,
    others: Vec<String>,
    /// These do not fail the check.
    warnings: Vec<String>,
}

impl Problems {
    /// `is_required`: this machine is known to be on the net.
    fn add(&mut self, relay: &Relay, net: &NodeNet, checks: &[Check], is_required: bool) {
        let name = output::with_net(&relay.id, &net.net);
        let is_reached = |transport| {
            checks
                .iter()
                .any(|it| it.transport == transport && it.is_reached())
        };
        if !relay.up || is_reached(Transport::Udp) {
            return;
        }
        let warning = if net.addresses.is_empty() {
            format!(
                "{name} advertises no address, so only nodes that it can dial have a link with it"
            )
        } else if is_reached(Transport::Tcp) {
            format!(
                "UDP does not reach {name}, so the link uses TCP; open its UDP port for lower latency"
            )
        } else if !is_required {
            format!("{name} is unreachable; this machine may not be on that network")
        } else {
            let udp = checks.iter().filter(|it| it.transport == Transport::Udp);
            return udp.for_each(|check| self.add_failure(&name, check));
        };
        self.warnings.push(warning);
    }

    fn add_failure(&mut self, name: &str, Check { address, state, .. }: &Check) {
        match state {
            State::Reached { .. } => {}
            State::Blocked => _ = self.blocked.insert(address.clone()),
            State::Refused => self.others.push(format!("nothing is listening on UDP {address} ({name})")),
            State::Stale(actual) => self.others.push(format!(
                "{name} advertises {address}, but responds at {actual}: correct its quic.advertise or DNS record"
            )),
            State::Failed(why) => self.others.push(format!("{address} ({name}): {why}")),
        }
    }

    fn outcome(mut self, rows: usize) -> Outcome {
        for warning in &self.warnings {
            eprintln!("longspan: warning: {warning}");
        }
        if rows == 0 {
            return Err(Failure::failed("found no controller or node to check"));
        }
        if !self.blocked.is_empty() {
            let addresses: Vec<String> = self.blocked.into_iter().collect();
            self.others.push(format!(
                "no answer on UDP or TCP from {}: a firewall blocks the port, a line is down, or the relay is behind \
                 NAT, which is fine if longspan link ls shows its links as up",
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

    use super::*;

    const REACHED: State = State::Reached {
        rtt: Duration::from_micros(12_340),
        loss: None,
        mtu: None,
    };

    /// The rows and problems of a relay with these results.
    fn judge(
        up: bool,
        is_required: bool,
        results: &[(&str, &str, State)],
    ) -> (Vec<Value>, Problems) {
        let checks = results.iter().map(|(address, transport, state)| Check {
            address: (*address).to_owned(),
            transport: (*transport).into(),
            state: state.clone(),
        });
        let checks: Vec<Check> = checks.collect();
        let net = NodeNet {
            net: Net::internet(),
            addresses: vec!["a:1".to_owned()],
            tcp: true,
        };
        let (id, region) = ("sg-relay-1".to_owned(), "sg".to_owned());
        let relay = Relay {
            id,
            region,
            up,
            nets: Vec::new(),
            other_ips: Vec::new(),
        };
        let mut problems = Problems::default();
        problems.add(&relay, &net, &checks, is_required);
        (relay_rows(&relay, &net, &checks), problems)
    }

    #[test]
    fn a_relay_is_reached_if_one_of_its_addresses_is() {
        let blocked = ("a:1", "udp", State::Blocked);
        let (rows, problems) = judge(true, true, &[blocked.clone(), ("b:1", "udp", REACHED)]);
        assert_eq!(
            (&rows[0]["state"], &rows[1]["rtt_ms"]),
            (&json!("blocked"), &json!(12.3))
        );
        assert_eq!(problems.outcome(2), Ok(()));

        let (_, problems) = judge(true, true, &[blocked, ("b:1", "udp", State::Refused)]);
        let why = problems.outcome(2).expect_err("blocked").to_string();
        for part in ["UDP or TCP from a:1:", "nothing is listening on UDP b:1"] {
            assert!(why.contains(part), "{why}");
        }
    }

    #[test]
    fn either_transport_is_enough() {
        for (udp, tcp, is_required, warnings) in [
            (REACHED, State::Refused, true, 0),
            (State::Blocked, REACHED, true, 1),
            (State::Blocked, State::Blocked, false, 1),
        ] {
            let (_, problems) = judge(
                true,
                is_required,
                &[("a:1", "udp", udp), ("a:1", "tcp", tcp)],
            );
            assert_eq!(problems.warnings.len(), warnings);
            assert_eq!(problems.outcome(2), Ok(()));
        }
    }

    #[test]
    fn what_is_down_is_not_blocked() {
        let (rows, problems) = judge(false, true, &[]);
        assert_eq!(rows[0]["state"], "down");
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
