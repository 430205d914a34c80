//! Receives a stream from the backbone, as samples.
//!
//! A [`Reader`] follows a stream from one generation to the next. Each generation is a `Source` of several tracks,
//! whose subscriptions resume where they broke.

mod catalog_cache;
mod error;
mod lateness;
mod media_track;
mod reader;
mod selection;
mod source;
mod subscription;
mod video;

pub(crate) use self::{
    catalog_cache::{CatalogCache, fetch as fetch_catalog},
    video::VideoSubscription,
};
pub use self::{
    error::WatchError,
    reader::{Event, Reader, Status},
    selection::{Layers, Selection, StartAt, Viewers},
};
