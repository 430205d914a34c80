//! A receiver: a cursor into the group cache of one track.

use std::{collections::VecDeque, time::Duration};

use longspan_proto::{
    ids::{NodeId, Position},
    time::Time,
    wire::{Frame, GroupHeader, Priority, Start, fragment::GroupId, ticket::Terms},
};

use super::{
    Delivery, LocalKey, PeerKey, StreamKey,
    cache::{Cache, Group, State},
    load::Promise,
    slab, track,
};

/// A receiver's key.
pub(super) type Key = slab::Key<Receiver>;

/// The destination of a receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum To {
    /// A peer's subscription, with the number that the peer chose.
    Peer(PeerKey, u64),
    /// A consumer inside this node.
    Local(LocalKey),
}

/// In which of its peer's queues a receiver is.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Queued {
    /// One bit for each queue with an entry. Outdated entries stay until they are dequeued, so that no receiver is twice
    /// in one queue.
    present: u8,
    /// The queue with the valid entry.
    at: Option<Priority>,
}

impl Queued {
    /// Enters a queue, unless it is in one of higher priority; whether an entry has to be added there.
    pub(super) fn enter(&mut self, class: Priority) -> bool {
        if self.at.is_some_and(|at| at <= class) {
            return false;
        }
        self.at = Some(class);
        let bit = 1 << class as u8;
        let push = self.present & bit == 0;
        self.present |= bit;
        push
    }

    /// An entry was dequeued; whether it was the valid one.
    pub(super) fn leave(&mut self, class: Priority) -> bool {
        self.present &= !(1 << class as u8);
        if self.at == Some(class) {
            self.at = None;
            return true;
        }
        false
    }
}

/// How far a receiver is with one group.
#[derive(Debug)]
struct Cursor {
    group: u64,
    /// The next frame.
    next: u64,
    /// Its outgoing stream, once opened; consumers inside this node have number 0.
    stream: Option<StreamKey>,
    /// Sent to the end, or dropped.
    done: bool,
}

/// A budget from the wire, where 0 is none.
pub(super) fn budget(ms: u32) -> Option<Duration> {
    (ms > 0).then(|| Duration::from_millis(ms.into()))
}

/// What to send to a receiver next.
#[derive(Debug)]
pub(super) enum Step {
    /// A group begins for it.
    Open(GroupHeader, Priority),
    /// A frame.
    Frame {
        group: u64,
        index: u64,
        stream: StreamKey,
        frame: Frame,
        age_us: u64,
    },
    /// The group is complete.
    Finish { group: u64, stream: StreamKey },
    /// The rest of the group will not come.
    Drop(Dropped),
}

/// The rest of a group that a receiver does not get.
#[derive(Debug)]
pub(super) struct Dropped {
    pub(super) group: u64,
    pub(super) from_frame: u64,
    pub(super) stream: Option<StreamKey>,
    pub(super) reason: DropReason,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DropReason {
    /// It is older than the receiver's budget.
    Stale,
    /// It has waited for a link that cannot carry its tracks.
    Congested,
    /// It did not arrive here completely, or was evicted.
    Missing,
}

#[derive(Debug)]
pub(super) struct Receiver {
    pub(super) track: track::Key,
    pub(super) to: To,
    pub(super) start: Start,
    /// The age from which video is dropped; none for consumers inside this node, which decide that themselves.
    budget: Option<Duration>,
    /// The nodes its subscription crossed, the sender last; only this node for its own.
    pub(super) crossed: Vec<NodeId>,
    /// When it is refused unless confirmed.
    pub(super) deadline: Option<Time>,
    pub(super) confirmed: bool,
    pub(super) queued: Queued,
    /// Its expected rate on the link to its peer.
    pub(super) promise: Promise,
    /// Its link was full, so it ends if its track is video.
    pub(super) is_provisional: bool,
    /// Its link has no room to catch up with a backlog.
    pub(super) is_link_tight: bool,
    /// What was sent before this node subscribed may still be fetched for it.
    fill: bool,
    /// Its first position, once known.
    begin: Option<Position>,
    /// Frames before this position are replay.
    live_from: Position,
    /// The groups that it has begun, by number, without evicted ones.
    cursors: VecDeque<Cursor>,
    /// All held groups below this number are done.
    settled: u64,
    /// Its open streams.
    open: usize,
    /// How many streams were opened to it so far.
    opened: u64,
}

impl Receiver {
    pub(super) fn new(
        track: track::Key,
        to: To,
        start: Start,
        budget: Option<Duration>,
        crossed: Vec<NodeId>,
        deadline: Option<Time>,
    ) -> Receiver {
        Receiver {
            track,
            to,
            start,
            budget,
            crossed,
            deadline,
            confirmed: false,
            queued: Queued::default(),
            promise: Promise::default(),
            is_provisional: false,
            is_link_tight: false,
            fill: true,
            begin: None,
            live_from: Position::default(),
            cursors: VecDeque::new(),
            settled: 0,
            open: 0,
            opened: 0,
        }
    }

    /// Whether this neighbour asked for it.
    pub(super) fn is_for(&self, node: &NodeId) -> bool {
        self.crossed.last() == Some(node)
    }

    /// Confirms it: it reads from the cache from now on. Returns the first position that it will get, if known.
    /// `fillable`: what is not held may be fetched from an upstream.
    pub(super) fn attach(&mut self, cache: &Cache, fillable: bool) -> Option<Position> {
        self.confirmed = true;
        self.fill = fillable;
        self.deadline = None;
        self.live_from = cache.newest().map_or(Position::default(), |g| Position {
            group: g.number,
            frame: g.end(),
        });
        self.resolve(cache);
        match self.begin {
            Some(begin) if !fillable || cache.knows(begin) => cache.first_from(begin),
            _ => None,
        }
    }

    /// From where it lacks frames that an upstream may still hold.
    pub(super) fn lacks(&self, cache: &Cache) -> Option<Start> {
        if !self.confirmed || !self.fill {
            return None;
        }
        match self.start {
            Start::Latest => self.begin.is_none().then_some(Start::Latest),
            // From its group's start: a cache is filled up without holes.
            Start::At(position) => {
                (!cache.is_whole_from(position)).then_some(Start::At(Position {
                    group: position.group,
                    frame: 0,
                }))
            }
        }
    }

    /// A backfill from this start has ended. A receiver that wants the newest group still lacks its start: without it,
    /// it may get nothing until another group begins.
    pub(super) fn filled(&mut self, from: Start) {
        if let (Start::At(position), Start::At(from)) = (self.start, from) {
            self.fill &= position < from;
        }
    }

    /// Changes its budget.
    pub(super) fn allow(&mut self, budget_ms: u32) {
        self.budget = budget(budget_ms);
    }

    /// Nothing more can be fetched: it gets what is held.
    pub(super) fn give_up_filling(&mut self) {
        self.fill = false;
    }

    /// How many streams were opened to it so far.
    pub(super) fn opened(&self) -> u64 {
        self.opened
    }

    /// Whether it starts at the newest group.
    pub(super) fn wants_latest(&self) -> bool {
        self.start == Start::Latest
    }

    /// Determines its first position, once possible.
    pub(super) fn resolve(&mut self, cache: &Cache) {
        if self.begin.is_none() {
            self.begin = match (self.start, self.to) {
                (Start::At(position), To::Local(_)) => Some(position),
                // A position beyond the end of the cache may be wrong, or be that of one of several subscribers behind
                // the peer: it gets everything that is still to come, and drops what it has.
                (Start::At(position), To::Peer(..)) => {
                    cache.front().map(|front| position.min(front))
                }
                (Start::Latest, _) => cache.latest(),
            };
            self.settled = self.begin.map_or(0, |b| b.group);
        }
    }

    /// A group was inserted below newer ones.
    pub(super) fn unsettle(&mut self, group: u64) {
        if self.begin.is_some_and(|begin| group >= begin.group) {
            self.settled = self.settled.min(group);
        }
    }

    fn cursor(&self, group: u64) -> Option<&Cursor> {
        let at = self
            .cursors
            .binary_search_by_key(&group, |c| c.group)
            .ok()?;
        self.cursors.get(at)
    }

    fn cursor_mut(&mut self, group: &Group, next: u64) -> &mut Cursor {
        let at = match self
            .cursors
            .binary_search_by_key(&group.number, |c| c.group)
        {
            Ok(at) => at,
            Err(at) => {
                self.cursors.insert(
                    at,
                    Cursor {
                        group: group.number,
                        next,
                        stream: None,
                        done: false,
                    },
                );
                at
            }
        };
        &mut self.cursors[at]
    }

    /// The next frame of a group, and whether its stream is open; none: the group is done.
    fn progress(&self, begin: Position, group: &Group) -> Option<(u64, bool)> {
        match self.cursor(group.number) {
            Some(cursor) if cursor.done => None,
            Some(cursor) => Some((cursor.next, cursor.stream.is_some())),
            None if group.number == begin.group => Some((begin.frame.max(group.first), false)),
            None => Some((group.first, false)),
        }
    }

    /// Whether the frames of a group before `next` may still be fetched.
    fn is_filling(&self, begin: Position, group: &Group, next: u64) -> bool {
        let from = match group.number == begin.group {
            true => begin.frame,
            false => 0,
        };
        next > from && self.fill && self.start != Start::Latest
    }

    /// Whether something of the group can be sent now.
    fn pending(&self, begin: Position, group: &Group, may_open: bool) -> bool {
        match self.progress(begin, group) {
            None => false,
            Some(_) if !group.is_known() => false,
            Some((next, false)) if self.is_filling(begin, group, next) => false,
            Some((_, false)) if !may_open => false,
            // A resumed group is opened even if nothing new of it is held: the receiver learns that it continues.
            Some((_, false)) if group.number == begin.group && begin.frame > 0 => true,
            Some((next, _)) => next < group.end() || group.state != State::Open,
        }
    }

    /// The next group to send from. Newer ones first where frames may be dropped; otherwise (audio, messages, no budget)
    /// in order, as everything will be sent. So is what a resumed subscription has missed, if its link has room: a player
    /// that gets the newer group first gives up the older one.
    fn pick<'c>(&mut self, cache: &'c Cache, open_sends: usize) -> Option<&'c Group> {
        self.resolve(cache);
        let begin = self.begin?;
        while let Some(group) = cache.from(self.settled).next()
            && group.superseded.is_some()
            && self.progress(begin, group).is_none()
        {
            self.settled = group.number + 1;
            if self.fill && group.number > begin.group && cache.is_whole_from(begin) {
                // It has caught up. The upstream lacks what is missing later, too.
                self.fill = false;
            }
        }
        let may_open = self.open < open_sends;
        let pending = |g: &&Group| self.pending(begin, g, may_open);
        let mut groups = cache.from(self.settled);
        let oldest = groups.find(pending)?;
        let newest = groups.rev().find(pending).unwrap_or(oldest);
        let catches_up =
            !self.is_link_tight && !self.wants_latest() && oldest.number <= self.live_from.group;
        if self.budget.is_some() && !catches_up && self.class(begin, newest) >= Priority::VideoKey {
            return Some(newest);
        }
        Some(oldest)
    }

    /// The priority of the next frame of the group. The end of a group has the highest, as it frees resources.
    fn class(&self, begin: Position, group: &Group) -> Priority {
        let next = self
            .progress(begin, group)
            .and_then(|(next, _)| group.frame(next));
        next.map_or(Priority::Realtime, |held| held.frame.priority)
    }

    /// The priority of what it gets next, if there is anything.
    pub(super) fn next_class(&mut self, cache: &Cache, open_sends: usize) -> Option<Priority> {
        let group = self.pick(cache, open_sends)?;
        Some(self.class(self.begin?, group))
    }

    /// The next thing to send, if there is anything. `stream` gives the number of a new stream. `max_wait`: how long
    /// video other than key frames may have waited here.
    pub(super) fn step(
        &mut self,
        now: Time,
        cache: &Cache,
        open_sends: usize,
        max_wait: Option<Duration>,
        stream: impl FnOnce() -> StreamKey,
    ) -> Option<Step> {
        let group = self.pick(cache, open_sends)?;
        let begin = self.begin?;
        let (next, _) = self.progress(begin, group)?;
        let held = group.frame(next);
        let position = Position {
            group: group.number,
            frame: next,
        };
        let replay = position < self.live_from;
        // It has requested all that is cached, as the first playlist of HLS needs.
        let wants_all = self.start == Start::At(Position::default()) && !self.is_link_tight;
        let stale = held.is_some_and(|held| {
            let newer = cache.latest().is_some_and(|p| p.group > group.number);
            self.budget.is_some_and(|budget| {
                held.frame.priority >= Priority::VideoKey
                    && held.age_us(now) > budget.as_micros() as u64
                    // Replayed frames are old by nature: they are dropped only once there is a newer group.
                    && ((newer && !wants_all) || !(replay || held.frame.flags.replay))
            })
        });
        let is_congested = held.zip(max_wait).is_some_and(|(held, max_wait)| {
            held.frame.priority == Priority::VideoDelta
                && self.budget.is_some()
                && now.saturating_since(held.arrived) > max_wait
        });
        let class = self.class(begin, group);
        let cursor = self.cursor_mut(group, next);
        let reason = match held {
            _ if stale => Some(DropReason::Stale),
            _ if is_congested => Some(DropReason::Congested),
            None if group.state == State::Broken => Some(DropReason::Missing),
            _ => None,
        };
        if let Some(reason) = reason {
            let step = Step::Drop(Dropped {
                group: group.number,
                from_frame: next,
                stream: cursor.stream,
                reason,
            });
            cursor.done = true;
            if cursor.stream.take().is_some() {
                self.open -= 1;
            }
            return Some(step);
        }
        let Some(stream) = cursor.stream else {
            cursor.stream = Some(stream());
            self.open += 1;
            self.opened += 1;
            let header = GroupHeader {
                subscription: self.subscription(),
                group: group.number,
                first_frame: next,
                timestamp: group.timestamp,
                origin_time: group.origin_time,
                replay,
            };
            return Some(Step::Open(header, class));
        };
        let Some(held) = held else {
            cursor.done = true;
            cursor.stream = None;
            self.open -= 1;
            return Some(Step::Finish {
                group: group.number,
                stream,
            });
        };
        cursor.next += 1;
        let mut frame = held.frame.clone();
        frame.flags.replay |= replay;
        Some(Step::Frame {
            group: group.number,
            index: next,
            stream,
            frame,
            age_us: held.age_us(now),
        })
    }

    fn subscription(&self) -> u64 {
        match self.to {
            To::Peer(_, sub) => sub,
            To::Local(_) => 0,
        }
    }

    /// How a frame of a track with these terms goes to it.
    pub(super) fn delivery(&self, terms: &Terms, group: u64, frame: u64) -> Delivery {
        Delivery {
            id: GroupId {
                subscription: self.subscription(),
                group,
            },
            frame,
            budget: self.budget,
            deadline: Duration::from_millis(terms.deadline_ms.into()),
            is_confined: !terms.residency.is_empty(),
        }
    }

    /// Whether it will be sent this frame once that is here.
    pub(super) fn wants(&self, position: Position) -> bool {
        self.begin.is_some_and(|begin| begin <= position)
            && self
                .cursor(position.group)
                .is_none_or(|cursor| !cursor.done)
    }

    /// A group's open stream.
    pub(super) fn stream(&self, group: u64) -> Option<StreamKey> {
        self.cursor(group)?.stream
    }

    /// The cache evicted its oldest group: what this receiver misses of it.
    pub(super) fn evicted(&mut self, group: &Group) -> Option<Dropped> {
        let begin = self.begin.filter(|begin| group.number >= begin.group)?;
        let progress = self.progress(begin, group);
        while self.cursors.front().is_some_and(|c| c.group < group.number) {
            self.cursors.pop_front();
        }
        let stream = match self.cursors.front() {
            Some(cursor) if cursor.group == group.number => {
                self.cursors.pop_front().and_then(|c| c.stream)
            }
            _ => None,
        };
        if stream.is_some() {
            self.open -= 1;
        }
        let (from_frame, _) = progress?;
        Some(Dropped {
            group: group.number,
            from_frame,
            stream,
            reason: DropReason::Missing,
        })
    }

    /// Its open streams, to be reset when it is removed.
    pub(super) fn streams(&self) -> impl Iterator<Item = StreamKey> {
        self.cursors.iter().filter_map(|c| c.stream)
    }
}
