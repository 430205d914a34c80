//! Whether the link to a peer has room for a subscription. Audio and messages are refused last: they are sent first, and
//! only the video behind them suffers.

use std::time::Duration;

use longspan_proto::{
    time::Time,
    wire::{EndReason, Priority, Subscribe},
};

use super::{Forwarder, PeerKey, receiver::To, track::Track};

/// A link that carries more than this share of its capacity takes no further video, even if there is no other path. The
/// rest is for varying rates and retransmissions. Route tables avoid a link from 80 % on.
const FULL_SHARE: f64 = 0.95;
/// A track of unknown priority counts as video above this bitrate, in bit/s.
const MAX_AUDIO_RATE: u64 = 512_000;
/// Video is thinned out once a link has had too much load for this long. Until then its receiver may move tracks to other
/// paths, and they lose nothing.
const OVERLOAD_FOR: Duration = Duration::from_secs(1);
/// A link that carries this multiple of its tracks has sent the backlog of an outage after half its duration.
const CATCH_UP_SPEED: u64 = 3;
/// A subscriber that was refused and still wants its track asks again within this time.
const ASKS_AGAIN: Duration = Duration::from_secs(3);

/// A subscription that may cross its link.
pub(super) struct Admitted {
    /// The rate that it adds, in bit/s.
    pub rate: u64,
    /// The link is full and the track is unknown: the subscription ends if it turns out to be video.
    pub is_provisional: bool,
}

impl Forwarder {
    pub(super) fn admission(
        &self,
        key: PeerKey,
        subscribe: &Subscribe,
    ) -> Result<Admitted, (EndReason, String)> {
        let track = self
            .by_id
            .get(&subscribe.track)
            .and_then(|key| self.tracks.get(*key));
        let rate = track
            .and_then(|track| track.cache.rate())
            .unwrap_or(subscribe.rate);
        let admitted = |rate, is_provisional| {
            Ok(Admitted {
                rate,
                is_provisional,
            })
        };
        let Some((peer, capacity)) = self
            .peers
            .get(&key)
            .and_then(|peer| Some((peer, peer.load.capacity()?)))
        else {
            return admitted(rate, false);
        };
        // It fetches what it lacks, or changes its path.
        if track.is_some_and(|track| self.is_sent_to(track, key)) {
            return admitted(0, false);
        }
        let fits = |rate: u64| rate as f64 <= capacity as f64 * FULL_SHARE;
        // The first video track is better in part than not at all.
        let has_video = peer.load.with(0).saturating_sub(peer.load.without_video) > capacity / 4;
        if fits(peer.load.with(rate)) || !has_video && peer.load.with(0) < capacity / 2 {
            return admitted(rate, false);
        }
        let priority = track.and_then(|track| track.cache.priority());
        let is_video = priority.map_or(rate > MAX_AUDIO_RATE, |it| it >= Priority::VideoKey);
        if !is_video && fits(peer.load.without_video.saturating_add(rate)) {
            return admitted(rate, priority.is_none());
        }
        Err((EndReason::OverCapacity, self.over_capacity(key, rate)))
    }

    pub(super) fn note_refusal(&mut self, now: Time, peer: PeerKey) {
        if let Some(peer) = self.peers.get_mut(&peer) {
            peer.load.refused_at = Some(now);
        }
    }

    /// Whether a peer is waiting for a track that its link has no room for.
    pub fn has_refused(&self, now: Time, peer: PeerKey) -> bool {
        let refused_at = self.peers.get(&peer).and_then(|peer| peer.load.refused_at);
        refused_at.is_some_and(|at| now < at + ASKS_AGAIN)
    }

    /// Why the link to a peer takes no track of this rate.
    pub(super) fn over_capacity(&self, key: PeerKey, rate: u64) -> String {
        let mbps = |bps: u64| bps as f64 / 1e6;
        self.peers.get(&key).map_or_else(String::new, |peer| {
            format!(
                "the link from {} to {} would be at {:.1} of {:.1} Mbit/s",
                self.config.node,
                peer.node,
                mbps(peer.load.with(rate)),
                mbps(peer.load.capacity().unwrap_or(0))
            )
        })
    }

    fn is_sent_to(&self, track: &Track, peer: PeerKey) -> bool {
        let attached = track.receivers.attached.iter();
        let mut receivers = attached.filter_map(|key| self.receivers.get(*key));
        receivers.any(|receiver| matches!(receiver.to, To::Peer(to, _) if self.link_of(to) == self.link_of(peer)))
    }

    /// The bitrate of the tracks that a peer subscribes to, in bit/s.
    pub fn demand(&self, peer: PeerKey) -> u64 {
        self.demand_by_class(peer).iter().sum()
    }

    /// The same for audio and messages, and for video.
    fn demand_by_class(&self, peer: PeerKey) -> [u64; 2] {
        let serving = self
            .peers
            .get(&peer)
            .into_iter()
            .flat_map(|peer| peer.serving.values());
        let mut keys: Vec<_> = serving
            .filter_map(|key| Some(self.receivers.get(*key)?.track))
            .collect();
        // A backfill is a second subscription.
        keys.sort_unstable();
        keys.dedup();
        let mut demand = [0u64; 2];
        for track in keys.into_iter().filter_map(|key| self.tracks.get(key)) {
            let class =
                &mut demand[usize::from(track.cache.priority() >= Some(Priority::VideoKey))];
            // A peer may announce any rate.
            *class += track.rate().min(u32::MAX.into());
        }
        demand
    }

    pub(super) fn load_measured(
        &mut self,
        now: Time,
        key: PeerKey,
        sent_bps: u64,
        capacity_bps: u64,
    ) {
        let [without_video, video] = self.demand_by_class(key);
        let Some(peer) = self.peers.get_mut(&key) else {
            return;
        };
        let load = &mut peer.load;
        load.measure(sent_bps, capacity_bps);
        load.without_video = without_video;
        let is_overloaded = capacity_bps > 0 && without_video + video > capacity_bps;
        load.is_tight = capacity_bps > 0 && without_video + video > capacity_bps / CATCH_UP_SPEED;
        load.thinned_from = is_overloaded.then(|| load.thinned_from.unwrap_or(now + OVERLOAD_FOR));
    }
}
