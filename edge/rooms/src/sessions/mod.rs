//! The telemetry of this edge's sessions, and of their players.
//!
//! A session only counts, in a log of its own. [`Sessions::take_rows`] collects the logs.

mod log;
mod player;
mod views;

use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicU64, Ordering},
    },
};

use longspan_access::auth::Verb;
use longspan_proto::{
    control::Views,
    ids::{RoomName, Stream},
};
use longspan_telemetry::{Feed, Row};
use parking_lot::Mutex;
use tokio::time::Instant;

use self::log::Subject;
pub(crate) use self::{log::Open, views::register_metrics};
pub use self::{log::SessionLog, player::PlayerReport};
use crate::permit::Permit;

/// The most logs of sessions, and of readers. Further ones are not recorded.
pub const MAX_LOGS: usize = 200_000;

/// The logs of one edge.
#[derive(Default)]
pub struct Sessions {
    last_id: AtomicU64,
    sessions: Mutex<HashMap<Key, Arc<SessionLog>>>,
    players: Mutex<player::Reports>,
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
pub fn now_ms() -> u64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed().as_millis() as u64
}

impl Sessions {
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
                    role: access.rank().map_or("", |rank| rank.name()),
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
    pub fn has_hls_session(&self, permit: &Permit) -> bool {
        self.sessions.lock().contains_key(&Key::requests(permit))
    }

    /// The number of such viewers.
    pub fn hls_sessions(&self) -> usize {
        let sessions = self.sessions.lock();
        sessions
            .keys()
            .filter(|it| matches!(it, Key::Requests(..)))
            .count()
    }

    /// Records the report of a viewer.
    pub fn add_report(&self, permit: Permit, report: PlayerReport) {
        if self.players.lock().add(permit, &report) {
            self.views.lock().add(now_ms(), &report.view);
        }
    }

    /// How streams have played in the last day.
    pub fn views(&self) -> Vec<Views> {
        self.views.lock().recent(now_ms())
    }

    /// The rows of the time since the last call, which ends at the Unix time `at_ms`. Viewers add to their `feeds`.
    pub fn take_rows(
        &self,
        at_ms: u64,
        feeds: &mut BTreeMap<(RoomName, Stream), Feed>,
        full_addresses: bool,
    ) -> Vec<Row> {
        // Not under the lock, which each HLS request needs.
        let logs: Vec<_> = self.sessions.lock().values().cloned().collect();
        let mut rows = Vec::with_capacity(logs.len() + feeds.len());
        for log in logs {
            let feed = log.watched().and_then(|it| feeds.get_mut(&it));
            rows.extend(log.take(at_ms, feed, full_addresses));
        }
        self.sessions.lock().retain(|_, log| !log.is_recorded());
        rows.extend(self.players.lock().take());
        rows
    }
}
