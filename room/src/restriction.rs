//! What follows from the decisions about one identity, and how long they last.

use longspan_proto::control::{Decision, Permissions, Restriction, RoomControl};

use crate::decisions::{
    ALLOWED, BAN, FORBIDDEN, PERMISSIONS, REMOVAL, UNSET, earlier, highest, in_force, value_of,
};

/// How long a permission lasts if its class does not end before, and how long a replaced decision is remembered.
pub const LASTS_MS: u64 = 24 * 3_600_000;

/// What applies to an identity in place of its tokens.
pub fn find<'a>(control: &'a RoomControl, identity: &str) -> Option<&'a Restriction> {
    let all = &control.restrictions;
    all.get(position(all, identity).ok()?)
}

/// The same, or what has been lifted.
pub(crate) fn find_any<'a>(control: &'a RoomControl, identity: &str) -> Option<&'a Restriction> {
    find(control, identity).or_else(|| {
        control
            .lifted
            .get(position(&control.lifted, identity).ok()?)
    })
}

fn position(all: &[Restriction], identity: &str) -> Result<usize, usize> {
    all.binary_search_by(|it| it.identity.as_str().cmp(identity))
}

/// Removes an identity's entry, in order to change it.
pub fn take(control: &mut RoomControl, identity: &str) -> Restriction {
    let lists = [&mut control.restrictions, &mut control.lifted];
    let taken = lists.map(|all| position(all, identity).ok().map(|at| all.remove(at)));
    let new = || Restriction {
        identity: identity.to_owned(),
        ..Restriction::default()
    };
    taken.into_iter().flatten().next().unwrap_or_else(new)
}

/// Adds the entry of an identity that has none.
pub fn put(control: &mut RoomControl, restriction: Restriction) {
    let all = match is_in_effect(&restriction) {
        true => &mut control.restrictions,
        false if restriction.decisions.is_empty() => return,
        false => &mut control.lifted,
    };
    let (Ok(at) | Err(at)) = position(all, &restriction.identity);
    all.insert(at, restriction);
}

/// Whether it changes anything for its identity.
pub fn is_in_effect(it: &Restriction) -> bool {
    it.removed_ms > 0
        || it.banned_until_ms > 0
        || it.permissions.unwrap_or_default() != Permissions::default()
}

/// When its permissions were last changed.
pub fn permissions_ms(it: &Restriction) -> u64 {
    let all = it
        .decisions
        .iter()
        .filter(|it| PERMISSIONS.contains(&it.matter));
    highest(all, |it| it.at_ms)
}

/// Gives decisions to a restriction that has only results, as those of release 0.9.0 do.
pub fn complete(it: &mut Restriction, permissions_ms: u64) {
    if !it.decisions.is_empty() {
        return;
    }
    let removal = [(REMOVAL, it.removed_ms), (BAN, it.banned_until_ms)];
    let removal = removal.into_iter().filter(|(_, value)| *value > 0);
    it.decisions
        .extend(removal.map(|(matter, value)| earlier(matter, it.removed_ms, value)));
    let at_ms = permissions_ms.max(it.removed_ms.saturating_add(1));
    for (matter, permission) in PERMISSIONS.into_iter().zip(each(it.permissions)) {
        if permission.is_some() {
            it.decisions
                .push(earlier(matter, at_ms, value_of(permission)));
        }
    }
}

/// Ends the permissions that were set up to `ended_ms`, when their class ended, and all that has expired. A removal never
/// does, because tokens and stream keys may have any lifetime.
pub fn expire(it: &mut Restriction, now_ms: u64, ended_ms: u64) {
    it.decisions.retain_mut(|decision| {
        let is_permission = PERMISSIONS.contains(&decision.matter);
        if is_permission && decision.at_ms <= ended_ms {
            decision.value = 0;
        }
        (decision.value > 0 && !is_permission) || now_ms <= decision.at_ms.saturating_add(LASTS_MS)
    });
    derive(it);
    if it.banned_until_ms <= now_ms {
        it.banned_until_ms = 0;
    }
}

/// Sets the results. Of decisions that did not know of each other, the stricter wins.
pub(crate) fn derive(it: &mut Restriction) {
    let all = &mut it.decisions;
    it.removed_ms = highest(in_force(all, REMOVAL).chain(in_force(all, BAN)), |it| {
        it.at_ms
    });
    it.banned_until_ms = highest(in_force(all, BAN), |it| it.value);
    // A participant who rejoins after a removal is no longer on stage, but still muted.
    for decision in all.iter_mut().filter(|it| PERMISSIONS.contains(&it.matter)) {
        if decision.value == ALLOWED && decision.at_ms <= it.removed_ms {
            decision.value = UNSET;
        }
    }
    let rank = |it: &&Decision| (it.value == FORBIDDEN, it.at_ms);
    let [audio, video, messages] = PERMISSIONS.map(|matter| {
        let value = in_force(all, matter).max_by_key(rank)?.value;
        (value != UNSET).then_some(value == ALLOWED)
    });
    it.permissions = Some(Permissions {
        audio,
        video,
        messages,
    });
}

/// In the order of the matters.
pub(crate) fn each(permissions: Option<Permissions>) -> [Option<bool>; 3] {
    let all = permissions.unwrap_or_default();
    [all.audio, all.video, all.messages]
}
