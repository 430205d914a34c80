//! What the hubs and the connections of an edge share.

use std::{sync::Arc, time::Duration};

use longspan_access::auth::Access;
use longspan_relay::pools::{Pool, Slot, User};
use longspan_rooms::{Rooms, clock::Clock};
use tokio::sync::watch;

use crate::{goaway::GoAway, limits::Limits};

pub(crate) struct Context {
    pub(crate) rooms: Arc<Rooms>,
    pub(crate) limits: Limits,
    pub(crate) clock: Clock,
    /// Set while members are to leave this edge.
    pub(crate) goaway: watch::Sender<Option<GoAway>>,
    members: Pool,
}

impl Context {
    pub(crate) fn new(rooms: Arc<Rooms>, limits: Limits) -> Context {
        Context {
            members: rooms.node.pools().add("members", limits.members),
            rooms,
            limits,
            clock: Clock::default(),
            goaway: watch::Sender::new(None),
        }
    }

    /// The members connected to this edge.
    pub(crate) fn members(&self) -> usize {
        self.members.used()
    }

    /// One of the [`Limits::members`] that may be connected; `None` at the limit.
    pub(crate) fn slot(&self, access: &Access) -> Option<Slot> {
        let user = User::new(&access.room, &access.identity);
        self.members.take(&access.room.tenant, user)
    }

    /// How long a room is followed after its last member left: nobody reconnects to an edge that admits nobody.
    pub(crate) fn linger(&self) -> Duration {
        match self.rooms.admission.is_open() {
            true => self.limits.linger,
            false => Duration::ZERO,
        }
    }
}
