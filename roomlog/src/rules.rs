//! Under which rules a group's leader proposes a command. Pure.
//!
//! Each entry names its rules, so all members apply it alike, whenever they replay it.

use longspan_proto::wire::envelope::Envelope;

use crate::{
    room::sheet_of,
    shares::Shares,
    state_machine::{Command, StateMachine},
};

/// The command to propose: under the classroom's rules, if the rules concern it. Strokes of a tenant that is short of memory
/// get no budget of their own.
pub(crate) fn choose(state: &StateMachine, shares: &Shares, command: Command) -> Command {
    let is_classroom = match &command {
        Command::Publish(Envelope {
            key: Some(key),
            room,
            ..
        }) => sheet_of(key).is_none() || shares.has_space_for_strokes(state, &room.tenant),
        Command::Erase(_) | Command::Part { last: true, .. } => true,
        _ => false,
    };
    match is_classroom {
        true => Command::Classroom(Box::new(command)),
        false => command,
    }
}

#[cfg(test)]
mod tests;
