//! Whose audio the room's state can mute (docs/developer/classroom.md, "Muting").

use std::sync::{Arc, OnceLock};

use longspan_proto::user_token::Role;

use crate::{
    groups::{group_of, is_staff},
    permit::{IsMuted, Permit},
    room::Room,
};

/// Begins to follow a room's state for an identity.
pub type FollowMute = Box<dyn Fn(Arc<Room>, String) -> Option<IsMuted> + Send + Sync>;

/// Follows mutes. They are in the rooms' messages, which another crate follows.
#[derive(Default)]
pub struct Mutes(OnceLock<FollowMute>);

impl Mutes {
    /// Sets their source. Until then nobody is muted.
    pub fn set_source(&self, follow: FollowMute) {
        let _ = self.0.set(follow);
    }

    /// `None`: the user is exempt. That includes encoders, whose rooms may have no messages to follow.
    pub fn follow(&self, permit: &Permit) -> Option<IsMuted> {
        let access = &permit.access;
        let is_student = access.role == Some(Role::Student) || !access.can_publish;
        let is_in_class = is_student || !permit.meet.livekit.is_empty();
        let is_in_group = permit.published().is_some_and(|it| group_of(it).is_some());
        if !is_in_class || is_in_group || is_staff(access) || permit.meet.is_agent {
            return None;
        }
        self.0.get()?(permit.room.clone()?, access.identity.clone())
    }
}
