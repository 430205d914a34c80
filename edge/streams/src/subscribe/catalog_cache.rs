//! Catalogs of streams that nobody watches at this edge.

use std::{collections::HashMap, sync::Arc, time::Duration};

use longspan_media::{Catalog, Player};
use longspan_proto::{
    ids::{Generation, RoomName, Stream, Track, TrackId},
    wire::Start,
};
use longspan_relay::{forward::LocalEvent, node::Handle};
use longspan_rooms::Origin;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

/// How long to wait for a catalog: enough for the longest path and a lost packet.
const TIMEOUT: Duration = Duration::from_secs(1);

/// How long an entry is valid. A catalog rarely changes within a generation.
const MAX_AGE: Duration = Duration::from_secs(10);

/// The same for one that rejects viewers: a transcoder may be free at any time, and an audience may grow.
const MAX_AGE_AT_LIMIT: Duration = Duration::from_secs(1);

/// The most entries. When full, all are removed.
const MAX_ENTRIES: usize = 4_096;

#[derive(Debug, Default)]
pub(crate) struct CatalogCache {
    entries: Mutex<HashMap<(RoomName, Stream), Entry>>,
}

#[derive(Debug)]
struct Entry {
    generation: Generation,
    /// `None` if it did not come in time.
    catalog: Option<Arc<Catalog>>,
    at: Instant,
}

impl Entry {
    fn max_age(&self) -> Duration {
        let (h264, vp8) = (true, true);
        let rejects = |catalog: &Arc<Catalog>| {
            let is_playable = catalog
                .video()
                .is_none_or(|video| Player::WebRtc { h264, vp8 }.decodes(video));
            catalog.transcoding_limit.is_some()
                || catalog.audience.is_some()
                || (catalog.transcoding_error.is_some() && !is_playable)
        };
        match self.catalog.as_ref().is_some_and(rejects) {
            true => MAX_AGE_AT_LIMIT,
            false => MAX_AGE,
        }
    }
}

impl CatalogCache {
    /// Removes an entry that may be out of date.
    pub(crate) fn forget(&self, room: &RoomName, stream: &Stream) {
        self.entries.lock().remove(&(room.clone(), stream.clone()));
    }

    /// The catalog, asked of the publisher's edge unless there is a valid entry.
    pub(crate) async fn get(
        &self,
        node: &Handle,
        room: &RoomName,
        stream: &Stream,
        origin: &Origin,
    ) -> Option<Arc<Catalog>> {
        let key = (room.clone(), stream.clone());
        if let Some(entry) = self.entries.lock().get(&key)
            && entry.generation == origin.generation
            && entry.at.elapsed() < entry.max_age()
        {
            return entry.catalog.clone();
        }
        let catalog = timeout(TIMEOUT, fetch(node, room, stream, origin)).await;
        let catalog = catalog.ok().flatten().map(Arc::new);
        let mut entries = self.entries.lock();
        if entries.len() >= MAX_ENTRIES {
            entries.clear();
        }
        let entry = Entry {
            generation: origin.generation,
            catalog: catalog.clone(),
            at: Instant::now(),
        };
        entries.insert(key, entry);
        catalog
    }
}

/// Asks the publisher's edge.
pub(crate) async fn fetch(
    node: &Handle,
    room: &RoomName,
    stream: &Stream,
    origin: &Origin,
) -> Option<Catalog> {
    let track = TrackId {
        room: room.clone(),
        stream: stream.clone(),
        track: Track::new("catalog").ok()?,
        generation: origin.generation,
    };
    let (edge, ticket) = (origin.node.clone(), origin.ticket.clone());
    let mut subscription = node.subscribe_with(track, edge, Start::Latest, Duration::ZERO, ticket);
    loop {
        match subscription.next().await? {
            LocalEvent::Frame { frame, .. } => return Catalog::decode(&frame.payload).ok(),
            LocalEvent::End { .. } => return None,
            _ => {}
        }
    }
}
