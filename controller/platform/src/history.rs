//! Keeps the events of nodes, links and routes in the store, so that they outlast the leader.

use std::{sync::Arc, time::Duration};

use longspan_store::{Collection, Resource, Stored, Transaction};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::{sync::broadcast::error::TryRecvError, time::sleep};

use crate::{Error, context::Context};

/// How often new events are written. A leader that dies loses those of this time.
const INTERVAL: Duration = Duration::from_secs(2);
/// Events in one chunk.
const CHUNK: usize = 50;
/// Chunks of each series. The oldest is deleted with each new one.
const MAX_CHUNKS: usize = 40;

/// Route changes are many, so they have a series of their own.
const SERIES: [(&str, &[&str]); 2] = [
    (
        "state/",
        &[
            "node_joined",
            "node_left",
            "node_gone",
            "link_down",
            "link_up",
        ],
    ),
    ("routes/", &["route_switched"]),
];

#[derive(Clone, Default, Serialize, Deserialize)]
struct Chunk {
    events: Vec<Arc<Value>>,
}

impl Resource for Chunk {
    const KIND: &str = "event history";
    const KEYS: &[&str] = &["history/{}"];
    const IS_CACHED: bool = false;
    /// The series, and the time of the first event.
    type Id = String;
}

/// See the [module](self).
pub struct History {
    cx: Context,
    chunks: Collection<Chunk>,
}

impl History {
    pub(crate) fn new(cx: &Context) -> History {
        let (cx, chunks) = (cx.clone(), cx.leader.collection());
        History { cx, chunks }
    }

    /// The stored events of one series, or with `""` of all. Each has `at_ms`.
    pub async fn events(&self, series: &str) -> Result<Vec<Arc<Value>>, Error> {
        let chunks = self.read(series).await?.into_iter();
        Ok(chunks
            .flat_map(|chunk| chunk.value.events.clone())
            .collect())
    }

    async fn read(&self, series: &str) -> Result<Vec<Stored<Chunk>>, Error> {
        let prefix = Chunk::key(&series.to_owned());
        let entries = self.cx.leader.store().read(&prefix, None).await?.entries;
        Ok(entries.iter().flat_map(Stored::decode).collect())
    }

    /// Shows earlier leaders' events, and stores new ones. What the store does not accept is lost.
    pub(crate) async fn run(&self) {
        let feed = &self.cx.backbone.events;
        let (recent, mut events) = feed.subscribe(usize::MAX);
        let since = recent.iter().rposition(|event| event["t"] == "leading");
        let mut new: Vec<_> = recent
            .into_iter()
            .skip(since.unwrap_or(usize::MAX))
            .collect();
        if let Ok(earlier) = self.events(SERIES[0].0).await {
            feed.restore(earlier);
        }
        let mut open = SERIES.map(|_| (String::new(), Chunk::default()));
        loop {
            sleep(INTERVAL).await;
            loop {
                match events.try_recv() {
                    Ok(event) => new.push(event),
                    Err(TryRecvError::Lagged(_)) => {}
                    Err(_) => break,
                }
            }
            for ((series, types), open) in SERIES.iter().zip(&mut open) {
                let own = new
                    .iter()
                    .filter(|event| types.iter().any(|kind| event["t"] == *kind));
                if let Err(why) = self.append(series, open, own.cloned().collect()).await {
                    tracing::debug!(%why, "cannot store the event history");
                }
            }
            new.clear();
        }
    }

    /// `id`, `chunk`: the newest one.
    async fn append(
        &self,
        series: &str,
        (id, chunk): &mut (String, Chunk),
        mut events: Vec<Arc<Value>>,
    ) -> Result<(), Error> {
        // One burst must not displace everything before it.
        events.truncate(CHUNK * MAX_CHUNKS / 4);
        while let Some(first) = events.first() {
            let mut tx = Transaction::default();
            if id.is_empty() || chunk.events.len() >= CHUNK {
                let at_ms = first["at_ms"].as_u64().unwrap_or(0);
                *id = format!("{series}{at_ms:013}-{:04}", 9_999 - events.len());
                chunk.events.clear();
                for old in self
                    .read(series)
                    .await?
                    .iter()
                    .rev()
                    .skip(MAX_CHUNKS - 1)
                    .take(MAX_CHUNKS)
                {
                    self.chunks.delete(&mut tx, &old.id)?;
                }
            }
            let room = CHUNK - chunk.events.len();
            chunk.events.extend(events.drain(..events.len().min(room)));
            self.chunks.put(&mut tx, id, chunk)?;
            self.cx.leader.commit(tx).await?;
        }
        Ok(())
    }
}
