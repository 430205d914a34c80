//! A participant's times at each edge, from which a class's attendance is computed.
//!
//! Numbered events cannot be exact: they are numbered as reports arrive, and a lost edge's leaves are estimated.

use std::collections::VecDeque;

use longspan_proto::control::{Attendee, EdgeSession, RoomEvent, Stay};

/// A participant who moves between edges more often without a break has the later stays as one.
const MAX_STAYS: usize = 16;

/// Why a stay ends.
#[derive(Clone, Copy)]
pub(super) enum Leave<'a> {
    /// Its edge has reported this reason.
    Reported(&'a str),
    EdgeLost,
    /// The next class begins before its edge has reported the leave.
    RoomEnded,
}

impl<'a> Leave<'a> {
    pub fn reason(self) -> &'a str {
        match self {
            Leave::Reported(reason) => reason,
            Leave::EdgeLost => "edge_lost",
            Leave::RoomEnded => "room_ended",
        }
    }
}

/// When it joined in each of its sessions.
pub(super) fn since(attendee: &Attendee) -> Vec<u64> {
    let mut since_ms = attendee.since_ms.clone();
    since_ms.resize(attendee.sessions.len(), attendee.joined_ms);
    since_ms
}

/// The usual case needs no memory: all sessions date from the last numbered join.
pub(super) fn set_since(attendee: &mut Attendee, since_ms: Vec<u64>) {
    let is_usual = since_ms.iter().all(|ms| *ms == attendee.joined_ms);
    attendee.since_ms = if is_usual { Vec::new() } else { since_ms };
}

/// It is about to lose the session at this position.
pub(super) fn end(
    attendee: &mut Attendee,
    position: usize,
    session: &EdgeSession,
    at_ms: u64,
    why: Leave,
) {
    let mut since_ms = since(attendee);
    let from_ms = since_ms.remove(position);
    set_since(attendee, since_ms);
    let mut stay = Stay {
        from_ms,
        until_ms: at_ms.max(from_ms),
        ..Stay::default()
    };
    let is_undated = match why {
        Leave::EdgeLost => Some(session.is_undated),
        Leave::RoomEnded if from_ms < at_ms => Some(true),
        _ => None,
    };
    if let Some(is_undated) = is_undated {
        (stay.estimated_for, stay.is_undated) = (session.edge.clone(), is_undated);
    }
    if attendee.stays.len() >= MAX_STAYS
        && let Some(last) = attendee.stays.pop()
    {
        stay.from_ms = stay.from_ms.min(last.from_ms);
        stay.until_ms = stay.until_ms.max(last.until_ms);
    }
    attendee.stays.push(stay);
}

/// The stays for the event of its leave, which gets the number `seq`.
pub(super) fn take(attendee: &mut Attendee, seq: u64) -> Vec<Stay> {
    let plain = Stay {
        from_ms: attendee.joined_ms,
        until_ms: attendee.left_ms,
        ..Stay::default()
    };
    let stays = std::mem::take(&mut attendee.stays);
    if stays.iter().any(|it| !it.estimated_for.is_empty()) {
        attendee.estimated_seq = seq;
    }
    match stays == [plain] || !attendee.stream.is_empty() {
        true => Vec::new(),
        false => stays,
    }
}

/// An edge reports a leave that the journal has estimated already. Time after the room's end does not count.
pub(super) fn correct(
    events: &mut VecDeque<RoomEvent>,
    attendee: &Attendee,
    session: &EdgeSession,
    at_ms: u64,
) {
    let Ok(position) = events.binary_search_by_key(&attendee.estimated_seq, |it| it.seq) else {
        return;
    };
    let mut stays = events[position].stays.iter_mut();
    if let Some(stay) = stays.rfind(|it| it.estimated_for == session.edge && it.from_ms <= at_ms) {
        *stay = Stay {
            from_ms: stay.from_ms,
            until_ms: stay.until_ms.min(at_ms),
            ..Stay::default()
        };
    }
}

/// An edge that was taken for lost has reported the join at this position again, and now its leave. If the class of the
/// estimated leave has ended meanwhile, no event of that class would say so.
pub(super) fn extend(
    events: &mut VecDeque<RoomEvent>,
    attendee: &Attendee,
    position: usize,
    session: &EdgeSession,
    at_ms: u64,
) {
    let Ok(estimated) = events.binary_search_by_key(&attendee.estimated_seq, |it| it.seq) else {
        return;
    };
    let is_end = |it: &&RoomEvent| it.ends && it.identity.is_empty() && it.stream.is_empty();
    let Some(ended_ms) = events.range(estimated..).find(is_end).map(|end| end.at_ms) else {
        return;
    };
    let (from_ms, mut stays) = (
        since(attendee)[position],
        events[estimated].stays.iter_mut(),
    );
    if let Some(stay) = stays.rfind(|it| it.estimated_for == session.edge && it.from_ms == from_ms)
    {
        *stay = Stay {
            from_ms,
            until_ms: at_ms.min(ended_ms).max(from_ms),
            ..Stay::default()
        };
    }
}
