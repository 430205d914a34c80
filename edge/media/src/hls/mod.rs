//! HLS (RFC 8216) and low-latency HLS (draft-pantos-hls-rfc8216bis): parts, segments and playlists of one stream.
//!
//! * [`Segmenter`]: makes fMP4 segments of the groups of both tracks, part by part.
//! * [`Backfill`]: restarts it when older groups arrive after the first one.
//! * [`Window`]: the newest segments and parts, and their playlist.
//! * [`Name`]: file names below `/hls/ROOM/STREAM/`.
//!
//! `index.m3u8` is the media playlist, with parts for players that know them. `master.m3u8` is the multivariant
//! playlist, which describes it: players that begin with `index.m3u8` save a round trip.

mod audio;
mod backfill;
mod directives;
mod entry;
mod group;
mod multivariant;
mod name;
mod open_segment;
mod part;
mod playlist;
mod segment;
mod segmenter;
mod subtitles;
mod target;
mod window;

pub use backfill::Backfill;
pub use directives::{DirectiveError, Directives};
pub use multivariant::{AUDIO_ONLY, audio_variant, multivariant, other_playlists};
pub use name::Name;
pub use part::{MAX_PARTS, PART_TARGET};
pub use playlist::PlaylistOptions;
pub use segment::{Part, Segment, SegmenterOutput};
pub use segmenter::{GIVE_UP_AFTER, MAX_PENDING, Segmenter};
pub use subtitles::{SubtitleName, with_subtitles};
pub use target::{SplitCounter, extra_segments};
pub use window::{Availability, BitRate, LISTED, LISTED_TARGETS, MAX_BYTES, Window};
