//! Ports for a new node's listeners.

use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};

use longspan_command::{Failure, Outcome};

/// Ports that are tried.
const TRIES: u16 = 50;

/// Whether nobody listens there, and this process may.
pub fn is_free(at: SocketAddr) -> bool {
    TcpListener::bind(at).is_ok()
}

/// The same for UDP.
pub fn is_free_udp(at: SocketAddr) -> bool {
    UdpSocket::bind(at).is_ok()
}

/// The first free port from `first` on.
pub fn free(ip: IpAddr, first: u16, is_free: impl Fn(SocketAddr) -> bool) -> Outcome<SocketAddr> {
    let mut ports = (first..first + TRIES).map(|port| SocketAddr::new(ip, port));
    ports.find(|at| is_free(*at)).ok_or_else(|| {
        Failure::failed(format!(
            "no free port between {first} and {}",
            first + TRIES - 1
        ))
    })
}
