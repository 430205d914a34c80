//! Sends cached frames to peers, whenever their connections have room, and delivers them to consumers inside this node
//! at once.

use std::time::Duration;

use longspan_proto::{
    ids::Position,
    time::Time,
    wire::{EndReason, GroupDropped, Message, Priority, fragment::GroupId},
};

#[cfg(test)]
use super::peer::Peer;
use super::{
    Delivery, Forwarder, LocalEvent, LocalKey, Output, PeerKey, StreamKey, Transmit,
    receiver::{self, DropReason, Dropped, Step, To},
    track,
};

/// How long the reset of a group that stays incomplete is delayed: it would discard frames in flight that are still
/// useful. The group is announced as dropped at once.
const RESET_AFTER: Duration = Duration::from_secs(2);
/// How long video waits for an overloaded link before the rest of its group is dropped, unless its room's deadline is later.
const MAX_WAIT: Duration = Duration::from_millis(400);

impl Forwarder {
    /// The next thing to write to this peer's connection; `None`: nothing until the next [`Output::Ready`].
    pub fn poll_transmit(&mut self, now: Time, key: PeerKey) -> Option<Transmit> {
        self.poll_down_to(now, key, Priority::VideoDelta)
    }

    /// The same for a connection that has no room for video. Video that waits brings no further [`Output::Ready`].
    pub fn poll_urgent(&mut self, now: Time, key: PeerKey) -> Option<Transmit> {
        self.poll_down_to(now, key, Priority::State)
    }

    fn poll_down_to(&mut self, now: Time, key: PeerKey, lowest: Priority) -> Option<Transmit> {
        loop {
            let peer = self.peers.get_mut(&key)?;
            if let Some(stream) = peer.resets.pop_front() {
                return Some(Transmit::Reset { stream });
            }
            let Some((receiver, class)) = peer.dequeue(lowest) else {
                peer.ready_signalled = false;
                return None;
            };
            let Some(entry) = self.receivers.get_mut(receiver) else {
                continue;
            };
            if !entry.queued.leave(class) {
                continue;
            }
            let Some(track) = self.tracks.get(entry.track) else {
                continue;
            };
            let open_sends = self.config.limits.open_sends;
            if entry.is_provisional && track.cache.priority() >= Some(Priority::VideoKey) {
                let message = self.over_capacity(key, track.rate());
                self.note_refusal(now, key);
                self.end_receiver(now, receiver, EndReason::OverCapacity, &message);
                continue;
            }
            let deadline = Duration::from_millis(track.request.terms.deadline_ms.into());
            let is_thinned = peer.load.thinned_from.is_some_and(|from| from <= now);
            let max_wait = is_thinned.then(|| deadline.max(MAX_WAIT));
            entry.is_link_tight = peer.load.is_tight;
            let step = entry.step(now, &track.cache, open_sends, max_wait, || {
                peer.open_stream()
            });
            let ended = track.ended.is_some();
            let next = entry.next_class(&track.cache, open_sends);
            if let Some(next) = next.or(ended.then_some(Priority::Realtime)) {
                peer.enqueue(receiver, &mut entry.queued, next);
                peer.ready_signalled = true;
            }
            match step {
                Some(Step::Open(header, class)) => {
                    let Some(stream) = entry.stream(header.group) else {
                        continue;
                    };
                    let delivery =
                        entry.delivery(&track.request.terms, header.group, header.first_frame);
                    return Some(Transmit::Open {
                        stream,
                        header,
                        class,
                        delivery,
                    });
                }
                Some(Step::Frame {
                    stream,
                    frame,
                    age_us,
                    group,
                    index,
                }) => {
                    self.stats.frames_forwarded += 1;
                    self.tally
                        .add((key, entry.track), peer, &track.id, frame.payload.len());
                    return Some(Transmit::Frame {
                        stream,
                        frame,
                        age_us,
                        delivery: entry.delivery(&track.request.terms, group, index),
                    });
                }
                Some(Step::Finish { stream, .. }) => return Some(Transmit::Finish { stream }),
                Some(Step::Drop(mut dropped)) => {
                    self.count(&dropped);
                    // What was sent of an incomplete group is still useful.
                    if dropped.reason != DropReason::Stale
                        && let Some(stream) = dropped.stream.take()
                    {
                        self.late_resets.push_back((now + RESET_AFTER, key, stream));
                    }
                    self.announce(receiver, dropped);
                }
                None => self.end_if_finished(now, receiver),
            }
        }
    }

    /// The peers that wait for a frame of which a part has come from this one.
    pub fn waiting_for(&self, from: PeerKey, id: GroupId, frame: u64) -> Vec<(PeerKey, Delivery)> {
        self.receivers_waiting(from, id, frame, |to, delivery| match to {
            To::Peer(peer, _) => Some((peer, delivery)),
            To::Local(_) => None,
        })
    }

    /// The consumers inside this node that wait for it.
    pub fn locals_waiting_for(&self, from: PeerKey, id: GroupId, frame: u64) -> Vec<LocalKey> {
        self.receivers_waiting(from, id, frame, |to, _| match to {
            To::Peer(..) => None,
            To::Local(local) => Some(local),
        })
    }

    fn receivers_waiting<T>(
        &self,
        from: PeerKey,
        id: GroupId,
        frame: u64,
        select: impl Fn(To, Delivery) -> Option<T>,
    ) -> Vec<T> {
        let GroupId {
            subscription,
            group,
        } = id;
        let key = self
            .peers
            .get(&from)
            .and_then(|peer| peer.asked.get(&subscription));
        let track = key.and_then(|key| self.tracks.get(*key)).filter(|track| {
            let is_missing = match track.cache.get(group) {
                Some(held) => frame >= held.end(),
                None => track
                    .cache
                    .newest()
                    .is_some_and(|newest| newest.number < group),
            };
            is_missing && track.upstreams.is_active(from, subscription)
        });
        let Some(track) = track else {
            return Vec::new();
        };
        let receivers = track
            .receivers
            .attached
            .iter()
            .filter_map(|key| self.receivers.get(*key));
        let waiting = receivers
            .filter(|receiver| receiver.wants(Position { group, frame }))
            .filter_map(|it| select(it.to, it.delivery(&track.request.terms, group, frame)));
        waiting.collect()
    }

    /// The number of entries in a peer's queues.
    #[cfg(test)]
    pub(super) fn queued(&self, peer: PeerKey) -> usize {
        self.peers.get(&peer).map_or(0, Peer::queued)
    }

    fn count(&mut self, dropped: &Dropped) {
        match dropped.reason {
            DropReason::Stale => self.stats.groups_stale += 1,
            DropReason::Congested => self.stats.groups_congested += 1,
            DropReason::Missing => self.stats.groups_broken += 1,
        }
    }

    /// Tells a receiver that the rest of a group will not come.
    pub(super) fn announce(&mut self, receiver: receiver::Key, dropped: Dropped) {
        let Dropped {
            group, from_frame, ..
        } = dropped;
        match self.receivers.get(receiver).map(|r| r.to) {
            Some(To::Peer(peer, id)) => {
                self.send_to(
                    peer,
                    Message::GroupDropped(GroupDropped {
                        id,
                        group,
                        from_frame,
                    }),
                );
                if let Some(stream) = dropped.stream {
                    self.reset(peer, stream);
                }
            }
            Some(To::Local(local)) => {
                let event = LocalEvent::GroupDropped { group, from_frame };
                self.output(Output::Local { local, event });
            }
            None => {}
        }
    }

    /// Resets the streams whose delay is over.
    pub(super) fn reset_late(&mut self, now: Time) {
        while let Some((at, peer, stream)) = self.late_resets.front().copied()
            && at <= now
        {
            self.late_resets.pop_front();
            self.reset(peer, stream);
        }
    }

    fn reset(&mut self, key: PeerKey, stream: StreamKey) {
        let Some(peer) = self.peers.get_mut(&key) else {
            return;
        };
        peer.resets.push_back(stream);
        if peer.signal() {
            self.output(Output::Ready { peer: key });
        }
    }

    /// Something of this priority is new in a track's cache.
    pub(super) fn notify(&mut self, now: Time, key: track::Key, class: Priority) {
        let Some(track) = self.tracks.get(key) else {
            return;
        };
        // Receivers get the path first.
        if !track.is_confirmed() && track.ended.is_none() {
            return;
        }
        // The terms of interactive rooms and of messages have no deadline.
        let is_delayed = track.request.terms.deadline_ms > 0 && self.batching.delays(now);
        let mut locals = Vec::new();
        for key in &track.receivers.attached {
            let Some(receiver) = self.receivers.get_mut(*key) else {
                continue;
            };
            // The first frame that arrives decides where it begins, not when it is polled.
            receiver.resolve(&track.cache);
            match receiver.to {
                To::Peer(peer, _) => {
                    let Some(entry) = self.peers.get_mut(&peer) else {
                        continue;
                    };
                    entry.enqueue(*key, &mut receiver.queued, class);
                    let is_due = !is_delayed || self.batching.add(now, peer, entry, track.is_own());
                    if is_due && entry.signal() {
                        self.outputs.push_back(Output::Ready { peer });
                    }
                }
                To::Local(_) => locals.push(*key),
            }
        }
        for receiver in locals {
            self.deliver(now, receiver);
        }
    }

    pub(super) fn release_batch(&mut self, now: Time) {
        for key in self.batching.take_due(now) {
            if let Some(peer) = self.peers.get_mut(&key) {
                peer.batched = 0;
                if peer.signal() {
                    self.outputs.push_back(Output::Ready { peer: key });
                }
            }
        }
    }

    /// Everything in a track's cache may be new to its receivers.
    pub(super) fn notify_all(&mut self, now: Time, key: track::Key) {
        self.notify(now, key, Priority::Realtime);
    }

    /// Sends a new receiver what is cached.
    pub(super) fn serve(&mut self, now: Time, key: receiver::Key) {
        let Some(receiver) = self.receivers.get_mut(key) else {
            return;
        };
        let To::Peer(peer, _) = receiver.to else {
            return self.deliver(now, key);
        };
        let Some(track) = self.tracks.get(receiver.track) else {
            return;
        };
        let class = receiver.next_class(&track.cache, self.config.limits.open_sends);
        let Some(class) = class else {
            return;
        };
        let ready = match self.peers.get_mut(&peer) {
            Some(entry) => {
                entry.enqueue(key, &mut receiver.queued, class);
                let receivers = &self.receivers;
                entry.sweep(|key| receivers.get(key).is_some());
                entry.signal()
            }
            None => false,
        };
        if ready {
            self.output(Output::Ready { peer });
        }
    }

    /// Delivers everything there is to a consumer inside this node.
    fn deliver(&mut self, now: Time, key: receiver::Key) {
        while let Some(receiver) = self.receivers.get_mut(key)
            && let To::Local(local) = receiver.to
            && let Some(track) = self.tracks.get(receiver.track)
        {
            // It has no streams, so their number is not limited.
            let step = receiver.step(now, &track.cache, usize::MAX, None, || StreamKey(0));
            let event = match step {
                None => return self.end_if_finished(now, key),
                Some(Step::Open(header, _)) => LocalEvent::Group(header),
                Some(Step::Frame {
                    group,
                    index,
                    frame,
                    age_us,
                    ..
                }) => {
                    self.stats.frames_local += 1;
                    LocalEvent::Frame {
                        group,
                        index,
                        frame,
                        age_us,
                    }
                }
                Some(Step::Finish { group, .. }) => LocalEvent::GroupEnd { group },
                Some(Step::Drop(dropped)) => {
                    self.count(&dropped);
                    LocalEvent::GroupDropped {
                        group: dropped.group,
                        from_frame: dropped.from_frame,
                    }
                }
            };
            self.output(Output::Local { local, event });
        }
    }

    /// A receiver has everything that there is: if the track has ended, so does the subscription.
    pub(super) fn end_if_finished(&mut self, now: Time, receiver: receiver::Key) {
        let entry = self.receivers.get(receiver);
        let track = entry.and_then(|entry| self.tracks.get(entry.track));
        if let Some((reason, message)) = track.and_then(|track| track.ended.clone()) {
            self.end_receiver(now, receiver, reason, &message);
        }
    }
}

/// Quinn's priority of a stream while a frame of this class is sent. Within a class newer groups of video go first, and older
/// groups of everything that is never dropped. The lowest 24 bits of the group's number decide: at one group per second they
/// repeat after half a year.
pub fn urgency(class: Priority, group: u64) -> i32 {
    const BITS: u32 = 24;
    let mask = (1 << BITS) - 1;
    let recent = (group & mask) as i32;
    let order = match class {
        Priority::Realtime | Priority::State => mask as i32 - recent,
        Priority::VideoKey | Priority::VideoDelta => recent,
    };
    ((3 - class as i32) << BITS) | order
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urgency_is_by_priority_then_by_group() {
        let video = |group| urgency(Priority::VideoKey, group);
        let audio = |group| urgency(Priority::Realtime, group);
        assert!(video(8) > video(7));
        assert!(audio(7) > audio(8));
        assert!(audio(u64::MAX) > video(u64::MAX));
        assert!(video(0) > urgency(Priority::VideoDelta, u64::MAX));
        let in_order = [
            Priority::Realtime,
            Priority::State,
            Priority::VideoKey,
            Priority::VideoDelta,
        ];
        let of_one_group = in_order.map(|class| urgency(class, 5));
        assert!(of_one_group.is_sorted_by(|a, b| a > b), "{of_one_group:?}");
    }
}
