//! The media model of an edge. Each protocol converts to it and from it.
//!
//! A publisher's tags become [`Sample`]s. [`Grouper`] divides them into groups and frames of the
//! tracks `video` and `audio`; [`Catalog`] describes these tracks. At a viewer's edge frames become
//! [`Sample`]s again, [`Interleaver`] puts them in timestamp order, and a muxer (`flv`, `fmp4`)
//! writes them.
//!
//! Viewers always get both tracks: [`with_both_tracks`], [`GapFiller`].
//!
//! Pure: time and bytes are arguments.

pub mod aac;
mod adts;
mod bits;
mod catalog;
mod gap_filler;
mod grouper;
mod interleaver;
pub mod opus;
mod payload;
mod rendition_grouper;
mod sample;
mod silence;
mod split;
#[cfg(test)]
pub(crate) mod testing;
mod timeline;
mod track_queue;
pub mod video;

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
pub use interleaver::{Interleaver, MAX_HELD, MAX_WAIT, TrackEvent};
pub use payload::{MAX_CONFIG, MAX_SAMPLE, PayloadError};
pub use rendition_grouper::{Leader, RenditionGrouper};
pub use sample::{GroupStart, Kind, Sample};
pub use silence::Silence;
pub use split::{Reassembler, split};
pub use timeline::{MAX_JUMP, SPLICE_GAP, Timeline};
pub use video::{VideoCodec, VideoConfig, VideoConfigError, black_frame, h264};
