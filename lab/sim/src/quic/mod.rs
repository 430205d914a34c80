//! Connections of the QUIC library in virtual time, with the transport and the congestion control that nodes use.

mod end;
mod pair;

use std::{
    collections::VecDeque,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::{Bytes, BytesMut};
use longspan_proto::{time::Time, wire::datagram::PADDING};
use longspan_relay::quic::{
    limits::UNSENT_DATAGRAMS,
    transport::{self, Flow, Transport},
};
use quinn_proto::{
    ClientConfig, Connection, DatagramEvent, Dir, Endpoint, EndpointConfig, ServerConfig,
    TransportConfig,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

pub use crate::pipe::{Item, Lane};
pub use end::End;
pub use pair::{Arrival, Counts, Pair};

/// The address of the end that dials.
const CLIENT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 1);
/// The address of the other one.
const SERVER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 2);
/// Bytes of the IPv4 and UDP headers.
pub(crate) const IP_AND_UDP: usize = 28;
/// Packets that QUIC sends together.
const SEGMENTS: usize = 10;
/// Streams that a peer may have open. Nodes allow more, which only takes longer to allocate.
const STREAMS: u32 = 2_048;
/// A handshake begins so many one-way delays before its connection is used.
const HANDSHAKE_TRIPS: u32 = 8;
/// The library's clock is this far ahead of virtual time, so that a handshake can begin before that does.
const HEAD_START: Duration = Duration::from_secs(60);

/// An Ed25519 key in PKCS #8 begins with this (RFC 8410 §10.3). Its signatures have one length, so a seed repeats a run.
const KEY_PREFIX: [u8; 16] = [
    0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20,
];

/// The certificate, the transport and the clock of all connections.
#[derive(Clone)]
pub struct Quic {
    /// The instant of [`Time::ZERO`].
    epoch: Instant,
    transport: Arc<TransportConfig>,
    certificate: CertificateDer<'static>,
}

impl Quic {
    /// `now` is any instant.
    pub fn new(now: Instant, transport: &Transport) -> Quic {
        let key = rcgen::KeyPair::try_from(&key()).expect("a key");
        let certificate = rcgen::CertificateParams::new(vec!["localhost".to_owned()])
            .and_then(|params| params.self_signed(&key))
            .expect("a certificate");
        Quic {
            epoch: now + HEAD_START,
            transport: Arc::new(transport::config(transport, 1)),
            certificate: certificate.der().clone(),
        }
    }

    /// The configuration of a client that has no session to resume.
    fn client(&self) -> ClientConfig {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(self.certificate.clone()).expect("a certificate");
        let mut client = ClientConfig::with_root_certificates(Arc::new(roots)).expect("a provider");
        client.transport_config(self.transport.clone());
        client
    }

    /// The endpoints of a client and a server.
    fn endpoints(&self, seed: u64) -> [Endpoint; 2] {
        let server = ServerConfig::with_single_cert(vec![self.certificate.clone()], key());
        let mut server = server.expect("the key is that of the certificate");
        server.transport_config(self.transport.clone());
        [(None, 1), (Some(Arc::new(server)), 2)].map(|(server, salt)| {
            let mut bytes = [salt; 32];
            bytes[..8].copy_from_slice(&seed.to_le_bytes());
            Endpoint::new(
                Arc::new(EndpointConfig::default()),
                server,
                true,
                Some(bytes),
            )
        })
    }

    /// Two connected ends. Their handshake took place just before `now`, over a link without faults.
    pub(crate) fn connect(&self, now: Time, one_way: Duration, seed: u64) -> [End; 2] {
        let mut endpoints = self.endpoints(seed);
        let mut at = self.epoch + now.saturating_since(Time::ZERO) - HANDSHAKE_TRIPS * one_way;
        let client = endpoints[0].connect(at, self.client(), SERVER, "localhost");
        let mut connections = [Some(client.expect("a connection")), None];
        let mut flight = VecDeque::new();
        for side in (0..2).cycle().take(HANDSHAKE_TRIPS as usize) {
            let (endpoint, connection) = (&mut endpoints[side], &mut connections[side]);
            while let Some(packet) = flight.pop_front() {
                let response = &mut Vec::new();
                match endpoint.handle(at, [SERVER, CLIENT][side], None, None, packet, response) {
                    Some(DatagramEvent::NewConnection(incoming)) => {
                        *connection = endpoint.accept(incoming, at, response, None).ok();
                    }
                    Some(DatagramEvent::ConnectionEvent(_, event)) => {
                        connection
                            .as_mut()
                            .expect("it is known")
                            .1
                            .handle_event(event);
                    }
                    Some(DatagramEvent::Response(_)) | None => {}
                }
            }
            let (_, connection) = connection.as_mut().expect("the server has accepted it");
            connection.set_max_concurrent_streams(Dir::Uni, STREAMS.into());
            let mut packets = Vec::new();
            transmit(connection, at, &mut packets, &mut 0);
            flight.extend(packets);
            at += one_way;
        }
        let mut ends = endpoints.into_iter().zip(connections);
        [SERVER, CLIENT].map(|peer| {
            let (endpoint, connection) = ends.next().expect("there are two");
            End::new(
                self.epoch,
                now,
                endpoint,
                connection.expect("it is connected"),
                peer,
            )
        })
    }
}

fn key() -> PrivateKeyDer<'static> {
    PrivateKeyDer::Pkcs8([&KEY_PREFIX[..], &[7; 32]].concat().into())
}

/// The congestion control of a connection, unless it has one of the library's controllers.
fn flow_of(connection: &Connection) -> Option<Arc<Flow>> {
    Flow::of(connection.congestion_state().clone_box())
}

/// Adds the packets that leave now, and counts the bytes of padding. Returns when the connection is due again.
fn transmit(
    connection: &mut Connection,
    now: Instant,
    packets: &mut Vec<BytesMut>,
    padded: &mut u64,
) -> Option<Instant> {
    let (flow, mut buffer, mut due) = (flow_of(connection), Vec::new(), None);
    loop {
        if let Some(flow) = &flow {
            due = due
                .into_iter()
                .chain(pace(connection, flow, now, packets, padded))
                .min();
        }
        let Some(transmit) = connection.poll_transmit(now, SEGMENTS, &mut buffer) else {
            return due.into_iter().chain(connection.poll_timeout()).min();
        };
        for packet in buffer.chunks(transmit.segment_size.unwrap_or(transmit.size)) {
            match flow.as_ref().filter(|flow| flow.is_paced()) {
                Some(flow) => flow
                    .with(|sender| sender.enqueue(flow.time(now), Bytes::copy_from_slice(packet))),
                None => packets.push(packet.into()),
            }
        }
        buffer.clear();
    }
}

/// As `relay/src/quic/pace.rs`. Returns when it is due again; timers have whole milliseconds.
fn pace(
    connection: &mut Connection,
    flow: &Flow,
    now: Instant,
    packets: &mut Vec<BytesMut>,
    padded: &mut u64,
) -> Option<Instant> {
    let time = flow.time(now);
    let (padding, due) = flow.with(|sender| {
        sender.update(time);
        sender.poll_packets(time, |packet| {
            packets.push(packet[..].into());
            true
        });
        (
            sender.poll_padding(time) as usize,
            sender.poll_timeout(time),
        )
    });
    let mut datagrams = connection.datagrams();
    let size = datagrams.max_size().unwrap_or(0).min(PADDING.len());
    if padding > 0 && datagrams.send_buffer_space() + size >= UNSENT_DATAGRAMS {
        for _ in 0..padding.div_ceil(size).min(UNSENT_DATAGRAMS / 2 / size) {
            let padding = Bytes::from_static(&PADDING[..size]);
            datagrams.send(padding, false).expect("there is room");
            *padded += size as u64;
        }
    }
    let ms = due?.saturating_since(time).as_millis() as u64;
    Some(now + Duration::from_millis(ms + 1))
}
