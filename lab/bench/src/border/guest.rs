//! The lesson through two relays of another system (`--guest`), with the same link between them.
//!
//! Its program is called with `relay ADDRESS [UPSTREAM=COST]` appended, and with `replay FIRST LAST`: that publishes at
//! the first relay what its standard input says, a line for each frame (µs, track, number in its group, bytes), and
//! prints a line for each frame that comes from the last (number of its line from 0, µs that it took).

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use longspan_command::{Failure, Outcome, local::ports::AnyPorts};
use longspan_lab::wan::{Direction, Verdict};
use longspan_proto::time::Time;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::UdpSocket,
    process::Command,
    task::JoinSet,
    time::{Instant, sleep_until, timeout, timeout_at},
};

use super::{
    lesson::{Arrival, PATIENCE, Planned, Run, WARM_UP},
    link::Link,
};
use crate::usage::Usage;

/// Until the first frame; handshakes cross the lossy link.
const START_TIMEOUT: Duration = Duration::from_secs(60);

pub async fn run(command: &str, link: &Link, plan: &[Planned]) -> Outcome<Run> {
    let start = |part: String| {
        let mut words = command.split_whitespace().chain(part.split(' '));
        let mut program = Command::new(words.next().unwrap_or_default());
        let child = program
            .args(words)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn();
        child.map_err(|error| Failure::failed(format!("{command}: {error}")))
    };
    let mut ports = AnyPorts::reserve()?;
    let (first, between, last) = (ports.take()?, ports.take()?, ports.take()?);
    let socket = UdpSocket::bind(between).await.map_err(Failure::failed)?;
    let sent = Arc::new(AtomicU64::new(0));
    let _link = JoinSet::from_iter([carry(socket, first, link.directions(), sent.clone())]);
    let relays = [
        start(format!("relay {first}"))?,
        start(format!("relay {last} {between}=1"))?,
    ];
    let used = || {
        let usage = relays.iter().filter_map(|relay| Usage::of(relay.id()?));
        (
            sent.load(Ordering::Relaxed),
            usage.map(|it| it.cpu_us).sum::<u64>(),
        )
    };

    let mut replay = start(format!("replay {first} {last}"))?;
    let line = |it: &Planned| {
        format!(
            "{} {} {} {}\n",
            it.at.as_micros(),
            it.kind,
            it.index,
            it.bytes
        )
    };
    let text: String = plan.iter().map(line).collect();
    replay
        .stdin
        .take()
        .expect("piped")
        .write_all(text.as_bytes())
        .await
        .map_err(Failure::failed)?;
    let mut lines = BufReader::new(replay.stdout.take().expect("piped")).lines();
    let mut next = async || {
        let line = lines.next_line().await.ok()??;
        let (number, us) = line.split_once(' ')?;
        let number = number.parse().ok().filter(|number| *number < plan.len())?;
        Some(Arrival {
            number,
            took: Duration::from_micros(us.parse().ok()?),
        })
    };
    let Ok(Some(arrival)) = timeout(START_TIMEOUT, next()).await else {
        return Err(Failure::failed("the guest delivered no frames"));
    };
    let began = Instant::now() - arrival.took - plan[arrival.number].at;
    let mut arrivals = vec![arrival];
    let mut read_until = async |end| {
        while let Ok(Some(arrival)) = timeout_at(began + end, next()).await {
            arrivals.push(arrival);
        }
        used()
    };
    let before = read_until(WARM_UP).await;
    let after = read_until(plan[plan.len() - 1].at + PATIENCE).await;
    Ok(Run {
        small_bytes: 0,
        arrivals,
        sent_bytes: after.0 - before.0,
        cpu_us: Some(after.1.saturating_sub(before.1)),
    })
}

/// Passes datagrams between `first` and whoever else sends here, and counts the bytes of `first`.
async fn carry(
    socket: UdpSocket,
    first: SocketAddr,
    mut directions: [Direction; 2],
    sent: Arc<AtomicU64>,
) {
    let (began, mut other, mut buffer) = (Instant::now(), first, vec![0; 1 << 16]);
    let mut waiting = BTreeMap::<(Instant, u64), (SocketAddr, Vec<u8>)>::new();
    for number in 0.. {
        let due = waiting.keys().next().map(|(at, _)| *at);
        tokio::select! {
            Ok((len, from)) = socket.recv_from(&mut buffer) => {
                let (direction, to) = if from == first {
                    sent.fetch_add(len as u64, Ordering::Relaxed);
                    (0, other)
                } else {
                    other = from;
                    (1, first)
                };
                if let Verdict::Deliver(at) = directions[direction].send(Time::ZERO + began.elapsed(), len) {
                    waiting.insert((began + at.saturating_since(Time::ZERO), number), (to, buffer[..len].to_vec()));
                }
            }
            () = sleep_until(due.unwrap_or(began)), if due.is_some() => {
                if let Some((_, (to, datagram))) = waiting.pop_first() {
                    // As a network does, it loses what cannot be sent.
                    let _ = socket.send_to(&datagram, to).await;
                }
            }
            else => {}
        }
    }
}
