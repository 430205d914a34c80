//! Puts groups and frames into the caches, and evicts them when the caches are full or they are old.

use std::time::Duration;

use longspan_proto::{
    ids::Position,
    time::Time,
    wire::{Frame, GroupDropped, GroupHeader, MAX_FRAME, Priority, Role, Start},
};

use super::{
    Forwarder, Output, PeerKey, StreamKey,
    backfill::BACKFILL_FOR,
    cache::{Appended, Cache, GROUP_OVERHEAD, Group, Opened, State},
    peer::Incoming,
    receiver,
    track::{self, Track},
    upstreams::Purpose,
};

/// Numbers of groups and frames stay below 2^62: what a varint can carry (RFC 9000 §16).
const NUMBER_LIMIT: u64 = 1 << 62;

/// How long an open group that lost its stream waits for another one. A reset may precede the loss of the connection, after
/// which another upstream continues the group. Every upstream brings the rest of a group or announces that it will not come,
/// but may have to fetch it first, which takes up to [`BACKFILL_FOR`]. Consumers that cannot wait so long decide for
/// themselves. The wait begins once an upstream has begun to serve: on a slow link, the group may be queued behind more
/// urgent ones.
const UNFED_FOR: Duration = BACKFILL_FOR.saturating_add(Duration::from_secs(1));

/// How long a relay keeps a group of video after the next one began, however small its subscribers' budgets are.
const MIN_STALE_AGE: Duration = Duration::from_secs(4);

impl Forwarder {
    pub(super) fn group_opened(
        &mut self,
        now: Time,
        peer: PeerKey,
        stream: StreamKey,
        header: &GroupHeader,
    ) {
        let Some(entry) = self.peers.get(&peer) else {
            self.stats.ignored += 1;
            return;
        };
        let sub = header.subscription;
        let Some(key) = entry.asked.get(&sub).copied() else {
            if sub >= entry.next_sub {
                return self.disconnect(peer, "a group for an unknown subscription");
            }
            return self.stop(peer, stream);
        };
        if entry.incoming.contains_key(&stream) {
            return self.disconnect(peer, "a stream was opened twice");
        }
        if header.group >= NUMBER_LIMIT || header.first_frame >= NUMBER_LIMIT {
            return self.disconnect(peer, "a group or frame number exceeds 2^62");
        }
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        let purpose = track.upstreams.purpose_of(peer, sub);
        let Some(upstream) = track.upstreams.get_mut(peer, sub) else {
            return;
        };
        upstream.opened += 1;
        if upstream.streams.len() >= self.config.limits.open_groups {
            return self.disconnect(peer, "too many groups open on one subscription");
        }
        let same = |other: &StreamKey| entry.incoming.get(other).map(|i| i.group);
        if upstream
            .streams
            .iter()
            .any(|s| same(s) == Some(header.group))
        {
            self.stats.ignored += 1;
            return self.stop(peer, stream);
        }
        let is_confirmed = upstream.is_confirmed();
        let active = track.upstreams.active.as_ref();
        let is_quiet = active.is_none_or(|upstream| upstream.streams.is_empty());
        if self.open_group(now, key, header) == Opened::Past {
            match purpose {
                Some(Purpose::Backfill) => return self.overlapped(now, key, peer, stream),
                // Nothing is sent on the track now, so nothing can be missed.
                Some(purpose) if is_confirmed && purpose.replaces() && is_quiet => {
                    self.take_over(now, key, peer, sub);
                }
                _ => {}
            }
            self.stop(peer, stream);
            return self.finish_if_whole(now, key);
        }
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        if let Some(group) = track.cache.get_mut(header.group) {
            group.unfed = None;
            group.cut = false;
        }
        let mut begins = false;
        if let Some(upstream) = track.upstreams.get_mut(peer, sub) {
            upstream.streams.push(stream);
            begins = !std::mem::replace(&mut upstream.fed, true);
        }
        if let Some(entry) = self.peers.get_mut(&peer) {
            let incoming = Incoming {
                track: key,
                sub,
                group: header.group,
                next: header.first_frame,
            };
            entry.incoming.insert(stream, incoming);
        }
        if begins {
            self.watch_unfed(now, key);
        }
        self.backfill(now, key);
        if header.first_frame > 0 {
            // The group continues: receivers learn that now, not with its next frame.
            self.notify(now, key, Priority::Realtime);
        }
    }

    pub(super) fn frame(
        &mut self,
        now: Time,
        peer: PeerKey,
        stream: StreamKey,
        frame: Frame,
        age_us: u64,
    ) {
        let entry = self.peers.get_mut(&peer);
        let Some(incoming) = entry.and_then(|p| p.incoming.get_mut(&stream)) else {
            self.stats.frames_unknown += 1;
            return;
        };
        if frame.payload.len() > MAX_FRAME {
            return self.disconnect(peer, "a frame exceeds 1 MB");
        }
        let (key, sub, group, index) =
            (incoming.track, incoming.sub, incoming.group, incoming.next);
        incoming.next += 1;
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        // Receivers get the new path before the first frame that came along it. An upstream that still sends held frames is
        // behind: the old one may have newer ones in flight.
        let purpose = track.upstreams.purpose_of(peer, sub);
        if purpose.is_some_and(Purpose::replaces)
            && track
                .upstreams
                .get_mut(peer, sub)
                .is_some_and(|upstream| upstream.is_confirmed())
            && track.cache.get(group).is_none_or(|g| index == g.end())
        {
            self.take_over(now, key, peer, sub);
            let entry = self.peers.get(&peer);
            if entry.is_none_or(|p| !p.incoming.contains_key(&stream)) {
                // The neighbour was refused instead.
                return;
            }
        }
        if let Some(track) = self.tracks.get_mut(key)
            && let Some(active) = &mut track.upstreams.active
            && active.is(peer, sub)
        {
            active.last_frame = Some(now);
            active.bytes += frame.payload.len() as u64;
            if track.upstreams.is_stalled() {
                self.upstream_recovered(now, key);
                self.start_migrations(now);
            }
        }
        let appended = self.put_frame(now, key, group, index, frame, age_us);
        let held = self.tracks.get(key).and_then(|t| t.cache.get(group));
        if appended == Appended::Duplicate
            && purpose == Some(Purpose::Backfill)
            && held.is_some_and(|g| index >= g.first)
        {
            return self.overlapped(now, key, peer, stream);
        }
        if held.is_some_and(|g| g.dropped_at.is_some_and(|at| g.end() >= at)) {
            self.stop(peer, stream);
            self.close_group(now, key, group, State::Broken);
        }
    }

    pub(super) fn group_finished(&mut self, now: Time, peer: PeerKey, stream: StreamKey) {
        let Some(incoming) = self.take_stream(peer, stream) else {
            return;
        };
        let (key, number) = (incoming.track, incoming.group);
        let Some(track) = self.tracks.get(key) else {
            return;
        };
        let purpose = track.upstreams.purpose_of(peer, incoming.sub);
        if let Some(group) = track.cache.get(number) {
            let state = if group.dropped_at.is_some() {
                State::Broken
            } else if incoming.next > group.end() {
                // There is a gap, which the stream of another upstream may be filling.
                match self.fed(track).contains(&number) {
                    true => State::Open,
                    false => State::Broken,
                }
            } else if incoming.next == group.end() {
                State::Complete
            } else {
                // It claims to be shorter than what is held.
                self.stats.ignored += 1;
                State::Open
            };
            self.close_group(now, key, number, state);
        }
        if purpose == Some(Purpose::Backfill) {
            self.finish_backfill(now, key);
        }
        self.watch_unfed(now, key);
        self.finish_if_whole(now, key);
    }

    pub(super) fn group_reset(&mut self, now: Time, peer: PeerKey, stream: StreamKey) {
        let Some(incoming) = self.take_stream(peer, stream) else {
            return;
        };
        let (key, number) = (incoming.track, incoming.group);
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        let is_active = track.upstreams.is_active(peer, incoming.sub);
        if let Some(group) = track.cache.get_mut(number) {
            group.cut |= is_active;
            if group.dropped_at.is_some() {
                self.close_group(now, key, number, State::Broken);
            }
        }
        self.watch_unfed(now, key);
        self.finish_if_whole(now, key);
    }

    pub(super) fn group_dropped(&mut self, now: Time, peer: PeerKey, dropped: &GroupDropped) {
        let entry = self.peers.get(&peer);
        let Some(key) = entry.and_then(|p| p.asked.get(&dropped.id)).copied() else {
            self.stats.ignored += 1;
            return;
        };
        let number = dropped.group;
        if number >= NUMBER_LIMIT || dropped.from_frame >= NUMBER_LIMIT {
            return self.disconnect(peer, "a group or frame number exceeds 2^62");
        }
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        // The active upstream may still have what another neighbour has dropped.
        if !track.upstreams.is_active(peer, dropped.id) {
            return;
        }
        if let Some(upstream) = &mut track.upstreams.active
            && !std::mem::replace(&mut upstream.fed, true)
        {
            self.watch_unfed(now, key);
        }
        let header = GroupHeader {
            subscription: dropped.id,
            group: number,
            first_frame: 0,
            timestamp: 0,
            origin_time: 0,
            replay: false,
        };
        let held = |t: &Track| t.cache.get(number).is_some();
        if !self.tracks.get(key).is_some_and(held)
            && self.open_group(now, key, &header) == Opened::New
            && let Some(track) = self.tracks.get_mut(key)
        {
            track.cache.expect(number);
        }
        let group = self
            .tracks
            .get_mut(key)
            .and_then(|t| t.cache.get_mut(number));
        let Some(group) = group.filter(|g| g.state == State::Open) else {
            return;
        };
        group.dropped_at = Some(dropped.from_frame);
        if group.end() >= dropped.from_frame || group.cut {
            self.stop_group(peer, dropped.id, key, number);
            self.close_group(now, key, number, State::Broken);
        } else {
            // The announcement may overtake frames that were sent before, and even the stream itself.
            self.watch_unfed(now, key);
        }
    }

    /// Stops the stream of a group on an upstream.
    fn stop_group(&mut self, peer: PeerKey, sub: u64, key: track::Key, number: u64) {
        let Some(entry) = self.peers.get(&peer) else {
            return;
        };
        let upstream = self
            .tracks
            .get_mut(key)
            .and_then(|t| t.upstreams.get_mut(peer, sub));
        let streams = upstream.map_or(&[][..], |upstream| &upstream.streams);
        let of_group = |s: &&StreamKey| entry.incoming.get(s).is_some_and(|i| i.group == number);
        if let Some(stream) = streams.iter().find(of_group).copied() {
            self.stop(peer, stream);
        }
    }

    /// Forgets a stream that has ended.
    fn take_stream(&mut self, peer: PeerKey, stream: StreamKey) -> Option<Incoming> {
        let incoming = self.peers.get_mut(&peer)?.incoming.remove(&stream)?;
        let track = self.tracks.get_mut(incoming.track)?;
        if let Some(upstream) = track.upstreams.get_mut(peer, incoming.sub) {
            upstream.streams.retain(|other| *other != stream);
        }
        Some(incoming)
    }

    /// Stops a stream.
    pub(super) fn stop(&mut self, peer: PeerKey, stream: StreamKey) {
        self.take_stream(peer, stream);
        self.output(Output::Stop { peer, stream });
    }

    /// The groups that have an incoming stream.
    fn fed(&self, track: &Track) -> Vec<u64> {
        let upstreams = track.upstreams.iter();
        upstreams
            .flat_map(|upstream| {
                let peer = self.peers.get(&upstream.peer);
                let incoming = move |stream| peer.and_then(|p| p.incoming.get(stream));
                upstream
                    .streams
                    .iter()
                    .filter_map(incoming)
                    .map(|i| i.group)
            })
            .collect()
    }

    /// A new upstream has the full time to continue the open groups, and may have more of them.
    pub(super) fn forgive_unfed(&mut self, key: track::Key) {
        let track = self.tracks.get_mut(key);
        for group in track.into_iter().flat_map(|track| track.cache.iter_mut()) {
            group.unfed = None;
            group.cut = false;
            group.dropped_at = None;
        }
    }

    /// Notes which open groups have no stream. They are given up after [`UNFED_FOR`], unless another stream continues them.
    /// Without an upstream they wait for one.
    pub(super) fn watch_unfed(&mut self, now: Time, key: track::Key) {
        let Some(track) = self.tracks.get(key) else {
            return;
        };
        if !track
            .upstreams
            .active
            .as_ref()
            .is_some_and(|upstream| upstream.fed)
        {
            return;
        }
        let fed = self.fed(track);
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        let mut due = None;
        for group in track.cache.iter_mut().filter(|g| g.state == State::Open) {
            if fed.contains(&group.number) {
                group.unfed = None;
            } else {
                let since = *group.unfed.get_or_insert(now);
                let at = since + UNFED_FOR;
                due = Some(due.map_or(at, |due: Time| due.min(at)));
            }
        }
        track.deadlines.unfed = due;
        self.touch(key);
    }

    /// Gives up the groups that have been without a stream for too long.
    pub(super) fn break_unfed(&mut self, now: Time, key: track::Key) {
        self.watch_unfed(now, key);
        let is_fed = |t: &&Track| t.upstreams.active.as_ref().is_some_and(|active| active.fed);
        let Some(track) = self.tracks.get(key).filter(is_fed) else {
            return;
        };
        let over = |g: &&Group| g.unfed.is_some_and(|since| since + UNFED_FOR <= now);
        let open = track.cache.iter().filter(|g| g.state == State::Open);
        let numbers: Vec<_> = open.filter(over).map(|g| g.number).collect();
        for number in numbers {
            self.close_group(now, key, number, State::Broken);
        }
        self.watch_unfed(now, key);
    }

    /// A new upstream announced its first position: what is missing before that will not come.
    pub(super) fn break_before(&mut self, now: Time, key: track::Key, first: Position) {
        let Some(track) = self.tracks.get(key) else {
            return;
        };
        let missing = |g: &&Group| {
            let end = Position {
                group: g.number,
                frame: g.end(),
            };
            g.state == State::Open && end < first
        };
        let numbers: Vec<_> = track
            .cache
            .iter()
            .filter(missing)
            .map(|g| g.number)
            .collect();
        for number in numbers {
            self.close_group(now, key, number, State::Broken);
        }
    }

    /// The track has ended: its open groups stay incomplete, and all may be evicted.
    pub(super) fn close_groups(&mut self, now: Time, key: track::Key) {
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        for group in track.cache.iter_mut() {
            if group.state == State::Open {
                group.state = State::Broken;
            }
            if group.superseded.is_none() {
                group.superseded = Some(now);
                self.evictable.insert((now, key, group.number));
            }
        }
    }

    /// Sets the final state of an open group, and notifies its receivers.
    pub(super) fn close_group(&mut self, now: Time, key: track::Key, number: u64, state: State) {
        let group = self
            .tracks
            .get_mut(key)
            .and_then(|t| t.cache.get_mut(number));
        if let Some(group) = group
            && group.state == State::Open
            && state != State::Open
        {
            group.state = state;
            self.notify(now, key, Priority::Realtime);
        }
    }

    /// A group begins, or continues, in the cache. Missing groups between it and its neighbours in the cache must exist:
    /// they are waited for like groups that lost their stream.
    pub(super) fn open_group(
        &mut self,
        now: Time,
        key: track::Key,
        header: &GroupHeader,
    ) -> Opened {
        let opened = self.hold_group(now, key, header);
        let Some(track) = self.tracks.get(key) else {
            return opened;
        };
        if opened != Opened::New || track.is_own() {
            return opened;
        }
        let sends = self.config.limits.open_sends;
        let more = sends.saturating_sub(track.cache.expected()) as u64;
        let missing = track.cache.missing_around(header.group);
        // A neighbour has no more groups open at once: a larger gap will not be filled.
        let missing = missing.into_iter().filter(|m| m.end - m.start <= more);
        let missing: Vec<u64> = missing.flatten().collect();
        for &group in &missing {
            let header = GroupHeader {
                group,
                first_frame: 0,
                ..header.clone()
            };
            if self.hold_group(now, key, &header) == Opened::New
                && let Some(track) = self.tracks.get_mut(key)
            {
                track.cache.expect(group);
            }
        }
        if !missing.is_empty() {
            self.watch_unfed(now, key);
        }
        opened
    }

    fn hold_group(&mut self, now: Time, key: track::Key, header: &GroupHeader) -> Opened {
        let known = |t: &Track| t.cache.get(header.group).is_some();
        if !self.tracks.get(key).is_some_and(known)
            && !self.make_room(now, key, header.group, GROUP_OVERHEAD)
        {
            return Opened::Past;
        }
        let Some(track) = self.tracks.get_mut(key) else {
            return Opened::Past;
        };
        let before = (track.cache.bytes(), track.cache.newest().map(|g| g.number));
        let opened = track.cache.open(now, header);
        if opened != Opened::New {
            return opened;
        }
        self.cache_bytes += track.cache.bytes() - before.0;
        self.cache_groups += 1;
        match before.1 {
            Some(newest) if newest > header.group => {
                self.evictable.insert((now, key, header.group));
                for receiver in self.attached(key) {
                    if let Some(receiver) = self.receivers.get_mut(receiver) {
                        receiver.unsettle(header.group);
                    }
                }
            }
            Some(newest) => {
                self.evictable.insert((now, key, newest));
            }
            None => {}
        }
        let groups = self.config.cache.groups;
        while self.tracks.get(key).is_some_and(|t| t.cache.len() > groups) {
            self.evict(now, key);
        }
        match self.tracks.get(key).and_then(|t| t.cache.get(header.group)) {
            Some(_) => Opened::New,
            None => Opened::Past,
        }
    }

    /// Puts a frame into the cache, and notifies the receivers.
    pub(super) fn put_frame(
        &mut self,
        now: Time,
        key: track::Key,
        number: u64,
        index: u64,
        frame: Frame,
        age_us: u64,
    ) -> Appended {
        self.evict_stale(now, key, number);
        if !self.make_room(now, key, number, Cache::cost(&frame)) {
            self.stats.frames_cache_full += 1;
            self.close_group(now, key, number, State::Broken);
            return Appended::Gap;
        }
        let Some(track) = self.tracks.get_mut(key) else {
            return Appended::Gap;
        };
        let class = frame.priority;
        let before = track.cache.bytes();
        let appended = track.cache.append(now, number, index, frame, age_us);
        self.cache_bytes += track.cache.bytes() - before;
        match appended {
            Appended::Next => {
                self.stats.frames_received += 1;
                self.notify(now, key, class);
            }
            Appended::Duplicate => self.stats.frames_duplicate += 1,
            Appended::Gap => self.stats.frames_gap += 1,
        }
        appended
    }

    /// Evicts groups until `cost` more bytes fit; false if this group would have to be evicted itself.
    fn make_room(&mut self, now: Time, key: track::Key, number: u64, cost: usize) -> bool {
        let limit = self.config.cache.track_bytes;
        while let Some(track) = self.tracks.get(key)
            && track.cache.bytes() + cost > limit
        {
            if track.cache.oldest().is_none_or(|g| g.number >= number) {
                return false;
            }
            self.evict(now, key);
        }
        while self.cache_bytes + cost > self.config.cache.node_bytes {
            let oldest = self.evictable.first().map(|(_, key, group)| (*key, *group));
            let largest = || self.largest().filter(|found| *found != (key, number));
            let Some((other, group)) = oldest.or_else(largest) else {
                return false;
            };
            self.evict_to(now, other, group);
        }
        true
    }

    /// The newest group of the track with the largest cache, for when there are only newest groups: a track that never ends
    /// a group must not take the memory of all others.
    fn largest(&self) -> Option<(track::Key, u64)> {
        let tracks = self.tracks.iter();
        let (key, track) = tracks.max_by_key(|(_, track)| track.cache.bytes())?;
        Some((key, track.cache.newest()?.number))
    }

    /// Evicts groups that are older than the limit.
    pub(super) fn evict_old(&mut self, now: Time) {
        while let Some((at, key, group)) = self.evictable.first().copied()
            && at + self.config.cache.max_age <= now
        {
            self.evict_to(now, key, group);
        }
    }

    /// Evicts a relay's oldest group of video if it precedes `number` and no subscriber would accept it any longer.
    /// Edges keep it: the origin for backfills, the others for HLS playlists.
    fn evict_stale(&mut self, now: Time, key: track::Key, number: u64) {
        let is_stale = |track: &Track| {
            let oldest = track.cache.oldest().filter(|group| group.number < number)?;
            let budget = receiver::budget(track.request.budget_ms)?;
            let is_old = oldest.superseded? + budget.max(MIN_STALE_AGE) <= now;
            Some(is_old && !track.is_own() && track.cache.priority() >= Some(Priority::VideoKey))
        };
        if self.config.role == Role::Relay && self.tracks.get(key).and_then(is_stale) == Some(true)
        {
            self.evict(now, key);
        }
    }

    /// Empties the cache of idle video that a subscriber is ahead of. Continuing it would fetch seconds that nobody wants,
    /// and lose the group that is wanted if its first frames are stale by now.
    pub(super) fn skip_to(&mut self, now: Time, key: track::Key, start: Start) {
        let is_behind = |track: &Track| {
            track.is_idle()
                && track.cache.priority() >= Some(Priority::VideoKey)
                && matches!(start, Start::At(position) if track.cache.front() < Some(position))
        };
        if self.tracks.get(key).is_some_and(is_behind) {
            self.evict_to(now, key, u64::MAX);
            if let Some(track) = self.tracks.get_mut(key) {
                track.cache = Cache::default();
            }
        }
    }

    /// Evicts a group and all older ones of its track.
    fn evict_to(&mut self, now: Time, key: track::Key, number: u64) {
        while let Some(track) = self.tracks.get(key)
            && track.cache.oldest().is_some_and(|g| g.number <= number)
        {
            self.evict(now, key);
        }
    }

    /// Evicts the oldest group of a track, and notifies receivers that do not have all of it.
    fn evict(&mut self, now: Time, key: track::Key) {
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        let before = track.cache.bytes();
        let Some(group) = track.cache.evict() else {
            return;
        };
        self.cache_bytes -= before - track.cache.bytes();
        self.cache_groups -= 1;
        if let Some(at) = group.superseded {
            self.evictable.remove(&(at, key, group.number));
        }
        for receiver in self.attached(key) {
            let Some(entry) = self.receivers.get_mut(receiver) else {
                continue;
            };
            if let Some(dropped) = entry.evicted(&group) {
                self.stats.groups_evicted += 1;
                self.announce(receiver, dropped);
            }
        }
        if let Some(track) = self.tracks.get(key)
            && track.ended.is_some()
            && track.cache.len() == 0
        {
            // Receivers that have not read the last groups will get no more, only the end.
            self.notify(now, key, Priority::Realtime);
            for receiver in self.attached(key) {
                self.end_if_finished(now, receiver);
            }
        }
    }

    /// Clears the cache of a track without confirmed receivers.
    pub(super) fn clear_cache(&mut self, key: track::Key) {
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        for group in track.cache.iter() {
            if let Some(at) = group.superseded {
                self.evictable.remove(&(at, key, group.number));
            }
        }
        self.cache_bytes -= track.cache.bytes();
        self.cache_groups -= track.cache.len();
        track.cache.clear();
        track.deadlines.unfed = None;
    }
}
