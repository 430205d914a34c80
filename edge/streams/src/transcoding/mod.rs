//! Video renditions on demand (docs/decisions/transcoding.md).
//!
//! ```text
//! publisher's edge ── video ──► worker: ffmpeg ── the job's track ──► publisher's edge ── rendition ──► viewers
//! ```
//!
//! * `renditions`: lists a generation's renditions in its catalog, and publishes each while it has subscribers.
//! * `demand`: asks the controller who transcodes them.
//! * `worker`: does such a job, at this or another edge.
//! * `stored`: converts the segments of recordings for a replay.

mod demand;
mod output;
mod renditions;
mod stored;
mod worker;

pub use longspan_jobs::Ffmpeg;
pub use longspan_transcode::video::Encoder;

pub(crate) use self::{demand::Demands, renditions::TranscodedRenditions};
pub use self::{
    stored::Converter,
    worker::{Config, serve},
};
