//! Under which rules a group's leader proposes a command. Pure.
//!
//! Each entry names its rules, so a member applies it like all others, or halts if it does not know them. The leader
//! uses the newer rules only where they may change the result. Until then a relay can return to release 0.7.0.

use std::collections::BTreeMap;

use longspan_proto::{ids::RoomName, wire::envelope::Envelope};

use crate::{
    Rules,
    room::{Usage, sheet_of},
    shares::Shares,
    state_machine::{Command, StateMachine},
};

/// Chooses the rules of proposals.
#[derive(Debug, Default)]
pub(crate) struct RuleChooser {
    /// The state that is proposed but not applied, by the proposal's token.
    pending: BTreeMap<u64, (RoomName, Usage)>,
    /// Its sums.
    by_room: BTreeMap<RoomName, Usage>,
}

impl RuleChooser {
    /// The command to propose. Call [`RuleChooser::completed`] when it has a result.
    pub fn choose(
        &mut self,
        state: &StateMachine,
        shares: &Shares,
        token: u64,
        command: Command,
    ) -> Command {
        let is_needed = match &command {
            _ if !shares.tenancy().has_classroom_state => false,
            Command::Publish(message @ Envelope { key: Some(key), .. })
                if !message.body.is_empty() =>
            {
                is_nearly_full(state, message, self.add(token, message))
                    && (sheet_of(key).is_none()
                        || shares.has_space_for_strokes(state, &message.room.tenant))
            }
            Command::Erase(erasure) => {
                state.erasable(erasure, Rules::Basic) != state.erasable(erasure, Rules::Classroom)
            }
            Command::Part { room, last, .. } => *last && state.is_receiving_large(room),
            _ => false,
        };
        match is_needed {
            true => Command::Classroom(Box::new(command)),
            false => command,
        }
    }

    /// Returns all that is pending in the message's room.
    fn add(&mut self, token: u64, message: &Envelope) -> Usage {
        let (room, usage) = (&message.room, Usage::of(message));
        self.pending.insert(token, (room.clone(), usage));
        let sum = self.by_room.entry(room.clone()).or_default();
        *sum = *sum + usage;
        *sum
    }

    /// A proposal was applied, or has failed.
    pub fn completed(&mut self, token: u64) {
        if let Some((room, usage)) = self.pending.remove(&token)
            && let Some(sum) = self.by_room.remove(&room)
            && sum != usage
        {
            self.by_room.insert(room, sum - usage);
        }
    }
}

/// Leaves a tenth of each limit for what else may be applied first: presence, and the entries of an earlier leader.
fn is_nearly_full(state: &StateMachine, message: &Envelope, pending: Usage) -> bool {
    let used = state.room(&message.room).map(|it| it.usage(&message.from));
    let (of_room, of_member) = used.unwrap_or_default();
    let is_near = |used: Usage, limit: Usage| {
        used.keys > limit.keys / 10 * 9 || used.bytes > limit.bytes / 10 * 9
    };
    is_near(of_room + pending, state.limits().of_room())
        || is_near(of_member + pending, state.limits().of_member())
}

#[cfg(test)]
mod tests;
