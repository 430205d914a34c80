//! Ports that no other test uses.

use std::{
    mem,
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    ops::Range,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{self, UnixDatagram},
    },
    process,
};

/// Below the ports that the kernel assigns, and below those of `up --port-base auto`.
const PORTS: Range<u16> = 10_000..20_000;

/// A free TCP and UDP address for a server that binds it later, or again after a restart. No other test gets it while this
/// process runs. A port that the kernel had assigned could be given to another socket meanwhile.
pub fn free_address() -> SocketAddr {
    // Processes start far apart, so that a port is not used again as soon as its test has ended.
    let first = process::id().wrapping_mul(3_571) as usize % PORTS.len();
    let ports = PORTS.cycle().skip(first).take(PORTS.len());
    ports
        .filter(|port| reserve(*port))
        .map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)))
        .find(|address| TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok())
        .expect("a free port")
}

/// Reserves a port until the process ends, unless it is reserved already. Like the port, the name of an abstract socket
/// belongs to the network namespace, and it leaves no file behind.
fn reserve(port: u16) -> bool {
    net::SocketAddr::from_abstract_name(format!("longspan-tests/port/{port}"))
        .and_then(|name| UnixDatagram::bind_addr(&name))
        .map(mem::forget)
        .is_ok()
}
