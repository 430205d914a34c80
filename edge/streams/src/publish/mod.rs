//! The way into an edge: claims a stream with a controller, and publishes its groups on the embedded node.

mod claim;
mod conversion;
mod error;
mod generation;
mod history;
mod publications;
mod publisher;
mod renditions;
mod rivals;
mod slots;
mod takeover;
mod voice;

pub use self::{
    error::{End, MediaError, Refused},
    publisher::{Options, Publisher},
    takeover::{Admitted, Takeover},
};
pub(crate) use self::{publications::Publications, rivals::Rivals};
