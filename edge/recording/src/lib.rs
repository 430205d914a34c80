//! Records rooms to an object store, and replays them (docs/developer/recording.md).
//!
//! ```text
//! Reader, Follower ─► capture ─► spool ─► upload ═► copies/EDGE/… ═► Archive ─┬─► finish ═► manifest, playlists
//!                                                                             └─► Replays ─► users
//! ```
//!
//! The controller assigns the work as jobs, which [`Recorder`] does. Each recorder writes only below its own prefix,
//! and lists what it has written in index files. Readers merge those, and choose a copy for each segment.
//!
//! Pure: [`index`], [`manifest`], `playlist` and [`pages`].

mod archive;
mod capture;
mod download;
mod finish;
pub mod index;
pub mod manifest;
pub mod pages;
mod playlist;
mod recent;
mod recorder;
mod replay;
mod replay_error;
mod s3;
mod spool;
mod storage;
#[cfg(test)]
mod tests;
mod upload;

pub use self::{
    download::Download,
    recorder::{Config, Recorder},
    replay::{Content, Replay, Replays},
    replay_error::ReplayError,
};
