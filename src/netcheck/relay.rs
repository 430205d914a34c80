//! Checks a relay on one net: each advertised address over each transport.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use longspan_api::{NodeNet, Transport};
use longspan_proto::ids::Net;
use tokio::{
    net::{TcpSocket, lookup_host},
    time::{Instant, timeout},
};

use super::{
    targets::TIMEOUT,
    udp::{self, Found},
};

/// The result for one address and transport.
#[derive(Debug, Clone, PartialEq)]
pub struct Check {
    /// As advertised: `host:port` or `ip:port`.
    pub address: String,
    pub transport: Transport,
    pub state: State,
}

#[derive(Debug, Clone, PartialEq)]
pub enum State {
    /// Packet loss and MTU are measured for UDP only.
    Reached {
        rtt: Duration,
        loss: Option<f64>,
        mtu: Option<usize>,
    },
    /// Nothing listens on the port.
    Refused,
    Blocked,
    /// The relay responds at this address instead.
    Stale(SocketAddr),
    Failed(String),
}

impl Check {
    pub fn is_reached(&self) -> bool {
        matches!(self.state, State::Reached { .. })
    }
}

/// `source` is this machine's address on the net. `other_ips` are tried if no advertised address responds.
pub async fn check(net: &NodeNet, source: Option<IpAddr>, other_ips: &[IpAddr]) -> Vec<Check> {
    let (mut checks, mut tried) = (Vec::new(), Vec::new());
    for address in &net.addresses {
        let resolved = lookup_host(address).await.map(Vec::from_iter);
        let states = match resolved {
            Ok(resolved) => {
                tried.extend(resolved.clone());
                let tcp = async {
                    match net.tcp {
                        true => Some(reach(&resolved, source, true).await),
                        false => None,
                    }
                };
                let (udp, tcp) = tokio::join!(reach(&resolved, source, false), tcp);
                [Some(udp), tcp]
            }
            Err(why) => [
                Some(State::Failed(format!("cannot resolve it: {why}"))),
                None,
            ],
        };
        for (transport, state) in [Transport::Udp, Transport::Tcp].into_iter().zip(states) {
            let address = address.clone();
            checks.extend(state.map(|state| Check {
                address,
                transport,
                state,
            }));
        }
    }
    if net.net == Net::internet()
        && !checks.iter().any(Check::is_reached)
        && let Some(first) = checks.first_mut()
        && let Some(Ok(port)) = first.address.rsplit(':').next().map(str::parse)
    {
        let others = other_ips.iter().map(|ip| SocketAddr::new(*ip, port));
        for other in others.filter(|other| !tried.contains(other)) {
            if let Ok(Found::Reached { .. }) = udp::measure(other, None).await {
                first.state = State::Stale(other);
                break;
            }
        }
    }
    checks
}

/// Tries the addresses of one name until one responds.
async fn reach(addresses: &[SocketAddr], source: Option<IpAddr>, is_tcp: bool) -> State {
    let mut state = State::Failed("the name has no address".to_owned());
    for &address in addresses {
        let source = source.filter(|ip| !ip.is_unspecified() && ip.is_ipv4() == address.is_ipv4());
        let result = match is_tcp {
            true => over_tcp(address, source).await,
            false => over_udp(address, source).await,
        };
        match result {
            Ok(reached @ State::Reached { .. }) => return reached,
            Ok(other) => state = other,
            // Such as an IPv6 address on a machine without IPv6. It says less than the result of another address.
            Err(why) if matches!(state, State::Failed(_)) => state = State::Failed(why.to_string()),
            Err(_) => {}
        }
    }
    state
}

async fn over_udp(address: SocketAddr, source: Option<IpAddr>) -> io::Result<State> {
    Ok(match udp::measure(address, source).await? {
        Found::Reached { summary, mtu } => State::Reached {
            rtt: summary.rtt,
            loss: Some(summary.loss),
            mtu: Some(mtu),
        },
        Found::Refused => State::Refused,
        Found::Silent => State::Blocked,
    })
}

async fn over_tcp(address: SocketAddr, source: Option<IpAddr>) -> io::Result<State> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    if let Some(ip) = source {
        socket.bind((ip, 0).into())?;
    }
    let started = Instant::now();
    match timeout(TIMEOUT, socket.connect(address)).await {
        Ok(Ok(_)) => Ok(State::Reached {
            rtt: started.elapsed(),
            loss: None,
            mtu: None,
        }),
        Ok(Err(why)) if why.kind() == io::ErrorKind::ConnectionRefused => Ok(State::Refused),
        Ok(Err(why)) => Err(why),
        Err(_) => Ok(State::Blocked),
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, UdpSocket};

    use super::*;

    fn at(address: String, tcp: bool) -> NodeNet {
        NodeNet {
            net: Net::internet(),
            addresses: vec![address],
            tcp,
        }
    }

    #[tokio::test]
    async fn a_host_name_is_checked_over_both_transports() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let checks = check(&at(format!("localhost:{port}"), true), None, &[]).await;
        let reached: Vec<_> = checks
            .iter()
            .map(|it| (it.transport.as_str(), it.is_reached()))
            .collect();
        assert_eq!(reached, [("udp", false), ("tcp", true)]);
    }

    #[tokio::test]
    async fn an_address_is_stale_if_the_relay_responds_elsewhere() {
        let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        let actual = socket.local_addr().expect("an address");
        tokio::spawn(async move {
            let mut packet = [0; 2_048];
            while let Ok((_, from)) = socket.recv_from(&mut packet).await {
                let version_negotiation = [&[0x80, 0, 0, 0, 0], &packet[5..23]].concat();
                let _ = socket.send_to(&version_negotiation, from).await;
            }
        });
        let advertised = at(format!("127.0.0.2:{}", actual.port()), false);
        let checks = check(&advertised, None, &[actual.ip()]).await;
        assert_eq!(checks[0].state, State::Stale(actual));
    }
}
