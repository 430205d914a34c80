//! Under which rules a group's leader proposes a command. Pure.
//!
//! Each entry names its rules, so all members apply it alike, whenever they replay it.

use longspan_proto::{
    version::{CURRENT, Version},
    wire::envelope::Envelope,
};

use crate::{
    room::{sheet_of, sheet_to_clear},
    shares::Shares,
    state_machine::{Command, StateMachine},
};

/// The command to propose: under the classroom's rules, if the rules concern it. Strokes of a tenant that is short of memory
/// get no budget of their own. Until the `backbone`'s version has risen, a request to clear a sheet deletes only its own key.
pub(crate) fn choose(
    state: &StateMachine,
    shares: &Shares,
    backbone: impl Fn() -> Version,
    command: Command,
) -> Command {
    let command = match command {
        Command::Publish(message) if clears_sheet(&message) && backbone() >= CURRENT => {
            return Command::ClearSheet(message);
        }
        command => command,
    };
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

fn clears_sheet(message: &Envelope) -> bool {
    let key = message.key.as_deref().unwrap_or_default();
    sheet_to_clear(message.class, &message.topic, key, &message.body).is_some()
}

#[cfg(test)]
mod tests;
