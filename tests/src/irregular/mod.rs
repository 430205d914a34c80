//! Publishers whose media is irregular, and what a player demands of each output. Times are in µs.
//!
//! ```text
//! seed ─► Source ─► origin::publish ─► the output under test ─► Playback
//! ```

pub mod origin;
pub mod playback;
pub mod source;
