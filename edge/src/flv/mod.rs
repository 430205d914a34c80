//! FLV (Adobe's "Video File Format Specification", version 10.1): files, tags, and tag bodies, which RTMP
//! carries, too.
//!
//! * [`Ingest`]: converts a publisher's tag bodies to a [`Catalog`](crate::media::Catalog) and samples.
//! * [`header`], [`sample_tag`]: write samples as an endless FLV file.
//! * [`metadata`], [`config_bodies`], [`sample_body`]: write samples for RTMP players.
//! * [`Reader`]: reads the tags of a file. [`Loop`]: repeats a file endlessly.

mod audio_clock;
mod body;
mod frame_repeater;
mod ingest;
mod looping;
mod mux;
mod reader;
mod timestamps;

pub(crate) use body::carries_config;
pub use body::{BodyError, Codec, Content, Packet, is_config, is_key, sample_body};
pub use ingest::{Ingest, IngestError, Ingested, MAX_HELD, MAX_HOLD_MS};
pub use looping::{Loop, LoopError};
pub use mux::{config_bodies, header, metadata, sample_tag};
pub use reader::{ReadError, Reader, Tag};

/// Tag types (§E.4.1).
pub mod tag_type {
    /// An audio packet.
    pub const AUDIO: u8 = 8;
    /// A video packet.
    pub const VIDEO: u8 = 9;
    /// Metadata.
    pub const SCRIPT: u8 = 18;
}
