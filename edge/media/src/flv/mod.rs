//! FLV (Adobe's "Video File Format Specification", version 10.1): files, tags, and tag bodies, which RTMP
//! carries, too.
//!
//! * [`Demuxer`]: converts a publisher's tag bodies to packets.
//! * [`amf0`]: the encoding of metadata, and of RTMP's commands.
//! * [`header`], [`sample_tag`]: write samples as an endless FLV file.
//! * [`metadata`], [`config_bodies`], [`sample_body`]: write samples for RTMP players.
//! * [`Reader`]: reads the tags of a file. [`Loop`]: repeats a file endlessly.

pub mod amf0;
mod body;
mod demux;
mod looping;
mod mux;
mod reader;

pub use body::{BodyError, carries_config, is_config, is_key, sample_body};
pub use demux::Demuxer;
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
