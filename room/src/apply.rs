//! What an action does to a room.

use longspan_proto::control::{
    Decision, Permissions, Restriction, RoomAction, RoomControl, StoppedStream, room_action::Change,
};

use crate::{
    action::Details,
    decisions::{self, BAN, PERMISSIONS, REMOVAL, STOP, highest, in_force, value_of},
    restriction::{self, each},
    schedule,
};

/// Applies an action. Returns `false` if it has no effect because its class is over. Bans and removals belong to the
/// room, and always apply.
pub fn apply(control: &mut RoomControl, action: &RoomAction) -> bool {
    let details = Details::of(action);
    let is_same_class = is_same_class(control, action, &details);
    let is_current = is_same_class && control.decided_ms < action.at_ms;
    match &action.change {
        Some(Change::Restrict(new)) if new.permissions.is_none() || is_same_class => {
            let mut own = restriction::take(control, &new.identity);
            restriction::complete(&mut own, control.ended_ms.saturating_add(1));
            restrict(&mut own, new, action, &details);
            restriction::put(control, own);
        }
        Some(Change::Stop(new)) if is_current => stop(control, new, action, &details),
        Some(Change::End(until_ms)) if is_current => end(control, action.at_ms, *until_ms),
        // The room has been created again since, so only the class ends.
        Some(Change::End(_)) => return apply_overtaken(control, action),
        Some(Change::StartRecording(id))
            if control.recording.is_empty() && control.ended_ms < action.at_ms =>
        {
            control.recording.clone_from(id)
        }
        Some(Change::StopRecording(id)) if control.recording == *id => {
            (control.recording, control.is_recording_interrupted) = Default::default();
        }
        _ => return false,
    }
    true
}

/// [`apply`] for an action that [is overtaken](is_overtaken). Only an end has an effect: it ends its own class, and closes nothing.
pub fn apply_overtaken(control: &mut RoomControl, action: &RoomAction) -> bool {
    let applies = matches!(action.change, Some(Change::End(_)))
        && is_same_class(control, action, &Details::of(action))
        && control.closed_until_ms <= action.at_ms;
    if applies {
        end_class(control, action.at_ms);
    }
    applies
}

fn is_same_class(control: &RoomControl, action: &RoomAction, details: &Details) -> bool {
    control.ended_ms < action.at_ms
        && details
            .class_after_ms
            .is_none_or(|ms| control.ended_ms <= ms)
}

/// Whether an action was meant for a class before the one that has these streams, although nobody has ended that class.
/// Only a controller can tell, since it knows all streams and the times of their `claims`. `is_over`: the history of classes says so.
pub fn is_overtaken(
    action: &RoomAction,
    claims: &[(&str, u64)],
    is_over: bool,
    now_ms: u64,
) -> bool {
    let is_later = |(_, claimed_ms): &(&str, u64)| *claimed_ms > action.at_ms;
    match &action.change {
        Some(Change::Restrict(new)) => is_over && new.permissions.is_some(),
        // One that is over would only disconnect a later publisher.
        Some(Change::Stop(new)) => {
            is_over
                || (new.until_ms <= now_ms
                    && claims.iter().any(|it| it.0 == new.stream && is_later(it)))
        }
        Some(Change::End(until_ms)) if *until_ms <= now_ms => {
            is_over || claims.iter().any(is_later)
        }
        Some(Change::End(_)) => is_over || (!claims.is_empty() && claims.iter().all(is_later)),
        _ => false,
    }
}

fn restrict(own: &mut Restriction, new: &Restriction, action: &RoomAction, details: &Details) {
    let mut decide =
        |matter, value, result| add(&mut own.decisions, action, details, (matter, value), result);
    if details.is_unban {
        decide(REMOVAL, 0, 0);
        decide(BAN, 0, 0);
    } else if new.banned_until_ms > 0 {
        decide(BAN, new.banned_until_ms, 0);
    } else if new.removed_ms > 0 {
        decide(REMOVAL, 1, 0);
    }
    let is_reset = details.is_reset || new.permissions == Some(Permissions::default());
    let seen = details.permissions;
    let changes = each(new.permissions)
        .into_iter()
        .zip([seen.audio, seen.video, seen.messages]);
    for (matter, (permission, before)) in PERMISSIONS.into_iter().zip(changes) {
        if permission.is_some() || is_reset {
            decide(matter, value_of(permission), value_of(before));
        }
    }
    restriction::derive(own);
}

fn stop(control: &mut RoomControl, new: &StoppedStream, action: &RoomAction, details: &Details) {
    let known = control
        .stopped
        .extract_if(.., |it| it.stream == new.stream)
        .next();
    let mut decisions = known.as_ref().map_or_else(Vec::new, decisions::of_stop);
    add(
        &mut decisions,
        action,
        details,
        (STOP, new.until_ms),
        details.stopped_until_ms,
    );
    let at = control.stopped.partition_point(|it| it.stream < new.stream);
    let stopped = StoppedStream {
        stream: new.stream.clone(),
        stopped_ms: highest(&decisions, |it| it.at_ms),
        until_ms: highest(in_force(&decisions, STOP), |it| it.value),
        decisions,
    };
    control.stopped.insert(at, stopped);
}

/// The end of a room that is closed changes only for how long it is. A room with a further booking is not closed.
fn end(control: &mut RoomControl, at_ms: u64, until_ms: u64) {
    end_class(control, at_ms);
    let until_ms = control.schedule.first().map_or(until_ms, |_| at_ms);
    (control.closed_until_ms, control.decided_ms) = (until_ms, at_ms);
}

fn end_class(control: &mut RoomControl, at_ms: u64) {
    if control.closed_until_ms <= at_ms {
        control.ended_ms = at_ms;
        schedule::end(control, at_ms);
    }
    for mut own in std::mem::take(&mut control.restrictions) {
        restriction::complete(&mut own, 0);
        restriction::expire(&mut own, at_ms, at_ms);
        restriction::put(control, own);
    }
}

/// Adds the action's decision. `result`: the value that its author saw, which is all that release 0.9.0 tells. It then
/// replaces the decisions with that value, unless its author's own explains it.
fn add(
    all: &mut Vec<Decision>,
    action: &RoomAction,
    details: &Details,
    (matter, value): (u32, u64),
    result: u64,
) {
    let (author, at_ms) = (decisions::author(&action.edge), action.at_ms);
    let guess = || {
        let alike = in_force(all, matter).filter(|it| it.value == result);
        let own = all
            .iter()
            .find(|it| (it.matter, it.author) == (matter, author));
        let is_explained = own.is_some_and(|own| own.value == result || own.at_ms >= at_ms);
        Vec::from_iter(alike.filter(|_| !is_explained).copied())
    };
    let is_earlier = |it: &&Decision| it.at_ms < at_ms;
    let seen = details.seen.as_ref().map_or_else(guess, |seen| {
        seen.iter().filter(is_earlier).copied().collect()
    });
    decisions::add(
        all,
        Decision {
            matter,
            author,
            at_ms,
            value,
        },
        &seen,
    );
}
