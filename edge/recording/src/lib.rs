//! Records rooms to an object store, and replays them (docs/developer/recording.md).
//!
//! ```text
//! Reader, Follower ─► capture ─► spool ─► upload ═► copies/EDGE/… ═► Archive ─┬─► finish ═► manifest, playlists
//!                                  └─────────── the last seconds ───────►     └─► Replays ─► users
//! ```
//!
//! The controller assigns the work as jobs, which [`Recorder`] does. Each recorder writes only below its own prefix: a
//! `chain` of [`pack`]s, which list their own content. Readers merge those indexes, and choose a copy for each segment.
//! Without a controller, `outage` starts and ends recordings.
//!
//! [`decks`] keeps slides in the same stores. [`compose`] makes one MP4 file of a recording's replay.
//!
//! Pure: [`eraser`], `people`, [`index`], [`ink`], [`lesson`], [`pack`], [`manifest`], [`gaps`], `playlist` and [`pages`].

mod archive;
mod cache;
mod capture;
mod chain;
mod compatible;
pub mod compose;
pub mod decks;
mod directory;
mod download;
pub mod eraser;
mod erasure;
mod exchange;
mod export;
mod export_copy;
mod filling;
mod finish;
pub mod gaps;
mod holder;
pub mod index;
pub mod ink;
pub mod lesson;
pub mod manifest;
mod open;
mod outage;
pub mod pack;
pub mod pages;
mod people;
mod playlist;
mod prelude;
pub mod public;
#[cfg(test)]
mod random_faults;
mod recent;
mod record;
mod recorder;
mod remote;
mod replay;
mod replay_error;
mod sequel;
mod spool;
mod storage;
mod survey;
#[cfg(test)]
mod tests;
mod timeline;
mod transfer;
mod upload;

pub use self::{
    download::Download,
    open::Content,
    outage::RecordError,
    recorder::{Config, Recorder},
    replay::{Replay, Replays},
    replay_error::ReplayError,
};
