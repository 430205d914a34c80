//! The media model of an edge, and its container formats. Pure: time and bytes are arguments.
//!
//! ```text
//! Packet ─► Ingest ─► Sample ─► Grouper ═ backbone ═► Reassembler ─► Interleaver ─► flv, fmp4, hls
//! ```
//!
//! Each protocol converts what a publisher sends to [`Packet`]s. [`Ingest`] makes [`Sample`]s of them and a
//! [`Catalog`] that describes their tracks. [`Grouper`] divides samples into the groups and frames of the backbone.
//! At a viewer's edge frames become samples again, and a muxer writes them. All timestamps are in µs.
//!
//! Viewers always get both tracks: [`with_both_tracks`], [`GapFiller`].

pub mod aac;
mod adts;
mod bits;
pub mod captions;
mod catalog;
pub mod converted;
pub mod flv;
pub mod fmp4;
mod gap_filler;
mod grouper;
pub mod hls;
mod ingest;
mod interleaver;
pub mod opus;
mod packet;
mod payload;
pub mod recording;
mod rendition_grouper;
mod sample;
mod silence;
mod split;
#[cfg(test)]
mod testing;
mod timeline;
mod track_event;
mod track_queue;
mod transcoded;
pub mod video;
mod video_hold;
pub mod voices;

pub use adts::Adts;
pub use catalog::{
    AudioCodec, AudioTrack, Catalog, CatalogError, MAX_BREAKS, MAX_CATALOG, MAX_RENDITIONS,
    OpusTrack, Rendition, TrackInfo, VideoTrack,
};
pub use gap_filler::{
    AUDIO_MISSING_AFTER, GapFiller, MAX_AUDIO_GAP, is_same_audio_config, keep_audio_config,
    with_both_tracks,
};
pub use grouper::{AUDIO_GROUP, Grouper, GrouperOutput, MAX_GROUP_SPAN, MIN_VIDEO_GROUP};
pub use ingest::{Ingest, IngestError, Ingested, STOPPED_AFTER, UnknownVideoSource, VideoSource};
pub use interleaver::Interleaver;
pub use packet::{Codec, Content, Packet};
pub use payload::{MAX_CONFIG, MAX_SAMPLE, PayloadError};
pub use rendition_grouper::{Leader, RenditionGrouper};
pub use sample::{GroupStart, Kind, Sample};
pub use silence::Silence;
pub use split::{Reassembler, split};
pub use timeline::{MAX_JUMP, SPLICE_GAP, Timeline};
pub use track_event::{DroppedFrames, TrackEvent};
pub use track_queue::{MAX_HELD, MAX_WAIT, TrackQueue};
pub use transcoded::{MAX_TRANSCODED_PIXELS, Player, Profile};
pub use video::{VideoCodec, VideoConfig, VideoConfigError, black_frame, h264, vp8};
pub use video_hold::VideoHold;
