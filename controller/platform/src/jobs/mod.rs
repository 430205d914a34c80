//! Jobs at edges. A feature with work chooses edges with [`placement`], and stores that choice in its resources. The
//! `reconciler` takes their steps, derives all jobs from what is stored, and delivers their events. The `board` sends
//! each edge its jobs, and keeps their statuses.

mod board;
pub mod placement;
mod reconciler;

pub use self::reconciler::Absent;
pub(crate) use self::{
    board::Board,
    reconciler::{
        AnyFeature, Feature, NEW_LEADER, Outcome, Reconciler, Round, WORKING, Work, due_deliveries,
    },
};
