//! The state of a track: its upstreams, its cache and its receivers.

use bytes::Bytes;
use longspan_proto::{
    ids::{NodeId, TrackId},
    time::Time,
    wire::{EndReason, ticket::Terms},
};

use super::{cache::Cache, receiver, slab, upstreams::Upstreams};

/// A track's key.
pub(super) type Key = slab::Key<Track>;

#[derive(Debug)]
pub(super) struct Track {
    pub(super) id: TrackId,
    /// Some if this node publishes the track.
    pub(super) publisher: Option<Publisher>,
    /// The track has ended: each receiver's subscription ends once it has everything.
    pub(super) ended: Option<(EndReason, String)>,
    pub(super) cache: Cache,
    pub(super) receivers: Receivers,
    pub(super) request: Request,
    pub(super) upstreams: Upstreams,
    pub(super) deadlines: Deadlines,
    /// Its entry in the core's timers.
    pub(super) timer: Option<Time>,
}

/// What this node has published of a track.
#[derive(Debug, Default)]
pub(super) struct Publisher {
    /// The last group, and the number of its next frame.
    pub(super) last: Option<(u64, u64)>,
}

/// The subscriptions of peers and of this node's own consumers.
#[derive(Debug, Default)]
pub(super) struct Receivers {
    /// Confirmed.
    pub(super) attached: Vec<receiver::Key>,
    /// Not confirmed yet: there is no upstream.
    pub(super) waiting: Vec<receiver::Key>,
    /// When the first of those that wait is refused.
    pub(super) expire: Option<Time>,
}

impl Receivers {
    /// Adds a receiver that waits for an upstream, until the deadline at the latest.
    pub(super) fn wait(&mut self, receiver: receiver::Key, deadline: Option<Time>) {
        self.waiting.push(receiver);
        self.expire = self.expire.into_iter().chain(deadline).min();
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &receiver::Key> {
        self.attached.iter().chain(&self.waiting)
    }

    pub(super) fn len(&self) -> usize {
        self.attached.len() + self.waiting.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// How a track is asked for.
#[derive(Debug)]
pub(super) struct Request {
    /// Where the track enters the backbone, by its first subscriber; later ones do not change it during a search.
    pub(super) origin: NodeId,
    /// The path to the origin in the last subscription.
    pub(super) hint: Vec<NodeId>,
    /// The lowest rate of all subscriptions, in bit/s; 0: unknown. If it is too low, the track may get onto a link that
    /// becomes full; if it were too high, the track would be refused to everybody.
    pub(super) rate: u64,
    /// The loosest budget of all subscriptions, in ms; 0: none.
    pub(super) budget_ms: u32,
    /// The ticket of the first subscriber or of a newer [policy](super::policy), and the newest terms.
    pub(super) ticket: Bytes,
    pub(super) terms: Terms,
}

/// Timers of a track, beside those of its upstreams.
#[derive(Debug, Default)]
pub(super) struct Deadlines {
    pub(super) finishing: Option<Finishing>,
    /// When the start of the newest group is requested again, after it could not be fetched.
    pub(super) refill: Option<Time>,
    /// When groups that lost their stream are given up.
    pub(super) unfed: Option<Time>,
    /// Without receivers: when it is unsubscribed, then when it is forgotten.
    pub(super) idle: Option<Time>,
}

/// The upstream announced the track's end; its last groups may still be in flight.
#[derive(Debug)]
pub(super) struct Finishing {
    /// When the track ends at the latest.
    pub(super) at: Time,
    /// How many streams the upstream opened in all.
    pub(super) streams: u64,
}

impl Track {
    pub(super) fn new(id: TrackId, origin: NodeId) -> Track {
        Track {
            id,
            publisher: None,
            ended: None,
            cache: Cache::default(),
            receivers: Receivers::default(),
            request: Request {
                origin,
                hint: Vec::new(),
                rate: 0,
                budget_ms: 0,
                ticket: Bytes::new(),
                terms: Terms::default(),
            },
            upstreams: Upstreams::default(),
            deadlines: Deadlines::default(),
            timer: None,
        }
    }

    /// Its bitrate in bit/s: measured, or as its subscribers announced it; 0: unknown.
    pub(super) fn rate(&self) -> u64 {
        self.cache.rate().unwrap_or(self.request.rate)
    }

    /// Whether this node publishes it.
    pub(super) fn is_own(&self) -> bool {
        self.publisher.is_some()
    }

    /// Whether this node can serve it: it publishes it, or has an upstream.
    pub(super) fn is_confirmed(&self) -> bool {
        self.is_own() || self.upstreams.active.is_some()
    }

    /// Whether it is only cached: without receivers and upstreams.
    pub(super) fn is_idle(&self) -> bool {
        !self.is_confirmed() && self.receivers.is_empty() && self.upstreams.requests.is_empty()
    }

    /// When something is due.
    pub(super) fn due(&self) -> Option<Time> {
        let finishing = self.deadlines.finishing.as_ref().map(|f| f.at);
        [
            self.upstreams.due(),
            self.receivers.expire,
            finishing,
            self.deadlines.refill,
            self.deadlines.unfed,
            self.deadlines.idle,
        ]
        .into_iter()
        .flatten()
        .min()
    }
}
