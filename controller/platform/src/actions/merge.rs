//! Merges a late room action with what is stored. Of two changes that did not know of each other, the stricter wins.

use longspan_api::{Permissions, moderation::Details};
use longspan_core::state::controls::resource::{Control, Restriction, Stop};

use crate::rooms::off_stage;

/// A removal, with a ban until `until_ms`.
pub(super) fn remove(stored: &mut Restriction, at_ms: u64, until_ms: u64) {
    stored.removed_ms = stored.removed_ms.max(at_ms);
    stored.banned_until_ms = stored.banned_until_ms.max(until_ms);
    if stored.permissions_ms <= at_ms {
        stored.permissions = off_stage(stored.permissions);
    }
}

/// Sets the permissions that are present in `new`. If none is, it resets all.
pub(super) fn permit(stored: &mut Restriction, new: Permissions, at_ms: u64, known: &Details) {
    let each = |all: Permissions| [all.audio, all.video, all.messages];
    let is_reset = new == Permissions::default();
    let Permissions {
        audio,
        video,
        messages,
    } = &mut stored.permissions;
    let current = [audio, video, messages]
        .into_iter()
        .zip(&mut stored.origins);
    let changes = each(new).into_iter().zip(each(known.permissions));
    for ((permission, origin), (new, before)) in current.zip(changes) {
        if (new.is_none() && !is_reset) || at_ms < origin.action_ms {
            continue;
        }
        let (forbids, was_forbidden) = (new == Some(false), before == Some(false));
        let may_lift = was_forbidden && (origin.revision == 0 || origin.revision < known.revision);
        if forbids || may_lift || *permission != Some(false) {
            *permission = new.filter(|_| forbids || at_ms >= stored.removed_ms);
            if forbids || was_forbidden {
                origin.action_ms = at_ms;
            }
        }
    }
    stored.permissions_ms = stored.permissions_ms.max(at_ms);
}

/// Whether a stop replaces the stored one. One that is over would only disconnect a later publisher.
pub(super) fn replaces(new: Stop, stored: Option<&Stop>, known: &Details, now_ms: u64) -> bool {
    match stored.filter(|stored| now_ms < stored.until_ms) {
        Some(stored) => stored.until_ms < new.until_ms || stored.until_ms == known.stopped_until_ms,
        None => now_ms < new.until_ms,
    }
}

/// Ends a room, unless it has been created again since.
pub(super) fn end(control: &mut Control, at_ms: u64, until_ms: u64) {
    if control.created_ms <= at_ms {
        control.ended_ms = control.ended_ms.max(at_ms);
        control.closed_until_ms = control.closed_until_ms.max(until_ms);
    }
}
