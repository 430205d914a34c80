//! Who is at an edge. Every user comes in through [`Rooms`]:
//!
//! ```text
//! authorize(credential, action) ─► Permit ─► a session of a participant in a Room
//! ```
//!
//! * [`Rooms::authorize`] applies `longspan-access` and the room's limits. Its [`Permit`] says when the session ends.
//! * A [`Room`] has its state from the controllers, and its [`roster`].
//! * Users who are to be served elsewhere: [`steering`], [`drain`] and [`cdn`].
//! * A teacher's [`moderation`] and [`mutes`], and the [`survey`] of a room's other edges.
//! * What each user costs and gets: [`metrics`] and [`sessions`].

mod authorize;
pub mod cdn;
pub mod clock;
pub mod controller;
pub mod drain;
pub mod groups;
pub mod metrics;
pub mod moderation;
pub mod mutes;
mod permit;
mod protocol;
mod room;
mod rooms;
pub mod roster;
mod schedule;
pub mod sessions;
mod standing;
pub mod steering;
pub mod survey;

pub use authorize::{Action, Credential};
pub use longspan_relay::pools;
pub use permit::{IsMuted, Meet, Permit, RightsWatch};
pub use protocol::Protocol;
pub use room::{Arrivals, Attendance, CountGuard, Origin, Published, Room, Usage, origin};
pub use rooms::{Config, OnAir, Rooms, TooMany};
