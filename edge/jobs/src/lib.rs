//! Work that the controller assigns to an edge, and the ffmpeg that some of it runs. The crates that record, restream
//! and transcode [serve](Jobs::serve) their jobs.

pub mod batch;
pub mod ffmpeg;
mod jobs;

pub use ffmpeg::Ffmpeg;
pub use jobs::{Job, Jobs};
