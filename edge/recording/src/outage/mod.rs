//! Recording without a controller (docs/decisions/recording.md).
//!
//! A room action starts a recording, and each edge that records it adds one of its own. The usual record job then runs
//! unassigned: it fills its spool, and uploads when a controller has taken it over.
//!
//! * `actions`: starts and stops. `rooms`: does so automatically, by the rules of `longspan_room`.
//! * `rule`: a room's policy and stores.
//! * `job`: keeps a job's `report` for the controller, on disk too.

mod actions;
mod job;
mod report;
mod rooms;
mod rule;
mod stores;

pub use self::actions::RecordError;
pub(crate) use self::report::new_id;
