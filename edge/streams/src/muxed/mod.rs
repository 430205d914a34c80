//! Streams as endless FLV or MP4 files, or as FLV tag bodies for RTMP.
//!
//! ```text
//! Reader ─► Interleaver ─► Muxing ─► Ring ─► Viewer …
//! ```
//!
//! A stream is muxed once for each format, for any number of viewers: a [`Viewer`] is a [cursor](ring::Cursor) into
//! a [ring](ring::Ring) of frames, and viewers at the same position share a [`Batch`] of them. When another
//! generation replaces the current one, viewers stay connected and continue at its first key frame.
//!
//! A viewer without [`Video`] reads the same ring, and has its audio muxed again.

mod batch;
mod coalescing;
#[cfg(test)]
mod conformance;
mod delivery;
mod feed;
mod format;
mod muxing;
pub mod ring;
mod shared_ring;
mod video_gate;
mod viewer;
mod without_video;

pub use self::{
    batch::Batch,
    delivery::Video,
    format::{Format, Frame, Header},
    viewer::Viewer,
};
