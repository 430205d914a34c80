//! The product's RTMP client as a publisher, with errors as text.

use std::{
    iter,
    path::PathBuf,
    sync::{Arc, LazyLock},
    time::Duration,
};

use bytes::Bytes;
use longspan_rtmp::client::Connection;
use parking_lot::Mutex;
use tokio::{
    net::TcpStream,
    time::{Instant, sleep_until, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    flv::{Parser, Tag},
    media,
};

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

/// Publishes [`Encoder::clip`] in real time and in a loop, until it is dropped or disconnected. Unlike ffmpeg it starts at once.
pub struct Encoder {
    task: AbortOnDropHandle<Result<(), String>>,
    sent: Arc<Mutex<Vec<Tag>>>,
}

impl Encoder {
    /// Small, with ten frames a second.
    pub fn clip() -> PathBuf {
        media::clip("size=128x72:rate=10", 44_100, "-g 10 -b:v 100k -b:a 32k")
    }

    /// Returns when the edge has accepted it.
    pub async fn start(url: &str) -> Result<Encoder, String> {
        Encoder::start_at(url, 0).await
    }

    /// The same without the clip's first seconds. Each second begins with a key frame.
    pub async fn start_at(url: &str, second: u32) -> Result<Encoder, String> {
        static TAGS: LazyLock<Vec<Tag>> = LazyLock::new(|| {
            let mut parser = Parser::default();
            parser.push(&std::fs::read(Encoder::clip()).expect("the clip"));
            let mut tags = Vec::from_iter(iter::from_fn(|| parser.next()));
            // The end of the H.264 sequence.
            tags.pop();
            tags
        });
        let mut publisher = Publisher::connect(url).await?;
        let skipped_ms = second * 1_000;
        let sent = Arc::new(Mutex::new(Vec::new()));
        let pictures = sent.clone();
        let task = tokio::spawn(async move {
            let (started, mut offset) = (Instant::now(), 0);
            loop {
                for tag in TAGS
                    .iter()
                    .filter(|tag| tag.config || tag.timestamp >= skipped_ms)
                {
                    let timestamp = offset + tag.timestamp.saturating_sub(skipped_ms);
                    sleep_until(started + Duration::from_millis(timestamp.into())).await;
                    if tag.is_picture() {
                        let arrived = Instant::now().into_std();
                        pictures.lock().push(Tag {
                            arrived,
                            ..tag.clone()
                        });
                    }
                    publisher
                        .send(tag.kind, timestamp, tag.body.clone())
                        .await?;
                }
                offset += TAGS[TAGS.len() - 1].timestamp - skipped_ms + 1;
            }
        });
        Ok(Encoder {
            task: AbortOnDropHandle::new(task),
            sent,
        })
    }

    /// The video frames so far, with their timestamps in the clip. `arrived` is when each was sent.
    pub fn pictures(&self) -> Vec<Tag> {
        self.sent.lock().clone()
    }

    /// Whether the edge has closed the connection.
    pub fn is_over(&self) -> bool {
        self.task.is_finished()
    }
}
