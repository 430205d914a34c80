//! The product's RTMP client at the edge of a test.

use bytes::Bytes;
pub use longspan_media::flv::tag_type::{AUDIO, SCRIPT as DATA, VIDEO};
use longspan_rtmp::client::Connection;
use longspan_tests::within;
use tokio::net::TcpStream;

use super::backbone::Backbone;

pub struct Client(Connection<TcpStream>);

impl Client {
    /// Connects to publish `key`. The first status is the edge's response.
    pub async fn publish(edge: &Backbone, app: &str, key: &str) -> Client {
        let tcp = TcpStream::connect(edge.addresses.rtmp).await.unwrap();
        let url = format!("rtmp://{}/{app}", edge.addresses.rtmp);
        Client(Connection::publisher(tcp, &url, key).unwrap())
    }

    pub async fn send(&mut self, kind: u8, timestamp: u32, payload: &[u8]) {
        let body = Bytes::copy_from_slice(payload);
        self.0.send(kind, timestamp, body).await.unwrap();
    }

    /// The code and the description of the next `onStatus`.
    pub async fn status(&mut self) -> (String, String) {
        let status = within("a status", self.0.status()).await;
        let status = status.unwrap();
        (status.code, status.description)
    }
}
