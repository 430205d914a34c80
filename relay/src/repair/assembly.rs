//! Makes groups of records that arrive in any order.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use longspan_proto::{
    time::Time,
    wire::{
        Frame, GroupHeader, MAX_TIMESTAMP_DELTA, Stamp,
        fragment::{Fragment, GroupId, Record},
    },
};

use super::error::Error;
use crate::forward::{Input, PeerKey, StreamKey};

/// Bytes of incomplete groups: several times what a sender has in flight. A peer with more is disconnected.
pub(super) const MAX_HELD: usize = 96 << 20;
/// What a group or a fragment takes beside its payload, with the nodes of its maps.
const OVERHEAD: usize = 1_024;
/// How long records wait for the start of their group: longer than a connection survives silence. It never comes for
/// stragglers of a group that was reset, nor where the group's stream was stopped.
const UNCLAIMED_FOR: Duration = Duration::from_secs(30);
/// Groups whose records were dropped for that are remembered, so that a late start finds them reset. Older ones go.
const MAX_EXPIRED: usize = 1_024;
/// Groups without a stream are numbered from here; drivers count from 0.
const FIRST_KEY: u64 = 1 << 63;

/// What a group's stream would have brought.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A group begins.
    Opened(StreamKey, GroupHeader),
    /// Its next frame.
    Frame(StreamKey, Frame, Stamp),
    /// It is complete.
    Finished(StreamKey),
    /// Its rest will not come.
    Reset(StreamKey),
}

impl Event {
    /// The same for the forwarding core. `age_us` reads a stamp.
    pub fn into_input(self, peer: PeerKey, age_us: impl FnOnce(Stamp) -> u64) -> Input {
        match self {
            Event::Opened(stream, header) => Input::GroupOpened {
                peer,
                stream,
                header,
            },
            Event::Frame(stream, frame, stamp) => Input::Frame {
                peer,
                stream,
                frame,
                age_us: age_us(stamp),
            },
            Event::Finished(stream) => Input::GroupFinished { peer, stream },
            Event::Reset(stream) => Input::GroupReset { peer, stream },
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Assembly {
    groups: BTreeMap<GroupId, Group>,
    /// The cost of them all.
    held: usize,
    opened: u64,
    next_expiry: Time,
    expired: VecDeque<GroupId>,
    pub events: VecDeque<Event>,
}

#[derive(Debug, Default)]
struct Group {
    since: Time,
    /// Its key and timestamp, once its start is here.
    stream: Option<(StreamKey, u64)>,
    /// The next frame to hand out.
    next: u64,
    end: Option<u64>,
    is_reset: bool,
    frames: BTreeMap<u64, BTreeMap<u16, Fragment>>,
}

impl Assembly {
    pub fn record(&mut self, now: Time, record: Record) -> Result<(), Error> {
        self.expire(now);
        let Some(id) = record.id() else {
            return Ok(());
        };
        let group = self.group(now, id)?;
        match record {
            Record::Open(header) => {
                let stream = StreamKey(FIRST_KEY + self.opened);
                self.opened += 1;
                self.events.push_back(Event::Opened(stream, header.clone()));
                return self.start(now, stream, &header);
            }
            Record::Fragment(fragment) => self.held += group.add(fragment)?,
            Record::Finish(_, end) => group.end = Some(end),
            Record::Reset(_) => group.is_reset = true,
            Record::Piece(_) => {}
        }
        self.hand_out(id);
        Ok(())
    }

    /// The frames of a group come in fragments, from the header's first frame on.
    pub fn start(
        &mut self,
        now: Time,
        stream: StreamKey,
        header: &GroupHeader,
    ) -> Result<(), Error> {
        let id = GroupId::of(header);
        let has_expired = self.expired.contains(&id);
        let group = self.group(now, id)?;
        if group.stream.replace((stream, header.timestamp)).is_some() {
            return Err(Error::Contradiction("a group was started twice"));
        }
        group.next = header.first_frame;
        group.is_reset |= has_expired;
        self.hand_out(id);
        Ok(())
    }

    fn group(&mut self, now: Time, id: GroupId) -> Result<&mut Group, Error> {
        if self.held > MAX_HELD {
            return Err(Error::TooMuch {
                what: "groups",
                limit: MAX_HELD,
            });
        }
        Ok(self.groups.entry(id).or_insert_with(|| {
            self.held += OVERHEAD;
            Group {
                since: now,
                ..Group::default()
            }
        }))
    }

    fn hand_out(&mut self, id: GroupId) {
        let Some(group) = self.groups.get_mut(&id) else {
            return;
        };
        let Some((stream, timestamp)) = group.stream else {
            return;
        };
        while let Some(fragments) = group.frames.get(&group.next)
            && let Some(first) = fragments.get(&0)
            && fragments.len() == usize::from(first.count)
        {
            let pieces: Vec<&[u8]> = fragments.values().map(|it| &it.piece.payload[..]).collect();
            let frame = Frame {
                // What a stream can carry on the next link.
                timestamp: first.piece.timestamp.clamp(
                    timestamp.saturating_sub(MAX_TIMESTAMP_DELTA),
                    timestamp + MAX_TIMESTAMP_DELTA,
                ),
                payload: pieces.concat().into(),
                ..first.piece
            };
            self.events
                .push_back(Event::Frame(stream, frame, first.stamp));
            self.held -= fragments.values().map(cost).sum::<usize>();
            group.frames.remove(&group.next);
            group.next += 1;
        }
        self.events.push_back(match group.end {
            Some(end) if end <= group.next => Event::Finished(stream),
            _ if group.is_reset => Event::Reset(stream),
            _ => return,
        });
        self.held -= group.cost();
        self.groups.remove(&id);
    }

    fn expire(&mut self, now: Time) {
        if now < self.next_expiry {
            return;
        }
        self.next_expiry = now + UNCLAIMED_FOR / 10;
        let is_over = |_: &GroupId, group: &mut Group| {
            group.stream.is_none() && group.since + UNCLAIMED_FOR <= now
        };
        for (id, group) in self.groups.extract_if(.., is_over) {
            self.held -= group.cost();
            self.expired.push_front(id);
            self.expired.truncate(MAX_EXPIRED);
        }
    }
}

impl Group {
    /// Returns by how much its cost has grown.
    fn add(&mut self, fragment: Fragment) -> Result<usize, Error> {
        if fragment.frame < self.next {
            return Ok(0);
        }
        let fragments = self.frames.entry(fragment.frame).or_default();
        if fragments
            .values()
            .next()
            .is_some_and(|other| other.count != fragment.count)
        {
            return Err(Error::Contradiction("conflicting lengths for one frame"));
        }
        if fragments.contains_key(&fragment.index) {
            return Ok(0);
        }
        Ok(cost(fragments.entry(fragment.index).or_insert(fragment)))
    }

    fn cost(&self) -> usize {
        OVERHEAD
            + self
                .frames
                .values()
                .flat_map(BTreeMap::values)
                .map(cost)
                .sum::<usize>()
    }
}

fn cost(fragment: &Fragment) -> usize {
    OVERHEAD + fragment.piece.payload.len()
}
