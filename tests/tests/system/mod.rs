//! `dev/test --system`: real processes and servers, stored data, and the upgrade from the previous release.
//!
//! Each capability has one test here. Its variants are in a module `soak` beside that test, which `dev/soak variants` runs.

pub mod autonomy;
mod backend;
mod crowd;
mod drain_edge;
mod full_disk;
mod full_store;
mod generated_client;
pub mod impact;
mod join;
mod lab;
mod large_backbone;
pub mod low_latency_hls;
mod monitoring;
mod moves;
mod open_files;
mod operator;
mod policy;
pub mod recording;
mod refusals;
mod refused_messages;
mod renditions;
mod residency;
pub mod restream;
mod retire;
mod revoke;
mod roles;
mod soak;
mod start;
mod status;
mod steering;
mod store;
mod stored_data;
pub mod tenants;
pub mod transcoding;
mod up;
mod upgrade;
pub mod webrtc_limits;
