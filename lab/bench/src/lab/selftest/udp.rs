//! Sends a stream of UDP datagrams from one host to another and records when each arrives.

use std::{
    io,
    net::{SocketAddr, UdpSocket},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    thread,
    time::{Duration, Instant},
};

use longspan_command::{Failure, Outcome};
use longspan_lab::{
    tun::{Lab, urgent},
    world::Counts,
};
use longspan_proto::time::Time;
use quinn::udp::{Transmit, UdpSocketState};

/// The smallest datagram has only a number.
pub const MIN_BYTES: usize = 4;

/// The UDP header (RFC 768), which is part of the IP payload that the model counts.
const UDP_HEADER: usize = 8;

/// Time limit for datagrams that the model has not dropped, in addition to their delay.
const IN_FLIGHT_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy)]
pub struct Plan {
    /// Number of datagrams.
    pub packets: usize,
    /// Time between two datagrams.
    pub every: Duration,
    /// Bytes of payload in each.
    pub bytes: usize,
    /// Datagrams in one system call, which the kernel splits (segmentation offload).
    pub batch: usize,
}

impl Plan {
    /// Without batches.
    pub fn new(packets: usize, every: Duration, bytes: usize) -> Plan {
        Plan {
            packets,
            every,
            bytes,
            batch: 1,
        }
    }
}

/// The result of a stream.
#[derive(Debug)]
pub struct Stream {
    pub plan: Plan,
    /// Send times, by number.
    pub sent: Vec<Time>,
    /// (number, time) in order of arrival.
    arrived: Vec<(usize, Time)>,
    /// The counters of the model for this stream.
    pub counts: Counts,
}

/// Sends a stream and waits until all datagrams have arrived that the model delivers.
pub fn stream(lab: &Lab, from: &str, to: &str, plan: Plan) -> Outcome<Stream> {
    let clock = lab.clock();
    let bind = |host: &str| -> Outcome<UdpSocket> {
        let address = SocketAddr::from((lab.address(host).map_err(Failure::failed)?, 0));
        let host = lab.host(host).map_err(Failure::failed)?;
        host.udp(address).map_err(Failure::failed)
    };
    let (sending_socket, receiving_socket) = (bind(from)?, bind(to)?);
    // The largest buffer that the system allows, so that a short stall of this program causes no loss.
    let _ = socket2::SockRef::from(&receiving_socket).set_recv_buffer_size(4 << 20);
    sending_socket
        .connect(receiving_socket.local_addr().map_err(Failure::failed)?)
        .map_err(Failure::failed)?;
    receiving_socket
        .set_read_timeout(Some(Duration::from_millis(20)))
        .map_err(Failure::failed)?;
    let before = counts(lab, from, to);
    let (count, stop) = (
        Arc::new(AtomicUsize::new(0)),
        Arc::new(AtomicBool::new(false)),
    );
    let receiver = {
        let (count, stop) = (count.clone(), stop.clone());
        thread::spawn(move || {
            urgent();
            let mut arrived = Vec::new();
            let mut buffer = [0; 2_048];
            while !stop.load(SeqCst) {
                match receiving_socket.recv(&mut buffer) {
                    Ok(length) => {
                        let now = clock.time();
                        if let Some(number) = buffer[..length].first_chunk::<MIN_BYTES>() {
                            arrived.push((u32::from_be_bytes(*number) as usize, now));
                            count.store(arrived.len(), SeqCst);
                        }
                    }
                    Err(error) if is_timeout(&error) => {}
                    Err(_) => break,
                }
            }
            arrived
        })
    };
    let sent = send(&sending_socket, plan, clock);
    let began = Instant::now();
    let longest_delay = lab.world().links.iter().map(|link| link.one_way).max();
    let until = longest_delay.unwrap_or_default() + IN_FLIGHT_TIMEOUT;
    let counts = loop {
        let now = counts(lab, from, to);
        let dropped = (now.lost + now.queue_full) - (before.lost + before.queue_full);
        if count.load(SeqCst) + dropped as usize >= plan.packets || began.elapsed() > until {
            break Counts {
                packets: now.packets - before.packets,
                bytes: now.bytes - before.bytes,
                lost: now.lost - before.lost,
                queue_full: now.queue_full - before.queue_full,
            };
        }
        thread::sleep(Duration::from_millis(5));
    };
    stop.store(true, SeqCst);
    let arrived = receiver
        .join()
        .map_err(|_| Failure::failed("the receiver thread exited"))?;
    Ok(Stream {
        plan,
        sent: sent.map_err(|error| Failure::failed(format!("cannot send from {from}: {error}")))?,
        arrived,
        counts,
    })
}

/// The counters of the model for the direction between two hosts.
fn counts(lab: &Lab, from: &str, to: &str) -> Counts {
    let links = lab.links();
    let link = links
        .iter()
        .find(|link| link.from.as_str() == from && link.to.as_str() == to);
    link.map_or_else(Counts::default, |link| link.counts)
}

fn send(
    sending_socket: &UdpSocket,
    plan: Plan,
    clock: longspan_lab::tun::Clock,
) -> io::Result<Vec<Time>> {
    // Measurements need the real clock.
    urgent();
    let bytes = plan.bytes.max(MIN_BYTES);
    let mut batch = vec![0; bytes * plan.batch];
    let mut sent = Vec::with_capacity(plan.packets);
    let socket = UdpSocketState::new(sending_socket.into())?;
    // `UdpSocketState` has made the socket non-blocking.
    sending_socket.set_nonblocking(false)?;
    let destination = sending_socket.peer_addr()?;
    let began = Instant::now();
    for first in (0..plan.packets).step_by(plan.batch) {
        let due = plan.every * first as u32;
        // After a stall the missing datagrams are sent at once, so that the mean rate is right.
        thread::sleep(due.saturating_sub(began.elapsed()));
        let count = plan.batch.min(plan.packets - first);
        for (number, packet) in (first..).zip(batch.chunks_exact_mut(bytes)).take(count) {
            packet[..MIN_BYTES].copy_from_slice(&(number as u32).to_be_bytes());
            sent.push(clock.time());
        }
        let transmit = Transmit {
            destination,
            ecn: None,
            contents: &batch[..bytes * count],
            segment_size: (count > 1).then_some(bytes),
            src_ip: None,
        };
        socket.try_send(sending_socket.into(), &transmit)?;
    }
    Ok(sent)
}

impl Stream {
    /// Delays in ms, in order of arrival.
    pub fn delays(&self) -> Vec<f64> {
        let took = self.arrived.iter().filter_map(|(number, at)| {
            let sent = self.sent.get(*number)?;
            Some(at.saturating_since(*sent).as_secs_f64() * 1_000.0)
        });
        took.collect()
    }

    /// Time between the first and the last send.
    pub fn took(&self) -> Duration {
        match (self.sent.first(), self.sent.last()) {
            (Some(first), Some(last)) => last.saturating_since(*first),
            _ => Duration::ZERO,
        }
    }

    pub fn arrived(&self) -> usize {
        self.arrived.len()
    }

    /// Datagrams that arrived after one that was sent later.
    pub fn overtaken(&self) -> usize {
        overtaken(self.arrived.iter().map(|(number, _)| *number))
    }

    /// Datagrams that neither arrived nor were dropped by the model. Must be 0, unless the machine is too slow.
    pub fn unexplained(&self) -> i64 {
        let explained = self.arrived.len() as u64 + self.counts.lost + self.counts.queue_full;
        self.plan.packets as i64 - explained as i64
    }

    /// Loss rate and mean burst length.
    pub fn losses(&self) -> (f64, f64) {
        let mut here = vec![false; self.plan.packets];
        for (number, _) in &self.arrived {
            if let Some(here) = here.get_mut(*number) {
                *here = true;
            }
        }
        let lost = here.iter().filter(|here| !**here).count();
        let runs = (0..here.len()).filter(|n| !here[*n] && (*n == 0 || here[n - 1]));
        let runs = runs.count().max(1);
        let share = lost as f64 / self.plan.packets as f64;
        (share, lost as f64 / runs as f64)
    }

    /// Received bits of IP payload per second.
    pub fn rate(&self) -> f64 {
        let (Some((_, first)), Some((_, last))) = (self.arrived.first(), self.arrived.last())
        else {
            return 0.0;
        };
        let bits = (self.arrived.len() - 1) * (self.plan.bytes + UDP_HEADER) * 8;
        bits as f64 / last.saturating_since(*first).as_secs_f64()
    }
}

/// How many numbers come after a higher one.
pub fn overtaken(arrived: impl Iterator<Item = usize>) -> usize {
    let mut latest = 0;
    let late = arrived.filter(|number| {
        let late = *number < latest;
        latest = latest.max(*number);
        late
    });
    late.count()
}

fn is_timeout(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut | io::ErrorKind::Interrupted
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn losses_order_and_rate_of_a_stream_are_computed() {
        let at = |ms: u64| Time::from_micros(ms * 1_000);
        let plan = Plan::new(6, Duration::from_millis(1), 992);
        let stream = Stream {
            plan,
            sent: (0..6).map(at).collect(),
            // 1, 2 and 5 do not arrive; 3 arrives after 4.
            arrived: vec![(0, at(10)), (4, at(15)), (3, at(18))],
            counts: Counts {
                packets: 6,
                lost: 2,
                ..Counts::default()
            },
        };
        assert_eq!(stream.delays(), [10.0, 11.0, 15.0]);
        assert_eq!(stream.losses(), (0.5, 1.5));
        assert_eq!((stream.overtaken(), stream.unexplained()), (1, 1));
        // 16,000 bits in 8 ms.
        assert!((stream.rate() - 2e6).abs() < 1.0);
    }
}
