//! Streams as endless FLV or MP4 files, or as FLV tag bodies for RTMP.
//!
//! ```text
//! Reader ─► Interleaver ─► Muxing ─► Ring ─► Viewer …
//! ```
//!
//! A stream is muxed once for each format, for any number of viewers: a [`Viewer`] is a [cursor](ring::Cursor) into
//! a [ring](ring::Ring) of frames. When another generation replaces the current one, viewers stay connected and
//! continue at its first key frame.

mod feed;
mod format;
mod muxing;
pub mod ring;
mod shared_ring;
mod viewer;

pub use self::{
    format::{Format, Frame, Header},
    viewer::Viewer,
};
