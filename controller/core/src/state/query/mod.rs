//! Questions that the platform and the operator API ask of the state. They read across its parts, and change nothing.

mod agents;
mod capacity;
mod catch_up;
mod edge_drain;
pub mod erasures;
mod groups;
mod homes;
mod impact;
pub mod jobs;
mod limits;
mod nodes;
mod path_changes;
pub(super) mod policies;
mod policy_removal;
mod preview;
mod problems;
pub(super) mod recovery;
mod relay_drain;
mod rooms;
mod routes;
mod tenant_edges;
mod version;
mod witnesses;

pub use self::{
    agents::*, capacity::*, catch_up::*, edge_drain::*, erasures::*, groups::*, homes::*,
    impact::*, jobs::*, limits::*, nodes::*, policies::*, policy_removal::*, preview::*,
    problems::*, recovery::*, relay_drain::*, rooms::*, routes::*, tenant_edges::*, version::*,
    witnesses::*,
};
