//! Decides between two encoders with one identity. The later one takes over, and the other one's automatic reconnects
//! are refused while the winner publishes. Otherwise they would replace each other forever.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    sync::{Arc, Weak},
    time::Duration,
};

use longspan_proto::ids::{RoomName, Stream, Tenant};
use longspan_relay::node::Handle;
use longspan_rooms::{Permit, Room, origin};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::error::Refused;
use crate::key_frame;

/// A publisher that is silent for this long may have lost its connection. Encoders wait 2 s before they reconnect.
const SILENT_AFTER: Duration = Duration::from_secs(1);

/// An attempt is automatic if it comes within this time plus twice the previous pause, which allows for backoff.
const RETRIES_WITHIN: Duration = Duration::from_secs(30);

/// How long it may take to find the winner at another edge: four round trips between continents.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);

// limit: replaced encoders that an edge remembers | tenant | A further one takes its stream back when it reconnects
const MAX_REPLACED: usize = 256;

type Key = (RoomName, Stream);

/// When a publisher last received something from its client.
pub(super) type LastReceived = Arc<Mutex<Instant>>;

/// The encoders that were replaced at this edge, and the publishers that may have replaced them.
#[derive(Default)]
pub(crate) struct Rivals {
    hasher: RandomState,
    replaced: Mutex<HashMap<Encoder, Retries>>,
    newest: Mutex<HashMap<Key, Weak<Mutex<Instant>>>>,
}

/// What stays the same when an encoder reconnects.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Encoder {
    tenant: Tenant,
    /// Of the room, stream, identity and address, so that no personal data outlasts the connection.
    hash: u64,
}

struct Retries {
    last: Instant,
    pause: Duration,
}

impl Rivals {
    pub(super) fn encoder(&self, permit: &Permit, stream: &Stream) -> Encoder {
        let (room, identity) = (&permit.access.room, &permit.access.identity);
        Encoder {
            tenant: room.tenant.clone(),
            hash: (self.hasher).hash_one((room, stream, identity, permit.address)),
        }
    }

    /// Notes the newest publisher of a stream, which keeps the result up to date.
    pub(super) fn started(&self, room: &RoomName, stream: &Stream) -> LastReceived {
        let last_received = Arc::new(Mutex::new(Instant::now()));
        let mut newest = self.newest.lock();
        newest.retain(|_, publisher| publisher.strong_count() > 0);
        newest.insert(
            (room.clone(), stream.clone()),
            Arc::downgrade(&last_received),
        );
        last_received
    }

    /// Remembers an encoder that was replaced. A silent one has probably replaced itself, and is no rival.
    pub(super) fn replaced(&self, encoder: Encoder, last_received: Instant, now: Instant) {
        let mut replaced = self.replaced.lock();
        replaced.retain(|_, retries| retries.may_continue(now));
        let of_tenant = replaced
            .keys()
            .filter(|other| other.tenant == encoder.tenant);
        if now < last_received + SILENT_AFTER && of_tenant.count() < MAX_REPLACED {
            let pause = Duration::ZERO;
            replaced.insert(encoder, Retries { last: now, pause });
        }
    }

    /// Refuses a replaced encoder while the winner publishes.
    pub(super) async fn admit(
        &self,
        encoder: &Encoder,
        node: &Handle,
        room: &Room,
        stream: &Stream,
        identity: &str,
    ) -> Result<(), Refused> {
        if !self.note_retry(encoder, Instant::now()) {
            return Ok(());
        }
        let key = (room.name().clone(), stream.clone());
        let local = self.newest.lock().get(&key).and_then(Weak::upgrade);
        if local.is_some_and(|last_received| last_received.lock().elapsed() < SILENT_AFTER) {
            return Err(Refused::Replaced);
        }
        let confirmed = async {
            let (mut states, mut winner) = (room.state(), None);
            let known = states.wait_for(|state| {
                winner = state.as_ref().and_then(|state| origin(state, stream));
                winner.is_some() || state.as_ref().is_some_and(|state| !state.is_partial)
            });
            drop(known.await);
            let winner = winner.filter(|winner| winner.node != *node.id())?;
            key_frame::is_published_by(node, &key, &winner, identity)
                .await
                .ok()
        };
        match timeout(CONFIRM_TIMEOUT, confirmed).await {
            Ok(Some(true)) => Err(Refused::Replaced),
            _ => Ok(()),
        }
    }

    /// Returns whether this attempt is an automatic one of a replaced encoder.
    fn note_retry(&self, encoder: &Encoder, now: Instant) -> bool {
        let mut replaced = self.replaced.lock();
        let retries = replaced.get_mut(encoder);
        let Some(retries) = retries.filter(|retries| retries.may_continue(now)) else {
            return false;
        };
        (retries.last, retries.pause) = (now, now - retries.last);
        true
    }
}

impl Retries {
    fn may_continue(&self, now: Instant) -> bool {
        now < self.last + RETRIES_WITHIN + 2 * self.pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoder(tenant: &str, hash: usize) -> Encoder {
        Encoder {
            tenant: tenant.parse().unwrap(),
            hash: hash as u64,
        }
    }

    #[test]
    fn an_encoder_is_remembered_while_it_retries_with_backoff() {
        let (rivals, mut now) = (Rivals::default(), Instant::now());
        rivals.replaced(encoder("a", 0), now, now);
        for pause in [29, 60, 120, 240, 2, 33, 2, 34] {
            now += Duration::from_secs(pause);
            assert_eq!(rivals.note_retry(&encoder("a", 0), now), pause != 34);
        }
    }

    #[test]
    fn a_silent_encoder_is_no_rival() {
        let (rivals, now) = (Rivals::default(), Instant::now());
        rivals.replaced(encoder("a", 0), now, now + SILENT_AFTER);
        assert!(!rivals.note_retry(&encoder("a", 0), now + SILENT_AFTER));
    }

    #[test]
    fn each_tenant_has_its_own_limit() {
        let (rivals, now) = (Rivals::default(), Instant::now());
        (0..=MAX_REPLACED).for_each(|hash| rivals.replaced(encoder("a", hash), now, now));
        rivals.replaced(encoder("b", 0), now, now);
        assert!(!rivals.note_retry(&encoder("a", MAX_REPLACED), now));
        assert!(rivals.note_retry(&encoder("b", 0), now));
    }
}
