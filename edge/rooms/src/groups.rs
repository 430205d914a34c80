//! The streams of a breakout group are for its members and for staff (docs/developer/classroom.md, "Breakout rooms").

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::future::BoxFuture;
use longspan_access::auth::{Access, Denied};
use longspan_proto::{ids::Stream, user_token::Role};
use tokio::time::timeout;

use crate::room::Room;

/// How long a request waits for the room's state to allow it. Its user may have the state from an edge that is ahead of this one.
pub const STATE_WAIT: Duration = Duration::from_secs(3);

/// Whether a user gets every group, vote and slide. Without tokens, every user can act as the teacher.
pub fn is_staff(access: &Access) -> bool {
    access.is_admin || access.role.is_some_and(Role::teaches) || access.identity.is_empty()
}

/// The number of the group that a stream belongs to: 2 for `NAME~g2` and `NAME~g2-screen`.
pub fn group_of(stream: &str) -> Option<usize> {
    let camera = stream.strip_suffix("-screen").unwrap_or(stream);
    camera.rsplit_once("~g")?.1.parse().ok()
}

/// A user's place in a group.
#[derive(Clone)]
pub struct Seat {
    /// The main room.
    pub room: Arc<Room>,
    /// The user.
    pub identity: String,
    /// The group's position in `breakout/open`, from 1.
    pub group: usize,
}

/// Completes once the room's state says that the user has this seat (`true`), or does not have it (`false`).
pub type WaitForSeat = Arc<dyn Fn(Seat, bool) -> BoxFuture<'static, ()> + Send + Sync>;

/// Checks seats. They are in the rooms' messages, which another crate follows.
#[derive(Default)]
pub struct Seats(OnceLock<WaitForSeat>);

/// A seat that a session needs.
pub(crate) struct HeldSeat {
    seat: Seat,
    wait: WaitForSeat,
}

impl Seats {
    /// Sets their source. Until then no student has a seat.
    pub fn set_source(&self, wait: WaitForSeat) {
        let _ = self.0.set(wait);
    }

    /// Checks whether a user may watch or publish a stream. Returns the seat, if that needs one.
    pub(crate) async fn check(
        &self,
        access: &Access,
        room: Option<&Arc<Room>>,
        stream: Option<&Stream>,
    ) -> Result<Option<Arc<HeldSeat>>, Denied> {
        let group = stream.and_then(|stream| group_of(stream));
        let Some(group) = group.filter(|_| !is_staff(access)) else {
            return Ok(None);
        };
        let (room, wait) = room.zip(self.0.get()).ok_or_else(|| outside(group))?;
        let seat = Seat {
            room: room.clone(),
            identity: access.identity.clone(),
            group,
        };
        let seated = timeout(STATE_WAIT, wait(seat.clone(), true));
        seated.await.map_err(|_| outside(group))?;
        let wait = wait.clone();
        Ok(Some(Arc::new(HeldSeat { seat, wait })))
    }
}

impl HeldSeat {
    /// Completes when the user is moved to another group, or the groups close. `None`: the session needs no seat.
    pub(crate) async fn lost(held: Option<&HeldSeat>) -> Option<Denied> {
        let HeldSeat { seat, wait } = held?;
        wait(seat.clone(), false).await;
        Some(outside(seat.group))
    }
}

fn outside(group: usize) -> Denied {
    Denied::Forbidden(format!(
        "the stream belongs to breakout group {group}, and this user is not assigned to it"
    ))
}
