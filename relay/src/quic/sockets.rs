//! UDP sockets that share one port, one for each thread.
//!
//! The kernel's own choice among them cannot be predicted, but a node that dials must know where the answer will
//! arrive. So a small program for the kernel chooses by the sender's address, as [`index_of`] does.

use std::{
    io,
    net::{IpAddr, SocketAddr, UdpSocket},
};

use nix::{
    libc::{
        BPF_A, BPF_ABS, BPF_ADD, BPF_ALU, BPF_B, BPF_H, BPF_IND, BPF_JA, BPF_JGE, BPF_JMP, BPF_LD,
        BPF_LDX, BPF_MISC, BPF_MOD, BPF_MSH, BPF_MUL, BPF_RET, BPF_RSH, BPF_TAX, BPF_W, BPF_X,
        SKF_NET_OFF, sock_filter, sock_fprog,
    },
    net::if_::if_nametoindex,
    sys::socket::{setsockopt, sockopt},
};
use socket2::{Domain, Socket, Type};

use super::buffers;

/// 2^32 divided by the golden ratio: spreads addresses evenly that are in a row, or differ in one byte.
const SPREAD: u32 = 0x9e37_79b9;

/// Where a socket listens.
#[derive(Debug, Clone, Copy)]
pub(super) struct Binding<'a> {
    pub address: SocketAddr,
    pub device: Option<&'a str>,
    /// The machine need not have the address yet (ip(7), `IP_FREEBIND`).
    pub is_free: bool,
}

impl Binding<'_> {
    /// A socket that is ready to be bound.
    pub fn socket(self, kind: Type) -> io::Result<Socket> {
        let socket = new(self.address, self.device, kind)?;
        if self.is_free {
            // It applies to IPv6 sockets too.
            socket.set_freebind_v4(true)?;
        }
        Ok(socket)
    }
}

/// Opens `count` sockets, or one where the kernel cannot choose among them.
pub(super) fn open(at: Binding<'_>, count: usize) -> io::Result<Vec<UdpSocket>> {
    // Alone at first, so that a port in use is noticed.
    let mut sockets = vec![bind(at, false)?];
    if count > 1 {
        match share(&sockets[0], at, count) {
            Ok(others) => sockets.extend(others),
            Err(error) => {
                tracing::warn!(%error, "using one forwarding thread instead of {count}: cannot share the port");
            }
        }
    }
    Ok(sockets)
}

/// The index of an interface, if it exists.
pub(super) fn device_index(device: &str) -> Option<u32> {
    if_nametoindex(device).ok()
}

/// Which of `count` sockets gets the datagrams from this address.
pub(super) fn index_of(from: SocketAddr, count: usize) -> usize {
    let last_bits = match from.ip() {
        IpAddr::V4(ip) => ip.to_bits(),
        IpAddr::V6(ip) => ip.to_bits() as u32,
    };
    let sum = last_bits.wrapping_add(from.port().into());
    (sum.wrapping_mul(SPREAD) >> 16) as usize % count
}

/// [`index_of`] in classic BPF (socket(7), `SO_ATTACH_REUSEPORT_CBPF`).
fn program(count: usize) -> Vec<sock_filter> {
    let op = |code: u32, k: u32| sock_filter {
        code: code as u16,
        jt: 0,
        jf: 0,
        k,
    };
    let ip_header = |offset: i32| (SKF_NET_OFF + offset) as u32;
    let ipv6 = [
        op(BPF_LD | BPF_H | BPF_ABS, ip_header(40)), // the port
        op(BPF_MISC | BPF_TAX, 0),
        op(BPF_LD | BPF_W | BPF_ABS, ip_header(20)), // the end of the address
    ];
    let ipv4 = [
        op(BPF_LDX | BPF_B | BPF_MSH, ip_header(0)), // the header's length
        op(BPF_LD | BPF_H | BPF_IND, ip_header(0)),  // the port, behind the header
        op(BPF_MISC | BPF_TAX, 0),
        op(BPF_LD | BPF_W | BPF_ABS, ip_header(12)), // the address
        op(BPF_JMP | BPF_JA, ipv6.len() as u32),
    ];
    let by_version = [
        op(BPF_LD | BPF_B | BPF_ABS, ip_header(0)),
        sock_filter {
            jt: ipv4.len() as u8,
            ..op(BPF_JMP | BPF_JGE, 6 << 4)
        },
    ];
    let index = [
        op(BPF_ALU | BPF_ADD | BPF_X, 0),
        op(BPF_ALU | BPF_MUL, SPREAD),
        op(BPF_ALU | BPF_RSH, 16),
        op(BPF_ALU | BPF_MOD, count as u32),
        op(BPF_RET | BPF_A, 0),
    ];
    [&by_version[..], &ipv4, &ipv6, &index].concat()
}

/// The other sockets on the port of `first`.
fn share(first: &UdpSocket, at: Binding<'_>, count: usize) -> io::Result<Vec<UdpSocket>> {
    setsockopt(first, sockopt::ReusePort, &true)?;
    let address = first.local_addr()?;
    let others = (1..count).map(|_| bind(Binding { address, ..at }, true));
    let others = others.collect::<io::Result<_>>()?;
    let mut program = program(count);
    let program = sock_fprog {
        len: program.len() as u16,
        filter: program.as_mut_ptr(),
    };
    setsockopt(first, sockopt::AttachReusePortCbpf, &program)?;
    Ok(others)
}

/// A socket that does not block. One of IPv6 serves IPv4 as well.
pub(super) fn new(address: SocketAddr, device: Option<&str>, kind: Type) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    if let Some(device) = device {
        let named =
            |error: io::Error| io::Error::new(error.kind(), format!("device {device}: {error}"));
        socket.bind_device(Some(device.as_bytes())).map_err(named)?;
    }
    socket.set_nonblocking(true)?;
    Ok(socket)
}

pub(super) fn bind(at: Binding<'_>, is_shared: bool) -> io::Result<UdpSocket> {
    let socket = at.socket(Type::DGRAM)?;
    if is_shared {
        setsockopt(&socket, sockopt::ReusePort, &true)?;
    }
    buffers::enlarge(&socket);
    socket.bind(&at.address.into())?;
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, time::Duration};

    use super::*;

    #[test]
    fn datagrams_arrive_where_they_are_expected() {
        let mut cases = vec![("127.0.0.1:0", "127.0.0.1:0")];
        if UdpSocket::bind("[::1]:0").is_ok() {
            cases.extend([("[::]:0", "[::1]:0"), ("[::]:0", "127.0.0.1:0")]);
        }
        for (listen, from) in cases {
            let sockets = open(at(listen.parse().unwrap()), 3).unwrap();
            let port = sockets[0].local_addr().unwrap().port();
            let mut used = BTreeSet::new();
            for _ in 0..100 {
                let sender = UdpSocket::bind(from).unwrap();
                let from = sender.local_addr().unwrap();
                sender.send_to(b"here", (from.ip(), port)).unwrap();
                let index = index_of(from, 3);
                let socket = &sockets[index];
                socket.set_nonblocking(false).unwrap();
                socket
                    .set_read_timeout(Some(Duration::from_secs(20)))
                    .unwrap();
                let (_, seen) = socket.recv_from(&mut [0; 8]).unwrap();
                assert_eq!(index_of(seen, 3), index, "{from} as {seen}");
                used.insert(index);
            }
            assert_eq!(used.len(), 3);
        }
    }

    fn at(address: SocketAddr) -> Binding<'static> {
        Binding {
            address,
            device: None,
            is_free: false,
        }
    }

    #[test]
    fn a_free_socket_listens_on_an_address_that_the_machine_lacks() {
        let absent = at("192.0.2.77:0".parse().unwrap());
        assert!(
            open(
                Binding {
                    is_free: true,
                    ..absent
                },
                2
            )
            .is_ok()
        );
    }

    #[test]
    fn a_second_node_cannot_share_the_port() {
        let first = open(at("127.0.0.1:0".parse().unwrap()), 2).unwrap();
        let second = open(at(first[0].local_addr().unwrap()), 2);
        assert_eq!(second.unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}
