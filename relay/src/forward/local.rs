//! Tracks that this node publishes, and those that its own consumers subscribe to.

use bytes::Bytes;
use longspan_proto::{
    ids::{NodeId, TrackId},
    time::Time,
    wire::{EndReason, Frame, GroupHeader, MAX_FRAME, Start, ticket::Terms},
};

use super::{
    Forwarder, LocalEvent, LocalKey, Output,
    cache::{Opened, State},
    receiver::{Receiver, To},
    track::{self, Publisher, Track},
};

/// Where a track enters the backbone, and the ticket for it.
pub(super) struct Source {
    pub origin: NodeId,
    pub ticket: Bytes,
}

impl Forwarder {
    pub(super) fn publish(&mut self, now: Time, id: TrackId) {
        let ended = |t: &Track| t.ended.is_some();
        let held = self.by_id.get(&id).copied();
        let key = match held {
            Some(key) if self.tracks.get(key).is_some_and(ended) => {
                // A generation should not be published twice: the track starts anew.
                for receiver in self.attached(key) {
                    self.end_receiver(
                        now,
                        receiver,
                        EndReason::Finished,
                        "the track was republished",
                    );
                }
                self.forget(key);
                self.add_track(id, self.config.node.clone())
            }
            Some(key) => key,
            None => self.add_track(id, self.config.node.clone()),
        };
        let Some(track) = self.tracks.get(key) else {
            return;
        };
        if track.is_own() {
            self.stats.ignored += 1;
            return;
        }
        self.drop_upstreams(now, key);
        if let Some(track) = self.tracks.get_mut(key) {
            track.publisher = Some(Publisher::default());
            track.request.origin = self.config.node.clone();
            track.upstreams.end_search();
            track.deadlines.idle = None;
        }
        self.touch(key);
        self.set_chain(key, Vec::new());
        self.confirm_waiting(now, key);
    }

    pub(super) fn publish_group(
        &mut self,
        now: Time,
        id: &TrackId,
        group: u64,
        timestamp: u64,
        origin_time: u64,
    ) {
        let Some((key, last)) = self.own_track(id) else {
            return;
        };
        if last.is_some_and(|(last, _)| group <= last) {
            self.stats.ignored += 1;
            return;
        }
        if let Some((last, _)) = last {
            self.close_group(now, key, last, State::Complete);
        }
        let header = GroupHeader {
            subscription: 0,
            group,
            first_frame: 0,
            timestamp,
            origin_time,
            replay: false,
        };
        if self.open_group(now, key, &header) == Opened::New
            && let Some(track) = self.tracks.get_mut(key)
        {
            track.publisher = Some(Publisher {
                last: Some((group, 0)),
            });
        }
    }

    pub(super) fn publish_frame(&mut self, now: Time, id: &TrackId, frame: Frame) {
        let Some((key, last)) = self.own_track(id) else {
            return;
        };
        let Some((group, index)) = last.filter(|_| frame.payload.len() <= MAX_FRAME) else {
            self.stats.ignored += 1;
            return;
        };
        if let Some(track) = self.tracks.get_mut(key) {
            let last = Some((group, index + 1));
            track.publisher = Some(Publisher { last });
        }
        self.put_frame(now, key, group, index, frame, 0);
    }

    pub(super) fn unpublish(&mut self, now: Time, id: &TrackId) {
        let Some((key, last)) = self.own_track(id) else {
            return;
        };
        if let Some((group, _)) = last {
            self.close_group(now, key, group, State::Complete);
        }
        self.end_track(now, key, EndReason::Finished, "the publisher finished");
    }

    /// A track that this node publishes, its last group and the number of that group's next frame.
    fn own_track(&mut self, id: &TrackId) -> Option<(track::Key, Option<(u64, u64)>)> {
        let found = self.by_id.get(id).and_then(|key| {
            let track = self.tracks.get(*key)?;
            let publisher = track.publisher.as_ref().filter(|_| track.ended.is_none())?;
            Some((*key, publisher.last))
        });
        if found.is_none() {
            self.stats.ignored += 1;
        }
        found
    }

    pub(super) fn subscribe_local(
        &mut self,
        now: Time,
        local: LocalKey,
        id: TrackId,
        source: Source,
        start: Start,
        budget_ms: u32,
    ) {
        let Source { origin, ticket } = source;
        if self.locals.contains_key(&local) {
            self.stats.ignored += 1;
            return;
        }
        self.offer_terms(now, &id, &ticket, true);
        let known = self.by_id.get(&id).copied();
        let room = known.is_some() || self.room_for_track();
        let terms = self.check_terms(&id, &ticket, None);
        let refusal = match known.and_then(|key| self.tracks.get(key)) {
            _ if terms.is_err() => terms.clone().err(),
            Some(track) => track.ended.clone(),
            None if origin == self.config.node => {
                Some((EndReason::NotFound, format!("{id} is not published here")))
            }
            None if !room => Some((
                EndReason::Limit,
                format!(
                    "this node has reached its limit of {} tracks",
                    self.config.limits.tracks
                ),
            )),
            None => None,
        };
        if let Some((reason, message)) = refusal {
            self.stats.refused.count(reason);
            let event = LocalEvent::End { reason, message };
            self.output(Output::Local { local, event });
            return;
        }
        let key = match known {
            Some(key) => key,
            None => self.add_track(id, origin.clone()),
        };
        let receiver = Receiver::new(key, To::Local(local), start, None, Vec::new(), None);
        let receiver = self.receivers.insert(receiver);
        self.locals.insert(local, receiver);
        if let Some(track) = self.tracks.get_mut(key) {
            track.request.rate = 0;
            if !track.is_confirmed() {
                track.request.origin = origin;
            }
            let version = Terms::read(&ticket).map_or(0, |terms| terms.version);
            if !track.is_confirmed() && version >= track.request.terms.version {
                track.request.ticket = ticket;
                track.request.terms = terms.unwrap_or_default();
            }
        }
        self.loosen(key, budget_ms);
        self.admit(now, key, receiver);
    }

    pub(super) fn unsubscribe_local(&mut self, now: Time, local: LocalKey) {
        match self.locals.get(&local).copied() {
            Some(receiver) => self.remove_receiver(now, receiver),
            None => self.stats.ignored += 1,
        }
    }

    pub(super) fn add_track(&mut self, id: TrackId, origin: NodeId) -> track::Key {
        let key = self.tracks.insert(Track::new(id.clone(), origin));
        self.by_id.insert(id, key);
        key
    }
}
