//! Members of one room publish over real processes in an emulated network while faults happen. Every publish,
//! ack, delivery and state is recorded and checked at the end (`longspan_lab::history`).
//!
//! * `session`: the protocol state of one member.
//! * `member`: connects a member to one edge after another.
//! * `faults`: injects the faults.

mod faults;
mod member;
mod session;

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicU64},
    time::{Duration, Instant},
};

use longspan_command::{Failure, Outcome, output};
use longspan_lab::history::{self, Event, EventKind, MessageId, Verdict};
use longspan_proto::time::Time;
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use tokio::sync::watch;

use self::{
    faults::{Fault, Kind},
    member::{Phase, Shared},
};
use super::{
    report::{self, Distribution},
    testbed::Testbed,
};

#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Number of room members, spread evenly over the regions
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(2..=1_000))]
    members: u32,
    /// Number of regions, each with a relay and an edge, chosen from the matrix by seed
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(3..=15))]
    regions: u32,
    /// Duration of fault injection, in minutes
    #[arg(long, default_value_t = 10.0)]
    minutes: f64,
    /// Interval between faults; each lasts 3 to 9 s
    #[arg(long, default_value = "20s", value_parser = output::duration)]
    fault_every: Duration,
    /// Total messages per second from all members
    #[arg(long, default_value_t = 20.0)]
    rate: f64,
    /// Keep etcd running (default: stop it for the middle half of the run)
    #[arg(long)]
    with_etcd: bool,
    /// Network profile applied to all links in addition to their delay
    #[arg(long, default_value = "internet")]
    profile: String,
    /// Random seed for regions, fault locations, messages, packet loss and jitter
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

const ROOM: &str = "history";
/// Time limit until all members have joined.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit until all members have received everything, after the last repair and the last message.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(90);
/// Minimum time between a repair and the next fault.
const MIN_PAUSE: Duration = Duration::from_secs(3);
/// How many violated invariants are printed.
const MAX_PRINTED: usize = 8;

/// Returns the report, and an error if an invariant was violated. Runs inside the namespaces of a lab.
pub async fn run(args: &Args) -> Outcome<(Value, Outcome)> {
    if !(args.rate > 0.0 && args.rate <= 1_000.0) {
        let rate = args.rate;
        return Err(Failure::usage(format!(
            "--rate {rate}: must be greater than 0 and at most 1000 per second"
        )));
    }
    if !(args.minutes > 0.0 && args.minutes <= 600.0) {
        let minutes = args.minutes;
        return Err(Failure::usage(format!(
            "--minutes {minutes}: must be greater than 0 and at most 600"
        )));
    }
    let mut rng = ChaCha8Rng::seed_from_u64(args.seed);
    let began = Instant::now();
    let testbed =
        Testbed::with_random_regions(args.regions, &args.profile, args.seed, &mut rng).await?;
    eprintln!("testbed ready after {:.1?}", began.elapsed());
    let urls = testbed.sites.iter().map(|site| site.area.edge.http);
    let shared = Arc::new(Shared {
        began: Instant::now(),
        edges: urls
            .map(|edge| format!("ws://{edge}/rooms/{ROOM}/messages"))
            .collect(),
        every: Duration::from_secs_f64(f64::from(args.members) / args.rate),
        history: Mutex::default(),
        acked: AtomicU64::new(0),
        progress: (0..args.members)
            .map(|_| member::Progress::default())
            .collect(),
    });
    let (phase, phases) = watch::channel(Phase::Publishing);
    let mut members = Vec::new();
    for id in 0..args.members {
        let at = id as usize % testbed.sites.len();
        let member = member::run(shared.clone(), id, at, rng.random(), phases.clone());
        members.push(testbed.sites[at].runtime.handle().spawn(member));
    }
    let everybody = args.members as usize;
    let joined = async || match shared.joined() {
        joined if joined == everybody => Ok(()),
        joined => Err(format!("{joined} of {everybody}")),
    };
    testbed
        .until(JOIN_TIMEOUT, "all members have joined", joined)
        .await?;
    let faults = inject_faults(args, &testbed, &shared, &mut rng).await?;
    phase.send_replace(Phase::Quiet);
    testbed.wait_repaired().await?;
    let settled = async || match shared.is_settled() {
        true => Ok(()),
        false => Err("some members are behind".to_owned()),
    };
    // Members that have not are found by the check.
    let settled = testbed
        .until(
            SETTLE_TIMEOUT,
            "all members have received all messages",
            settled,
        )
        .await;
    phase.send_replace(Phase::End);
    for member in members {
        member.await.map_err(Failure::failed)?;
    }
    let mut events = shared.history.lock();
    let mut events = std::mem::take(&mut *events);
    // Members read the clock before they lock the list, so events can be out of order.
    events.sort_by_key(|event| event.at);
    let verdict = history::judge(&events);
    for broken in verdict.broken.iter().take(MAX_PRINTED) {
        eprintln!("{broken}");
    }
    if let Err(unsettled) = &settled {
        eprintln!("{unsettled}");
    }
    let mut figures = verdict_figures(&verdict);
    let setting = json!({
        "members": args.members,
        "regions": testbed.regions(),
        "profile": args.profile,
        "store": testbed.store(),
        "settled": settled.is_ok(),
        "connections": sum(&shared, |member| &member.connections),
        "sessions_expired": sum(&shared, |member| &member.expired),
        "logs_changed": sum(&shared, |member| &member.log_changes),
        "ack_ms": acks(&events).json(),
        "faults": faults.len(),
        "publishing_again_ms": recovery_times(&events, &faults),
        "seconds": report::round(began.elapsed().as_secs_f64(), 1),
        "lab_faulty": testbed.lab_errors()?,
    });
    figures = report::merge(figures, setting);
    let passed = match (verdict.broken.first(), settled) {
        (None, Ok(())) => Ok(()),
        (Some(broken), _) => Err(Failure::failed(format!(
            "{} invariant violations, the first: {broken}",
            verdict.broken.len()
        ))),
        (None, Err(unsettled)) => Err(unsettled),
    };
    Ok((report::report(args.seed, figures), passed))
}

/// A fault and its time.
struct InjectedFault {
    kind: Kind,
    at: Time,
}

/// Injects one fault after another for `--minutes`. In the end all are repaired.
async fn inject_faults(
    args: &Args,
    testbed: &Testbed,
    shared: &Shared,
    rng: &mut ChaCha8Rng,
) -> Outcome<Vec<InjectedFault>> {
    let began = Instant::now();
    let time = Duration::from_secs_f64(args.minutes * 60.0);
    let mut faults: Vec<InjectedFault> = Vec::new();
    let (mut stopped, mut started) = (args.with_etcd, args.with_etcd);
    loop {
        let elapsed = began.elapsed();
        if !stopped && elapsed >= time / 4 {
            stopped = true;
            if testbed.set_store_running(false).await? {
                eprintln!("etcd stopped");
            }
        }
        if stopped && !started && elapsed >= time * 3 / 4 {
            started = true;
            if testbed.set_store_running(true).await? {
                eprintln!("etcd restarted");
            }
        }
        if elapsed >= time {
            return Ok(faults);
        }
        let next = args.fault_every * faults.len() as u32;
        tokio::time::sleep(next.saturating_sub(elapsed).max(MIN_PAUSE)).await;
        let at = shared.now();
        let fault = Fault::inject(Kind::of(faults.len()), testbed, rng).await;
        let fault = match fault {
            Ok(fault) => fault,
            Err(failure) => {
                // For example because the room has no leader just now.
                eprintln!("fault skipped: {failure}");
                continue;
            }
        };
        eprintln!(
            "{at:?} {} {} for {:.1?}",
            fault.kind.name(),
            fault.target,
            fault.duration
        );
        faults.push(InjectedFault {
            kind: fault.kind,
            at: shared.now(),
        });
        tokio::time::sleep(fault.duration).await;
        testbed.repair(&fault.effect).await?;
    }
}

fn verdict_figures(verdict: &Verdict) -> Value {
    let laws: BTreeMap<String, u64> = verdict
        .count
        .iter()
        .map(|(law, count)| (format!("{law:?}"), *count))
        .collect();
    json!({
        "messages_said": verdict.said,
        "messages_acked": verdict.acked,
        "messages_refused": verdict.refused,
        "messages_unanswered": verdict.unanswered,
        "messages_given": verdict.given,
        "messages_lost": verdict.lost(),
        "messages_repeated": verdict.repeated(),
        "messages_out_of_order": verdict.reordered(),
        "laws_broken": laws,
        "gaps": verdict.gaps,
        "behind": verdict.behind,
        "states_compared": verdict.states,
        "places_unseen": verdict.unseen,
    })
}

fn sum(shared: &Shared, of: impl Fn(&member::Progress) -> &AtomicU64) -> u64 {
    let each = shared.progress.iter();
    each.map(|member| of(member).load(std::sync::atomic::Ordering::Relaxed))
        .sum()
}

/// Publish time and ack time of each acked message, by publish time.
fn acked_messages(events: &[Event]) -> Vec<(Time, Time)> {
    let mut published_at: BTreeMap<MessageId, Time> = BTreeMap::new();
    let mut acked_messages = Vec::new();
    for event in events {
        match event.what {
            EventKind::Published { mark, .. } => {
                published_at.insert(mark, event.at);
            }
            EventKind::Acked { mark, .. } => {
                acked_messages.extend(
                    published_at
                        .remove(&mark)
                        .map(|published_at| (published_at, event.at)),
                );
            }
            _ => {}
        }
    }
    acked_messages.sort_unstable();
    acked_messages
}

fn acks(events: &[Event]) -> Distribution {
    let mut took = Distribution::new();
    for (published_at, acked) in acked_messages(events) {
        took.record(acked.saturating_since(published_at));
    }
    took
}

/// Time from a fault to the first ack of a message that was published after it: by kind of fault, and for all
/// faults that need a new leader.
fn recovery_times(events: &[Event], faults: &[InjectedFault]) -> BTreeMap<String, Value> {
    let acked_messages = acked_messages(events);
    let mut found: BTreeMap<String, Distribution> = BTreeMap::new();
    for InjectedFault { kind, at } in faults {
        let after = acked_messages.partition_point(|(published_at, _)| published_at < at);
        let Some(first) = acked_messages[after..]
            .iter()
            .map(|(_, acked)| *acked)
            .min()
        else {
            continue;
        };
        let took = first.saturating_since(*at).as_micros() as u64;
        found.entry(kind.name()).or_default().record_us(took);
        if kind.needs_election() {
            let all = found.entry("leader_lost".to_owned()).or_default();
            all.record_us(took);
        }
    }
    let times = found.iter();
    times
        .map(|(kind, took)| (kind.clone(), took.json()))
        .collect()
}

#[cfg(test)]
mod tests {
    use longspan_proto::ids::SessionId;

    use super::*;

    #[test]
    fn recovery_ends_with_the_first_ack_of_a_message_after_the_fault() {
        let at = |ms: u64| Time::from_micros(ms * 1_000);
        let mark = |n| MessageId {
            session: SessionId([1; 16]),
            n,
        };
        let event = |ms, what| Event {
            at: at(ms),
            member: 1,
            what,
        };
        let says = |n| EventKind::Published {
            mark: mark(n),
            write: None,
        };
        let acked = |n| EventKind::Acked {
            mark: mark(n),
            seq: n,
        };
        let events = [
            event(0, says(1)),
            event(90, says(2)),
            event(120, says(3)),
            // Published before the fault at 100 ms: does not count.
            event(130, acked(2)),
            event(200, says(4)),
            event(700, acked(4)),
            event(900, acked(3)),
        ];
        let faults = [InjectedFault {
            kind: Kind::KillLeader,
            at: at(100),
        }];
        let found = recovery_times(&events, &faults);
        let max = found["kill_leader"]["max"].as_f64().expect("a number");
        // The histogram rounds.
        assert!((max - 600.0).abs() < 1.0, "{found:?}");
        assert_eq!(found["leader_lost"]["n"], 1);
        assert_eq!(acks(&events).count(), 3);
    }
}
