//! Holds back what happens in a room before its start, so that a teacher who prepares a class does not begin it. Pure.

use longspan_proto::control::RoomControl;

use super::Change;

/// The sessions that an end closes are gone this long after it, in ms.
const CLOSED_MS: u64 = 5_000;

/// The joins and streams from before the start that have not ended, each with the room's last end at its time.
#[derive(Debug, Default)]
pub(crate) struct EarlyChanges(Vec<(u64, Change)>);

impl EarlyChanges {
    /// Calls `notify` with the changes that are due, and with `change` unless it is early too.
    pub fn pass(
        &mut self,
        control: &RoomControl,
        change: Option<Change>,
        now_ms: u64,
        mut notify: impl FnMut(Change),
    ) {
        let has_started = control.starts_ms <= now_ms;
        let change = change.filter(|change| !self.cancels(control, change));
        let is_due = |(ended_ms, _): &mut (u64, Change)| {
            has_started && (*ended_ms == control.ended_ms || control.ended_ms + CLOSED_MS < now_ms)
        };
        for (_, mut early) in self.0.extract_if(.., is_due) {
            if let Change::Joined { at_ms, .. } | Change::StreamStarted { at_ms, .. } = &mut early {
                *at_ms = now_ms;
            }
            notify(early);
        }
        match change {
            Some(early @ (Change::Joined { .. } | Change::StreamStarted { .. }))
                if !has_started =>
            {
                self.0.push((control.ended_ms, early))
            }
            Some(change) => notify(change),
            None => {}
        }
    }

    /// Forgets the early change that this one ends. Returns whether there was one.
    fn cancels(&mut self, control: &RoomControl, end: &Change) -> bool {
        let is_ended = |(ended_ms, early): &(u64, Change)| match (early, end) {
            (Change::Joined { identity: own, .. }, Change::Left { identity, .. }) => {
                own == identity
            }
            (
                Change::StreamStarted { stream: own, .. },
                Change::StreamEnded { stream, reason, .. },
            ) => own == stream && (*reason != "room_ended" || *ended_ms < control.ended_ms),
            _ => false,
        };
        let at = self.0.iter().position(is_ended);
        at.map(|at| self.0.remove(at)).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn joined(identity: &str, at_ms: u64) -> Change {
        Change::Joined {
            livekit: Default::default(),
            identity: identity.into(),
            name: String::new(),
            at_ms,
        }
    }

    fn left(identity: &str, at_ms: u64) -> Change {
        Change::Left {
            identity: identity.into(),
            at_ms,
            reason: "disconnected",
        }
    }

    #[test]
    fn only_who_stays_until_the_start_joins_the_class() {
        let control = RoomControl {
            starts_ms: 100,
            ..RoomControl::default()
        };
        let (mut early, mut passed) = (EarlyChanges::default(), Vec::new());
        for (now_ms, change) in [
            (10, joined("head", 10)),
            (20, joined("teacher", 20)),
            (30, left("head", 30)),
            (100, joined("anna", 100)),
            (150, left("teacher", 150)),
        ] {
            early.pass(&control, Some(change), now_ms, |it| passed.push(it));
        }
        let expected = [
            joined("teacher", 100),
            joined("anna", 100),
            left("teacher", 150),
        ];
        assert_eq!(passed, expected);
    }
}
