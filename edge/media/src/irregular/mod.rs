//! For tests: publishers whose media is irregular, and what a player demands of each output. Times are in µs.
//!
//! ```text
//! seed ─► Source ─► origin::publish ─► the output under test ─► Playback
//! ```
//!
//! The tests of `longspan-streams` and `longspan-webrtc` include this directory, so it uses only the crate's public items.

#![allow(dead_code, reason = "each crate tests only its own outputs")]

pub mod origin;
pub mod playback;
pub mod source;
