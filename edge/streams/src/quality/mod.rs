//! The telemetry of the streams that arrive at this edge.
//!
//! A reader only counts, in a log of its own. [`Quality::take_rows`] collects the logs.

mod delivery;
mod feed;
mod pauses;

use std::{collections::BTreeMap, sync::Arc};

use longspan_proto::{
    control::Delivery,
    ids::{RoomName, Stream},
};
use longspan_rooms::sessions::{MAX_LOGS, Sessions};
use longspan_telemetry::{Body, Feed, Row};
use parking_lot::Mutex;

use self::delivery::Deliveries;
pub(crate) use self::feed::{FeedLog, TrackLog};

/// The logs of one edge's readers.
#[derive(Default)]
pub struct Quality {
    feeds: Mutex<Vec<Arc<FeedLog>>>,
    deliveries: Mutex<Deliveries>,
}

impl Quality {
    /// A log for a reader, until it is dropped.
    pub(crate) fn feed(&self, room: &RoomName, stream: &Stream) -> Arc<FeedLog> {
        let log = Arc::new(FeedLog::new(room.clone(), stream.clone()));
        let mut feeds = self.feeds.lock();
        if feeds.len() < MAX_LOGS {
            feeds.push(log.clone());
        }
        log
    }

    /// How streams have arrived in the last minute of rows, and how they have played in the last day.
    pub fn delivery(&self, sessions: &Sessions) -> Delivery {
        Delivery {
            views: sessions.views(),
            ..self.deliveries.lock().recent()
        }
    }

    /// The rows of the `span_ms` before the Unix time `at_ms`, which is the time since the last call.
    pub fn take_rows(
        &self,
        sessions: &Sessions,
        at_ms: u64,
        span_ms: u64,
        full_addresses: bool,
    ) -> Vec<Row> {
        let mut feeds: BTreeMap<(RoomName, Stream), Feed> = BTreeMap::new();
        self.feeds.lock().retain(|log| {
            let is_read = Arc::strong_count(log) > 1;
            log.add_to(
                feeds
                    .entry((log.room.clone(), log.stream.clone()))
                    .or_default(),
            );
            is_read
        });
        let mut rows = sessions.take_rows(at_ms, &mut feeds, full_addresses);
        let of_rooms = feeds.iter().map(|((room, _), feed)| (room, feed));
        self.deliveries.lock().add(of_rooms);
        let feeds = feeds
            .into_iter()
            .map(|((room, _), it)| (room, Body::Feed(it)));
        rows.extend(feeds.map(|(room, body)| Row::new(at_ms, span_ms, Some(&room), body)));
        rows
    }
}
