//! The telemetry of this edge's sessions, of the streams that arrive for them, and of their players.
//!
//! A session or a reader only counts, in a log of its own. [`Quality::take_rows`] collects the logs.

mod delivery;
mod feed;
mod pauses;
mod player;
mod session;
mod views;

use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicU64, Ordering},
    },
};

use longspan_proto::{
    control::Delivery,
    ids::{RoomName, Stream},
};
use longspan_telemetry::{Body, Feed, Row};
use parking_lot::Mutex;
use tokio::time::Instant;

use self::{delivery::Deliveries, session::Subject};
pub(crate) use self::{
    feed::{FeedLog, TrackLog},
    session::Open,
    views::register_metrics,
};
pub use self::{player::PlayerReport, session::SessionLog};
use crate::{auth::Verb, permit::Permit};

/// The most logs of sessions, and of readers. Further ones are not recorded.
const MAX_LOGS: usize = 200_000;

/// The logs of one edge.
#[derive(Default)]
pub struct Quality {
    last_id: AtomicU64,
    sessions: Mutex<HashMap<Key, Arc<SessionLog>>>,
    feeds: Mutex<Vec<Arc<FeedLog>>>,
    players: Mutex<player::Reports>,
    deliveries: Mutex<Deliveries>,
    views: Mutex<views::ViewCounts>,
}

#[derive(PartialEq, Eq, Hash)]
enum Key {
    Connection(u64),
    /// HLS has no connection: a viewer's requests for a stream are one session.
    Requests(RoomName, Option<Stream>, String, Option<IpAddr>),
}

impl Key {
    fn requests(permit: &Permit) -> Key {
        let (room, identity) = (permit.access.room.clone(), permit.access.identity.clone());
        Key::Requests(room, permit.stream.clone(), identity, permit.address)
    }
}

/// A monotonic clock, in ms.
pub(crate) fn now_ms() -> u64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed().as_millis() as u64
}

impl Quality {
    /// Opens the log of a permit's session. The session ends when all its [`Open`]s are dropped.
    pub(crate) fn open(&self, permit: &Permit) -> Open {
        if let Some(log) = permit.log.get() {
            return Open::new(log.clone());
        }
        let (id, access) = (
            self.last_id.fetch_add(1, Ordering::Relaxed) + 1,
            &permit.access,
        );
        let key = match permit.protocol.name {
            "hls" => Key::requests(permit),
            _ => Key::Connection(id),
        };
        let mut sessions = self.sessions.lock();
        let log = sessions.get(&key).cloned().unwrap_or_else(|| {
            let log = Arc::new(SessionLog::new(
                id,
                Subject {
                    room: access.room.clone(),
                    stream: permit.stream.clone(),
                    member: access.identity.clone(),
                    protocol: permit.protocol.name,
                    is_publisher: permit.verb == Verb::Publish,
                    address: permit.address,
                },
            ));
            if sessions.len() < MAX_LOGS {
                sessions.insert(key, log.clone());
            }
            log
        });
        Open::new(permit.log.get_or_init(|| log).clone())
    }

    /// Whether the permit's viewer has recently got a file of HLS.
    pub(crate) fn has_hls_session(&self, permit: &Permit) -> bool {
        self.sessions.lock().contains_key(&Key::requests(permit))
    }

    /// The number of such viewers.
    pub(crate) fn hls_sessions(&self) -> usize {
        let sessions = self.sessions.lock();
        sessions
            .keys()
            .filter(|it| matches!(it, Key::Requests(..)))
            .count()
    }

    pub(crate) fn add_report(&self, permit: Permit, report: PlayerReport) {
        if self.players.lock().add(permit, &report) {
            self.views.lock().add(now_ms(), &report.view);
        }
    }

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
    pub fn delivery(&self) -> Delivery {
        Delivery {
            views: self.views.lock().recent(now_ms()),
            ..self.deliveries.lock().recent()
        }
    }

    /// The rows of the `span_ms` before the Unix time `at_ms`, which is the time since the last call.
    pub fn take_rows(&self, at_ms: u64, span_ms: u64, full_addresses: bool) -> Vec<Row> {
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
        self.deliveries.lock().add(feeds.values());
        // Not under the lock, which each HLS request needs.
        let logs: Vec<_> = self.sessions.lock().values().cloned().collect();
        let mut rows = Vec::with_capacity(logs.len() + feeds.len());
        for log in logs {
            let feed = log.watched().and_then(|it| feeds.get_mut(&it));
            rows.extend(log.take(at_ms, feed, full_addresses));
        }
        self.sessions.lock().retain(|_, log| !log.is_recorded());
        let feeds = feeds
            .into_iter()
            .map(|((room, _), it)| (room, Body::Feed(it)));
        rows.extend(feeds.map(|(room, body)| Row::new(at_ms, span_ms, Some(&room), body)));
        rows.extend(self.players.lock().take());
        rows
    }
}
