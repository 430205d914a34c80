//! Which subscriptions a relay refuses or ends while it is short of CPU.
//!
//! Its work is counted in flows: all tracks of a stream that one neighbour gets. They are admitted and ended together,
//! because a frame of audio costs about as much as one of video. A room's messages are always admitted.

use std::{
    collections::HashMap,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};

use longspan_proto::{ids::TrackId, time::Time, wire::EndReason};

use super::{
    Forwarder, Headroom, PeerKey,
    receiver::{self, To},
};

/// A hash of a flow's link, room and stream.
type Flow = u64;

impl Forwarder {
    /// Takes a measurement of the CPU. The subscribers of flows that it ends look for another path.
    pub(super) fn set_headroom(&mut self, now: Time, headroom: Headroom) {
        let mut flows = HashMap::<Flow, Vec<receiver::Key>>::new();
        if headroom != Headroom::Unlimited {
            for (key, _) in self.receivers.iter() {
                if let Some(flow) = self.flow_of(key) {
                    flows.entry(flow).or_default().push(key);
                }
            }
        }
        let excess = self.gate.set(now, headroom, || flows.len());
        // A flow is as old as its first subscription. One that kept a track would be admitted again with its next request.
        let mut seen = HashMap::<Flow, usize>::new();
        let recent = self.gate.recent().filter_map(|key| self.flow_of(*key));
        let newest = recent.filter(|flow| {
            let count = seen.entry(*flow).or_default();
            *count += 1;
            flows.get(flow).is_some_and(|keys| keys.len() == *count)
        });
        for flow in newest.take(excess).collect::<Vec<_>>() {
            for key in flows.remove(&flow).unwrap_or_default() {
                self.end_receiver(now, key, EndReason::OverCapacity, &self.overloaded());
            }
        }
        self.flows = flows.into_keys().collect();
    }

    /// Counts a peer's subscription, unless it begins a flow beyond the headroom.
    pub(super) fn admit_flow(
        &mut self,
        peer: PeerKey,
        track: &TrackId,
    ) -> Result<(), (EndReason, String)> {
        if self.gate.headroom() == Headroom::Unlimited {
            return Ok(());
        }
        let flow = self.flow(peer, track);
        if let Some(flow) = flow.filter(|flow| !self.flows.contains(flow)) {
            if !self.gate.admit() {
                return Err((EndReason::OverCapacity, self.overloaded()));
            }
            self.flows.insert(flow);
        }
        Ok(())
    }

    /// A peer has subscribed.
    pub(super) fn remember_subscription(&mut self, now: Time, key: receiver::Key) {
        self.gate.remember(now, key);
    }

    fn flow(&self, peer: PeerKey, track: &TrackId) -> Option<Flow> {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let flow = (self.link_of(peer), &track.room, &track.stream);
        (!track.stream.is_reserved()).then(|| hasher.hash_one(flow))
    }

    fn flow_of(&self, key: receiver::Key) -> Option<Flow> {
        let receiver = self.receivers.get(key)?;
        match receiver.to {
            To::Peer(peer, _) => self.flow(peer, &self.tracks.get(receiver.track)?.id),
            To::Local(_) => None,
        }
    }

    fn overloaded(&self) -> String {
        format!("{} is overloaded (overload.cpu_percent)", self.config.node)
    }
}
