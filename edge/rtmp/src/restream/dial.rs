//! Opens a connection to a destination, at an address that the operator allows.

use std::{io, net::SocketAddr, time::Duration};

use longspan_proto::{allow_list::AllowList, destination::Destination};
use longspan_tls::explain;
use rustix::net::sockopt::set_tcp_user_timeout;
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, lookup_host},
    sync::OnceCell,
    task::spawn_blocking,
    time::timeout,
};
use tokio_rustls::TlsConnector;

/// How long one address has to accept, before the next one is tried. It covers two lost SYNs.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(4);
/// The most addresses of a host that are tried, those of IPv4 and IPv6 in turns.
const MAX_ADDRESSES: usize = 4;
/// How long the TLS handshake may take.
const TLS_TIMEOUT: Duration = Duration::from_secs(10);

/// A TCP connection, with TLS or without.
pub trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// Resolves the host once, so the addresses that are checked are those that are used. The system closes the connection
/// when its data is not acknowledged within `stall`.
pub async fn dial(
    destination: &Destination,
    allowed: &AllowList,
    stall: Duration,
) -> Result<(Box<dyn Socket>, SocketAddr), String> {
    let Destination { host, port, .. } = destination;
    let found = lookup_host((&**host, *port)).await;
    let found = found.map_err(|why| format!("cannot resolve {host}: {why}"))?;
    let addresses = allowed.filter(host, found).map_err(|why| why.to_string())?;
    let (socket, address) = connect(addresses, stall)
        .await
        .map_err(|why| format!("cannot connect to {host} port {port}: {}", explain(&why)))?;
    if !destination.is_secure {
        return Ok((Box::new(socket), address));
    }
    let secured = async {
        let name = ServerName::try_from(host.clone()).map_err(io::Error::other)?;
        timeout(TLS_TIMEOUT, connector().await?.connect(name, socket)).await?
    };
    match secured.await {
        Ok(socket) => Ok((Box::new(socket), address)),
        Err(why) => Err(format!(
            "TLS with {host} failed: {}",
            destination.redact(&why.to_string())
        )),
    }
}

async fn connect(
    mut addresses: Vec<SocketAddr>,
    stall: Duration,
) -> io::Result<(TcpStream, SocketAddr)> {
    let (mut error, mut was_ipv4) = (io::ErrorKind::NotFound.into(), None);
    for _ in 0..addresses.len().min(MAX_ADDRESSES) {
        let other_family = addresses
            .iter()
            .position(|it| Some(it.is_ipv4()) != was_ipv4);
        let address = addresses.remove(other_family.unwrap_or(0));
        was_ipv4 = Some(address.is_ipv4());
        match timeout(ADDRESS_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(socket)) => {
                socket.set_nodelay(true)?;
                set_tcp_user_timeout(&socket, stall.as_millis() as u32)?;
                return Ok((socket, address));
            }
            Ok(Err(why)) => error = why,
            Err(elapsed) => error = elapsed.into(),
        }
    }
    Err(error)
}

/// Trusts the system's authorities, which are read once.
async fn connector() -> io::Result<&'static TlsConnector> {
    static CONNECTOR: OnceCell<TlsConnector> = OnceCell::const_new();
    let load = async || Ok(spawn_blocking(longspan_http::tls::system).await??.into());
    CONNECTOR.get_or_try_init(load).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_server_that_is_not_allowed_gets_no_connection() {
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        server.set_nonblocking(true).unwrap();
        let port = server.local_addr().unwrap().port();
        let dial = async |host: &str, allowed: &AllowList| {
            let destination = Destination::parse(&format!("rtmp://{host}:{port}/live/key"), None);
            dial(&destination.unwrap(), allowed, TLS_TIMEOUT)
                .await
                .map(drop)
        };
        for host in ["127.0.0.1", "localhost", "[::ffff:127.0.0.1]"] {
            let why = dial(host, &AllowList::default()).await.unwrap_err();
            assert!(why.contains("controller.outbound_allow"), "{why}");
        }
        assert!(server.accept().is_err());
        let allowed = AllowList::parse(&["127.0.0.1".into()]).unwrap();
        assert_eq!(dial("localhost", &allowed).await, Ok(()));
    }
}
