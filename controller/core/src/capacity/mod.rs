//! Capacity planning (docs/operator/capacity.md). Pure: [`forecast`] gives the edges that a region needs, and
//! [`redundancy`] the failures that the rest would not absorb.

mod edge;
pub mod forecast;
pub mod redundancy;

pub use edge::Edge;
