//! Sends the large states of rooms as [patches](longspan_proto::patch).

use std::io;

use longspan_proto::{
    control::{Query, ToNode, query::Request, to_node::Message},
    patch::{LARGE, Patches},
    version::{CURRENT, Version},
};
use prost::Message as _;

/// The last step of the messages to one node.
#[derive(Default)]
pub(super) struct Patching {
    patches: Patches,
    /// By the backbone's version, which each snapshot has.
    is_understood: bool,
}

impl Patching {
    pub fn pass(&mut self, whole: ToNode) -> io::Result<ToNode> {
        let repeats = match &whole.message {
            Some(Message::Snapshot(snapshot)) => {
                self.is_understood = Version::from_wire(snapshot.backbone_version) >= CURRENT;
                // The parts of a whole one have nothing in common, and a new leader sends many.
                !snapshot.is_whole && !snapshot.has_more
            }
            Some(Message::Query(Query { request, .. })) => {
                matches!(request, Some(Request::Confirm(_)))
            }
            other => matches!(other, Some(Message::Room(_))),
        };
        if !repeats || !self.is_understood || whole.encoded_len() < LARGE {
            return Ok(whole);
        }
        let patch = self.patches.make(whole.encode_to_vec().into())?;
        let message = Some(Message::Patch(patch));
        Ok(ToNode { message })
    }
}

#[cfg(test)]
mod tests {
    use longspan_proto::{
        control::{RoomState, Snapshot},
        version::PREVIOUS,
    };

    use super::*;

    #[test]
    fn only_large_rooms_are_patched_and_only_once_the_version_has_risen() {
        for (version, size, is_patched) in [
            (PREVIOUS, LARGE, false),
            (CURRENT, 99, false),
            (CURRENT, LARGE, true),
        ] {
            let mut patching = Patching::default();
            let mut pass = |message| {
                patching
                    .pass(ToNode {
                        message: Some(message),
                    })
                    .unwrap()
                    .message
            };
            pass(Message::Snapshot(Snapshot {
                backbone_version: version.to_wire(),
                ..Snapshot::default()
            }));
            let sent = pass(Message::Room(RoomState {
                room: "x".repeat(size),
                ..RoomState::default()
            }));
            assert_eq!(matches!(sent, Some(Message::Patch(_))), is_patched);
        }
    }
}
