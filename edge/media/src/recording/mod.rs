//! The segments of a recording: one for each group number, with both tracks, as fMP4.
//!
//! Two edges that receive the same groups make segments with the same positions, so either can be played in place
//! of the other.

mod cutter;
mod format;
mod segment;
#[cfg(test)]
mod tests;

pub use self::{cutter::Cutter, format::Format, segment::Segment};
