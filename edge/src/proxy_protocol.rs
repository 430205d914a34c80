//! Reads the header of HAProxy's PROXY protocol, version 1 or 2, and no byte after it.

use std::{io, net::SocketAddr, time::Duration};

use proxy_header::{Error, ParseConfig, ProxyHeader};
use tokio::{io::AsyncReadExt, net::TcpStream, time::timeout};

/// The longest PROXY protocol header with its extensions, in bytes.
// limit: bytes of a PROXY protocol header | connection | The connection is closed
const MAX_HEADER: usize = 4_096;

/// The client's address; `None` for a connection of the proxy itself, such as a health check.
pub(crate) async fn read(tcp: &mut TcpStream, limit: Duration) -> io::Result<Option<SocketAddr>> {
    let (mut buffer, mut read) = (vec![0; MAX_HEADER], 0);
    let header = async {
        loop {
            let seen = read + tcp.peek(&mut buffer[read..]).await?;
            if seen == read {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            match ProxyHeader::parse(&buffer[..seen], ParseConfig::default()) {
                Ok((header, len)) => {
                    let client = header.proxied_address().map(|it| it.source);
                    tcp.read_exact(&mut buffer[read..len]).await?;
                    return Ok(client);
                }
                Err(Error::BufferTooShort) if seen < MAX_HEADER => {
                    read += tcp.read_exact(&mut buffer[read..seen]).await?;
                }
                Err(error) => return Err(io::Error::new(io::ErrorKind::InvalidData, error)),
            }
        }
    };
    timeout(limit, header).await?
}
