//! Measures the way of UDP to a relay.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use rustix::net::sockopt::{
    Ipv4PathMtuDiscovery, Ipv6PathMtuDiscovery, set_ip_mtu_discover, set_ipv6_mtu_discover,
};
use tokio::{
    net::UdpSocket,
    time::{Instant, MissedTickBehavior, interval, sleep_until},
};

use super::packet::{self, SMALLEST, Summary};

/// Packets for round trip and loss, one of twenty lost being 5 %.
const COUNTED: usize = 20;
/// Between two packets.
const PAUSE: Duration = Duration::from_millis(40);
/// For an answer to the last one: longer than any path of a backbone.
const PATIENCE: Duration = Duration::from_secs(1);
/// Attempts for each larger size, as one may be lost.
const ATTEMPTS: usize = 2;
/// The largest payload that nodes send: an Ethernet frame's, without the headers of IPv4 and UDP.
const LARGEST: usize = 1_472;
/// Between two sizes.
const STEP: usize = 16;

/// What was measured.
#[derive(Debug, Clone, PartialEq)]
pub enum Found {
    Reached {
        summary: Summary,
        /// The largest packet that came through, with its headers.
        mtu: usize,
    },
    /// The machine answers that nothing listens at the port.
    Refused,
    Silent,
}

/// `source` is the local address to send from; default: chosen by the routing table.
pub async fn measure(relay: SocketAddr, source: Option<IpAddr>) -> io::Result<Found> {
    let any: IpAddr = match relay {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((source.unwrap_or(any), 0)).await?;
    // Routers must not divide what is too large for a link.
    match relay {
        SocketAddr::V4(_) => set_ip_mtu_discover(&socket, Ipv4PathMtuDiscovery::PROBE)?,
        SocketAddr::V6(_) => set_ipv6_mtu_discover(&socket, Ipv6PathMtuDiscovery::PROBE)?,
    }
    socket.connect(relay).await?;
    let headers = if relay.is_ipv4() { 28 } else { 48 };
    let sizes = sizes(LARGEST + 28 - headers);
    let Some(answers) = exchange(&socket, &sizes).await? else {
        return Ok(Found::Refused);
    };
    let largest = sizes
        .iter()
        .zip(&answers)
        .filter(|(_, answer)| answer.is_some());
    let largest = largest.map(|(size, _)| *size).max();
    Ok(match (packet::summary(&answers[..COUNTED]), largest) {
        (Some(summary), Some(largest)) => Found::Reached {
            summary,
            mtu: largest + headers,
        },
        _ => Found::Silent,
    })
}

/// The sizes of all packets, in the order in which they are sent.
fn sizes(largest: usize) -> Vec<usize> {
    let larger = (0..).map(|step| largest - step * STEP);
    let larger = larger.take_while(|size| *size > SMALLEST);
    let larger = larger.flat_map(|size| [size; ATTEMPTS]);
    [SMALLEST; COUNTED].into_iter().chain(larger).collect()
}

/// For each packet the time until its answer. `None`: nothing listens there.
async fn exchange(
    socket: &UdpSocket,
    sizes: &[usize],
) -> io::Result<Option<Vec<Option<Duration>>>> {
    let key = std::process::id() ^ u32::from(socket.local_addr()?.port()) << 16;
    let mut sent: Vec<Instant> = Vec::with_capacity(sizes.len());
    let mut answers = vec![None; sizes.len()];
    let mut ticks = interval(PAUSE);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut buffer = [0; 2_048];
    while answers.iter().any(Option::is_none) {
        let last = sent.last().copied().unwrap_or_else(Instant::now) + PATIENCE;
        tokio::select! {
            _ = ticks.tick(), if sent.len() < sizes.len() => {
                let number = sent.len();
                sent.push(Instant::now());
                match socket.send(&packet::probe(key, number as u32, sizes[number])).await {
                    Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => return Ok(None),
                    // Too large for the first link: it counts as lost.
                    Err(error) if sizes[number] == SMALLEST => return Err(error),
                    _ => {}
                }
            }
            received = socket.recv(&mut buffer) => match received {
                Ok(length) => {
                    let number = packet::answered(key, &buffer[..length]).map(|number| number as usize);
                    if let Some(sent) = number.and_then(|number| sent.get(number))
                        && let Some(answer) = number.and_then(|number| answers.get_mut(number))
                    {
                        answer.get_or_insert(sent.elapsed());
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => return Ok(None),
                // A router says that a packet was too large.
                Err(_) => {}
            },
            () = sleep_until(last), if sent.len() == sizes.len() => break,
        }
    }
    Ok(Some(answers))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_port_without_a_listener_refuses() {
        let closed = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        let address = closed.local_addr().expect("an address");
        drop(closed);
        assert_eq!(
            measure(address, None).await.expect("measured"),
            Found::Refused
        );
    }

    #[test]
    fn sizes_reach_from_the_smallest_to_the_largest() {
        let sizes = sizes(LARGEST);
        assert!(sizes[..COUNTED].iter().all(|size| *size == SMALLEST));
        assert_eq!(sizes[COUNTED], LARGEST);
        assert!(sizes[COUNTED..].iter().all(|size| *size > SMALLEST));
    }
}
