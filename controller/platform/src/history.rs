//! Keeps the events of nodes, links and routes in the store, so that they outlast the leader.
//!
//! They are below `history/`, which older controllers ignore, in chunks that are named for their first event's time.

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::{sync::broadcast::error::TryRecvError, time::sleep};

use super::{Error, Platform, records};
use crate::state::key::ROOT;

/// How often new events are written. A leader that dies loses those of this time.
const INTERVAL: Duration = Duration::from_secs(2);
/// Events in one record of the store.
const CHUNK: usize = 50;
/// Chunks of each series. The oldest is deleted with each new one.
const MAX_CHUNKS: usize = 40;

/// Route changes are many, so they have a series of their own.
const SERIES: [(&str, &[&str]); 2] = [
    (
        "state",
        &[
            "node_joined",
            "node_left",
            "node_gone",
            "link_down",
            "link_up",
        ],
    ),
    ("routes", &["route_switched"]),
];

#[derive(Default, Serialize, Deserialize)]
struct Chunk {
    events: Vec<Arc<Value>>,
}

fn prefix(series: &str) -> String {
    format!("{ROOT}history/{series}/")
}

impl Platform {
    /// The stored events, each with `at_ms`.
    pub async fn history(&self) -> Result<Vec<Arc<Value>>, Error> {
        self.events_below(&format!("{ROOT}history/")).await
    }

    async fn events_below(&self, prefix: &str) -> Result<Vec<Arc<Value>>, Error> {
        let chunks = records::list::<Chunk>(self.store(), prefix).await?;
        Ok(chunks.into_iter().flat_map(|(_, it)| it.events).collect())
    }

    /// Shows earlier leaders' events, and stores new ones. What the store does not accept is lost.
    pub(super) async fn keep_history(&self) {
        let (recent, mut events) = self.handle.events.subscribe(usize::MAX);
        let since = recent.iter().rposition(|it| it["t"] == "leading");
        let mut new: Vec<_> = recent
            .into_iter()
            .skip(since.unwrap_or(usize::MAX))
            .collect();
        if let Ok(earlier) = self.events_below(&prefix(SERIES[0].0)).await {
            self.handle.events.restore(earlier);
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
                    .filter(|event| types.iter().any(|it| event["t"] == *it));
                if let Err(why) = self.append(series, open, own.cloned().collect()).await {
                    tracing::debug!(%why, "cannot store the event history");
                }
            }
            new.clear();
        }
    }

    /// `open`: the key and the content of the newest chunk.
    async fn append(
        &self,
        series: &str,
        open: &mut (String, Chunk),
        mut events: Vec<Arc<Value>>,
    ) -> Result<(), Error> {
        let (store, prefix) = (self.store(), prefix(series));
        // One burst must not displace everything before it.
        events.truncate(CHUNK * MAX_CHUNKS / 4);
        while let Some(first) = events.first() {
            if open.0.is_empty() || open.1.events.len() >= CHUNK {
                let at_ms = first["at_ms"].as_u64().unwrap_or(0);
                *open = (
                    format!("{prefix}{at_ms:013}-{:04}", 9_999 - events.len()),
                    Chunk::default(),
                );
                let keys = store.read(&prefix, None).await?.entries.into_iter();
                let old: Vec<_> = keys
                    .rev()
                    .skip(MAX_CHUNKS - 1)
                    .map(|it| it.key.to_string())
                    .collect();
                records::delete(store, &old).await?;
            }
            let (key, chunk) = &mut *open;
            chunk
                .events
                .extend(events.drain(..events.len().min(CHUNK - chunk.events.len())));
            let events = &chunk.events;
            records::update(store, key, |_| {
                Ok(Some(Chunk {
                    events: events.clone(),
                }))
            })
            .await?;
        }
        Ok(())
    }
}
