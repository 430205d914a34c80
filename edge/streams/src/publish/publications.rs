//! The streams published at this edge. A publisher that reconnects here replaces its old connection at once,
//! without waiting for the controllers.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use longspan_proto::ids::{Generation, RoomName, Stream};
use longspan_relay::pools::{self, Pool, Pools, User};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::{error::Refused, history::History};
use crate::{Limits, transcoding::Demands};

type Key = (RoomName, Stream);

/// How long the HLS numbers of an ended stream are stored: as long as players may wait for it.
const NUMBERS_KEPT: Duration = Duration::from_secs(600);

/// How long a playlist continues without a publisher, by default, and so keeps its target duration.
const TARGET_KEPT: Duration = Duration::from_secs(30);

/// The most streams whose HLS numbers are stored. When full, the next generation of a further stream begins
/// with the controller's numbers.
const MAX_NUMBERS: usize = 4_096;

/// The streams published at this edge.
#[derive(Debug)]
pub(crate) struct Publications {
    permits: Pool,
    pub(super) conversions: Pool,
    /// See [`Limits::voices`].
    pub(super) voices: usize,
    pub(crate) history: History,
    pub(crate) demands: Arc<Demands>,
    published: Mutex<HashMap<Key, Published>>,
    numbers: Mutex<HashMap<Key, StoredNumbers>>,
}

/// What the generations of one stream share.
#[derive(Debug)]
struct Published {
    newest: watch::Sender<Generation>,
    /// The publisher of the newest generation.
    identity: String,
    key_frame_requests: Arc<Notify>,
}

/// The HLS numbers of a generation's first group. A playlist's numbers must not fall (RFC 8216 §6.2.2), even
/// when the publisher reconnects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct HlsNumbers {
    pub(super) sequence: u64,
    /// `None`: derived from the sequence number.
    pub(super) discontinuity: Option<u32>,
    /// The target duration of playlists that continue. `None`: derived from the first group.
    pub(super) target: Option<u64>,
}

/// The HLS numbers that follow a generation.
#[derive(Debug)]
struct StoredNumbers {
    generation: Generation,
    next: HlsNumbers,
    at: Instant,
}

/// A place for one publisher within the limit.
#[derive(Debug)]
pub(super) struct Slot {
    publications: Arc<Publications>,
    permit: pools::Slot,
}

/// One generation of a stream that is published at this edge, until dropped.
#[derive(Debug)]
pub(super) struct Registration {
    publications: Arc<Publications>,
    key: Key,
    generation: Generation,
    newest: watch::Receiver<Generation>,
    key_frame_requests: Arc<Notify>,
    _permit: pools::Slot,
}

impl Publications {
    /// The number of publishers.
    pub(crate) fn count(&self) -> usize {
        self.permits.used()
    }

    pub(crate) fn new(pools: &Pools, limits: &Limits) -> Publications {
        Publications {
            permits: pools.add("publishers", limits.publishers),
            conversions: pools.add("transcoded streams", limits.transcodes),
            voices: limits.voices,
            history: History::default(),
            demands: Arc::default(),
            published: Mutex::default(),
            numbers: Mutex::default(),
        }
    }

    pub(super) fn reserve(
        self: &Arc<Publications>,
        tenant: &str,
        user: Option<User>,
    ) -> Result<Slot, Refused> {
        let (limit, permit) = (self.permits.limit(), self.permits.take(tenant, user));
        Ok(Slot {
            publications: self.clone(),
            permit: permit.ok_or(Refused::TooMany { limit })?,
        })
    }

    /// Whether `identity` publishes the stream at this edge.
    pub(crate) fn is_published_by(&self, stream: &Key, identity: &str) -> bool {
        let table = self.published.lock();
        table
            .get(stream)
            .is_some_and(|published| published.identity == identity)
    }

    /// Passes a viewer's request on to the stream's publisher, if that is at this edge.
    pub(crate) fn request_key_frame(&self, stream: &Key) {
        if let Some(published) = self.published.lock().get(stream) {
            published.key_frame_requests.notify_one();
        }
    }
}

impl Slot {
    /// Registers a generation, and notifies older ones of the same stream.
    pub(super) fn register(
        self,
        room: RoomName,
        stream: Stream,
        generation: Generation,
        publisher: &str,
    ) -> Registration {
        let key = (room, stream);
        let mut table = self.publications.published.lock();
        let Published {
            newest,
            identity,
            key_frame_requests,
        } = table.entry(key.clone()).or_insert_with(|| Published {
            newest: watch::Sender::new(generation),
            identity: publisher.to_owned(),
            key_frame_requests: Arc::default(),
        });
        let is_newer = newest.send_if_modified(|newest| {
            let newer = *newest < generation;
            *newest = generation.max(*newest);
            newer
        });
        if is_newer {
            publisher.clone_into(identity);
        }
        let (newest, key_frame_requests) = (newest.subscribe(), key_frame_requests.clone());
        drop(table);
        Registration {
            publications: self.publications,
            key,
            generation,
            newest,
            key_frame_requests,
            _permit: self.permit,
        }
    }
}

impl Registration {
    pub(super) fn key_frame_requests(&self) -> Arc<Notify> {
        self.key_frame_requests.clone()
    }

    /// Whether a newer generation is published at this edge.
    pub(super) fn is_superseded(&self) -> bool {
        *self.newest.borrow() > self.generation
    }

    /// Waits until a newer generation is published at this edge, and returns it.
    pub(super) async fn superseded(&mut self) -> Generation {
        let own = self.generation;
        let newer = self.newest.wait_for(|newest| *newest > own).await;
        match newer.map(|newest| *newest) {
            Ok(newest) => newest,
            // The sender stays in the table while there are receivers.
            Err(_) => std::future::pending().await,
        }
    }

    /// The HLS numbers that follow the previous generation, if that was published at this edge recently.
    /// (After a generation at another edge the stored numbers would be too low.)
    pub(super) fn continued_numbers(&self, previous: Generation) -> Option<HlsNumbers> {
        let numbers = self.publications.numbers.lock();
        let stored = numbers.get(&self.key)?;
        let follows = stored.generation == previous;
        let age = stored.at.elapsed();
        (follows && age < NUMBERS_KEPT).then_some(HlsNumbers {
            target: stored.next.target.filter(|_| age < TARGET_KEPT),
            ..stored.next
        })
    }

    /// Stores the HLS numbers with which the next generation begins.
    pub(super) fn store_next_numbers(&self, next: HlsNumbers) {
        let mut numbers = self.publications.numbers.lock();
        if numbers.len() >= MAX_NUMBERS && !numbers.contains_key(&self.key) {
            numbers.retain(|_, stored| stored.at.elapsed() < NUMBERS_KEPT);
            if numbers.len() >= MAX_NUMBERS {
                return;
            }
        }
        let stored = StoredNumbers {
            generation: self.generation,
            next,
            at: Instant::now(),
        };
        numbers.insert(self.key.clone(), stored);
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut table = self.publications.published.lock();
        if let Some(published) = table.get(&self.key)
            && published.newest.receiver_count() <= 1
        {
            table.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use longspan_proto::ids::{Room, Tenant};

    use super::*;

    fn limited_to(publishers: usize) -> Arc<Publications> {
        let limits = Limits {
            publishers,
            ..Limits::default()
        };
        Arc::new(Publications::new(&Pools::default(), &limits))
    }

    fn register(publications: &Arc<Publications>, generation: u64) -> Registration {
        let room = RoomName {
            tenant: Tenant::default_tenant(),
            room: Room::new("math").unwrap(),
        };
        let slot = publications.reserve("north", None).unwrap();
        slot.register(
            room,
            Stream::new("teacher").unwrap(),
            Generation(generation),
            "ms-li",
        )
    }

    #[tokio::test]
    async fn only_older_generations_are_superseded() {
        let publications = limited_to(9);
        let mut old = register(&publications, 1);
        let mut new = register(&publications, 2);
        assert_eq!(old.superseded().await, Generation(2));
        assert_eq!(new.superseded().now_or_never(), None);
        drop((old, new));
        assert!(publications.published.lock().is_empty());
    }

    #[tokio::test]
    async fn an_old_claim_that_was_answered_late_is_superseded_at_once() {
        let publications = limited_to(9);
        let _new = register(&publications, 2);
        assert_eq!(register(&publications, 1).superseded().await, Generation(2));
    }

    #[tokio::test]
    async fn the_next_generation_continues_the_hls_numbers() {
        let publications = limited_to(9);
        let old = register(&publications, 1);
        assert_eq!(
            (old.continued_numbers(Generation(0)), old.is_superseded()),
            (None, false)
        );
        let next = HlsNumbers {
            sequence: 12,
            discontinuity: Some(3),
            target: None,
        };
        old.store_next_numbers(next);
        let new = register(&publications, 2);
        assert_eq!(
            (new.continued_numbers(Generation(1)), old.is_superseded()),
            (Some(next), true)
        );
        new.store_next_numbers(next);
        drop((old, new));
        // Generation 3 was published at another edge.
        assert_eq!(
            register(&publications, 4).continued_numbers(Generation(3)),
            None
        );
        assert_eq!(
            register(&publications, 3).continued_numbers(Generation(2)),
            Some(next)
        );
    }

    #[test]
    fn slots_are_limited_and_reusable() {
        let publications = limited_to(1);
        let first = publications.reserve("north", None).unwrap();
        let refused = publications.reserve("north", None).unwrap_err();
        assert_eq!(refused, Refused::TooMany { limit: 1 });
        drop(first);
        assert!(publications.reserve("north", None).is_ok());
    }
}
