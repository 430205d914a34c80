//! A participant's times at each edge, from which a class's attendance is computed.
//!
//! Numbered events cannot be exact: they are numbered as reports arrive, and a lost edge's leaves are estimated.

use longspan_proto::control::{Attendee, Stay};

/// A participant who moves between edges more often without a break has the later stays as one.
const MAX_STAYS: usize = 16;

/// It is about to get another session.
pub(super) fn begin(attendee: &mut Attendee, at_ms: u64) {
    restore(attendee);
    attendee.since_ms.push(at_ms);
}

/// It is about to lose the session at this position.
pub(super) fn end(attendee: &mut Attendee, position: usize, at_ms: u64, is_estimate: bool) {
    restore(attendee);
    let from_ms = attendee.since_ms.remove(position);
    let mut stay = Stay {
        from_ms,
        until_ms: at_ms.max(from_ms),
        is_estimate,
    };
    if attendee.stays.len() >= MAX_STAYS
        && let Some(last) = attendee.stays.pop()
    {
        stay.from_ms = stay.from_ms.min(last.from_ms);
        stay.until_ms = stay.until_ms.max(last.until_ms);
    }
    attendee.stays.push(stay);
}

/// The stays for the event of its leave.
pub(super) fn take(attendee: &mut Attendee) -> Vec<Stay> {
    let plain = Stay {
        from_ms: attendee.joined_ms,
        until_ms: attendee.left_ms,
        is_estimate: false,
    };
    let stays = std::mem::take(&mut attendee.stays);
    match stays == [plain] || !attendee.stream.is_empty() {
        true => Vec::new(),
        false => stays,
    }
}

/// Sessions without a time count from the last numbered join.
fn restore(attendee: &mut Attendee) {
    let (count, joined_ms) = (attendee.sessions.len(), attendee.joined_ms);
    attendee.since_ms.resize(count, joined_ms);
}
