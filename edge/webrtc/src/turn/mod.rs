//! TURN over TLS on the HTTPS port, for networks that pass nothing but TLS.
//!
//! Credentials belong to one WebRTC session and are valid as long as it exists, so they need the user's token, and end
//! with an expiry, a removal or a revocation. An allocation opens no socket. Its packets go to that session's worker,
//! as those of ICE-TCP do, and can reach nothing else.

mod protocol;
mod quota;

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU16, Ordering},
    },
};

use aws_lc_rs::hmac;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use longspan_access::auth::Access;
use longspan_rooms::metrics::rejected;
use metrics::describe_gauge;
use rand::distr::{Alphanumeric, SampleString};
use str0m::{Candidate, net::Protocol};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use url::Url;

use self::quota::{Quota, Slot};
pub use self::{
    protocol::{Connection, Endpoints, Error, Host, Refusal},
    quota::Limits,
};
use crate::{
    ice_servers::{IceServer, pseudonym},
    routes::{SessionId, named_by},
    server::Server,
    socket::{Datagram, canonical},
    tcp::{self, Framing, TcpSender},
    worker::Command,
};

/// The name of TURN in a TLS handshake (RFC 7443). Browsers send none.
pub const ALPN: &str = "stun.turn";

/// Relayed addresses have the ports from here on, because browsers refuse low ones.
const FIRST_PORT: u16 = 0x8000;

/// The TURN server of an edge.
pub struct Turn {
    server: Arc<Server>,
    url: String,
    /// The candidate that clients send to.
    peer: SocketAddr,
    /// Derives passwords from user names. Sessions do not outlive the process, so it need not either.
    secret: hmac::Key,
    quota: Quota,
    /// Gives the allocations of a session different addresses.
    connections: AtomicU16,
}

impl Turn {
    /// `https_url` is the edge's public URL. `None` if that is not HTTPS, if `limits` allow no allocation, or if
    /// sessions accept no TCP connections.
    pub fn new(server: Arc<Server>, https_url: &str, limits: Limits) -> Option<Turn> {
        describe_gauge!(
            "longspan_turn_allocations",
            "Open allocations of the edge's TURN server"
        );
        (limits.allocations > 0).then_some(Turn {
            url: url(https_url)?,
            peer: peer(&server.candidates)?,
            quota: Quota::new(server.streams.node.pools(), limits),
            server,
            secret: hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>()),
            connections: AtomicU16::new(0),
        })
    }

    /// This server, with the credentials for a session of `user`, or for two whose names a comma joins.
    pub fn ice_server(&self, user: &Access, session: &str) -> IceServer {
        let username = format!(
            "{session}:{}.{}",
            pseudonym(user, session),
            user.room.tenant
        );
        IceServer {
            url: self.url.clone(),
            credentials: Some((username.clone(), self.password(&username))),
        }
    }

    /// Serves a client after its TLS handshake, until it leaves, its session ends or the edge stops. `socket` finds the
    /// socket under `tls`.
    pub async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        tls: S,
        socket: fn(&S) -> &TcpStream,
        client: SocketAddr,
    ) {
        let port = FIRST_PORT | self.connections.fetch_add(1, Ordering::Relaxed);
        let endpoints = Endpoints {
            client: canonical(client),
            relayed: SocketAddr::new(self.peer.ip(), port),
            peer: self.peer,
        };
        let sender = TcpSender::default();
        let client = Client {
            connection: Connection::new(
                endpoints,
                Alphanumeric.sample_string(&mut rand::rng(), 24),
            ),
            relay: Relay {
                turn: self,
                sender: &sender,
                relayed: endpoints.relayed,
                allocation: None,
                second: None,
            },
        };
        let served = tcp::run(tls, socket, &sender, client);
        let stop = &self.server.streams.stop;
        if let Some(Err(error)) = stop.run_until_cancelled(served).await {
            tracing::debug!(%error, "TURN connection failed");
        }
    }

    fn password(&self, username: &str) -> String {
        URL_SAFE_NO_PAD.encode(hmac::sign(&self.secret, username.as_bytes()))
    }
}

/// The `turns:` URL (RFC 7065) with the host and port of an HTTPS URL.
fn url(https_url: &str) -> Option<String> {
    let url = Url::parse(https_url)
        .ok()
        .filter(|it| it.scheme() == "https")?;
    let (host, port) = (url.host_str()?, url.port_or_known_default()?);
    Some(format!("turns:{host}:{port}?transport=tcp"))
}

/// The best UDP candidate, in IPv4 if possible, which clients expect of a relayed address. The session receives
/// relayed packets at a TCP candidate of the same family.
fn peer(candidates: &[Candidate]) -> Option<SocketAddr> {
    let addresses = |protocol| {
        let all = candidates.iter();
        all.filter(move |candidate| candidate.proto() == protocol)
            .map(Candidate::addr)
    };
    addresses(Protocol::Udp)
        .filter(|udp| addresses(Protocol::Tcp).any(|tcp| tcp.is_ipv4() == udp.is_ipv4()))
        .min_by_key(SocketAddr::is_ipv6)
}

struct Client<'a> {
    connection: Connection,
    relay: Relay<'a>,
}

/// Connects a client to its session.
struct Relay<'a> {
    turn: &'a Turn,
    sender: &'a TcpSender,
    relayed: SocketAddr,
    allocation: Option<(SessionId, Slot<'a>)>,
    /// Another session of the same client. The first STUN message shows which one the allocation is for.
    second: Option<SessionId>,
}

impl Framing for Client<'_> {
    fn receive(&mut self, input: &[u8], replies: &mut Vec<u8>) -> io::Result<Option<usize>> {
        let received = self.connection.receive(input, &mut self.relay, replies);
        received.map_err(|error| {
            rejected("turn_invalid");
            io::Error::new(io::ErrorKind::InvalidData, error)
        })
    }

    fn put(&self, output: &mut Vec<u8>, packet: &[u8]) {
        self.connection.put(output, packet);
    }
}

impl Host for Relay<'_> {
    fn password(&self, username: &str) -> String {
        self.turn.password(username)
    }

    fn allocate(&mut self, username: &str) -> Result<(), Refusal> {
        let turn = self.turn;
        let mut allocation = || {
            let (session, user) = username.split_once(':').ok_or(Refusal::Expired)?;
            let (user, tenant) = user.split_once('.').ok_or(Refusal::Expired)?;
            let slot = turn.quota.take(tenant, user)?;
            let (session, second) = session.split_once(',').unwrap_or((session, ""));
            self.second = turn.server.routes.find_by_name(second);
            let session = turn.server.routes.attach(session, self.sender);
            Ok((session.ok_or(Refusal::Expired)?, slot))
        };
        let allocation = allocation();
        self.allocation = Some(allocation.inspect_err(|refusal| {
            rejected(match refusal {
                Refusal::Expired => "turn_expired",
                Refusal::Quota => "too_many_turn_allocations_per_user",
                Refusal::Capacity => "too_many_turn_allocations",
            });
        })?);
        Ok(())
    }

    fn deliver(&mut self, packet: &[u8]) {
        let Some((session, _)) = &mut self.allocation else {
            return;
        };
        let named = || self.turn.server.routes.find_by_name(&named_by(packet)?);
        if let Some(second) = self.second.take_if(|second| named() == Some(*second)) {
            *session = second;
        }
        let session = *session;
        let datagram = Datagram {
            from: self.relayed,
            to: None,
            bytes: packet.to_vec(),
            tcp: Some(self.sender.clone()),
        };
        let worker = self.turn.server.worker(session);
        let _ = worker.try_send(Command::Datagram(session, datagram));
    }

    fn release(&mut self) {
        self.sender.close();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::candidates::{Addresses, candidates};

    #[test]
    fn the_url_has_the_host_and_port_of_https() {
        for (https, authority) in [
            ("https://sg.example.org/school", "sg.example.org:443"),
            ("https://192.0.2.1:8443", "192.0.2.1:8443"),
            ("https://[2001:db8::1]", "[2001:db8::1]:443"),
        ] {
            assert_eq!(url(https), Some(format!("turns:{authority}?transport=tcp")));
        }
        assert_eq!(url("http://sg.example.org"), None);
    }

    #[test]
    fn the_peer_is_the_first_ipv4_candidate() {
        let ips = ["2001:db8::1", "192.0.2.2", "192.0.2.1"].map(|ip| ip.parse().unwrap());
        let peer_with = |https: &str| {
            let (udp, offered) = ("[::]:8189".parse().unwrap(), Addresses::Only(ips.into()));
            peer(&candidates(udp, https.parse().unwrap(), &offered))
        };
        assert_eq!(peer_with("[::]:443"), "192.0.2.2:8189".parse().ok());
        assert_eq!(peer_with("127.0.0.1:443"), None);
    }
}
