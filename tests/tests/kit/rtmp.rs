//! The product's RTMP client as a publisher, with errors as text.

use std::time::Duration;

use bytes::Bytes;
use longspan_rtmp::client::Connection;
use tokio::{net::TcpStream, time::timeout};

/// How long an edge may take to accept a publisher.
const ACCEPT_DEADLINE: Duration = Duration::from_secs(20);

/// A connection that publishes; dropping it breaks it off.
pub struct Publisher(Connection<TcpStream>);

impl Publisher {
    /// Publishes at `rtmp://HOST:PORT/live/KEY`. The error has the edge's status.
    pub async fn connect(url: &str) -> Result<Publisher, String> {
        let rest = url.strip_prefix("rtmp://").ok_or("not an RTMP address")?;
        let (host, key) = rest.split_once("/live/").ok_or("no application")?;
        let accepted = timeout(ACCEPT_DEADLINE, async {
            let tcp = TcpStream::connect(host).await?;
            tcp.set_nodelay(true)?;
            let connection = Connection::publisher(tcp, &format!("rtmp://{host}/live"), key)?;
            connection.accepted().await
        });
        match accepted.await {
            Ok(accepted) => accepted.map(Publisher).map_err(|why| why.to_string()),
            Err(_) => Err(format!("{url}: not accepted within {ACCEPT_DEADLINE:?}")),
        }
    }

    /// Sends the body of an FLV tag; `kind` is the tag's (8 audio, 9 video, 18 script).
    pub async fn send(&mut self, kind: u8, timestamp: u32, body: Bytes) -> Result<(), String> {
        let sent = self.0.send(kind, timestamp, body).await;
        sent.map_err(|why| why.to_string())
    }
}
