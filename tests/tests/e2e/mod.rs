//! Real processes, real clients: `longspan up` with ffmpeg, etcd and Chromium around it.
//!
//! Every process belongs to a guard that kills it; every wait has a bound and names what it
//! waited for; all ports are chosen free, so the cases run beside each other. Tests that encode or play
//! media in real time belong in the group `media` of `.config/nextest.toml`.

pub mod backbone;
mod chromium;
mod economy;
mod encoder;
pub mod flv;
pub mod http;
pub mod media;
pub mod namespace;
mod obs;
mod player;
pub mod process;
pub mod releases;
mod rtmp;
mod slow_link;

mod backend;
mod codecs;
mod controllers;
mod crowd;
mod dashboard;
mod drain;
mod drain_edge;
mod full_disk;
mod full_store;
mod generated_client;
mod large_backbone;
mod layers;
mod lesson;
mod low_latency_hls;
mod messages;
mod moves;
mod open_files;
mod operator;
mod page;
mod pause;
mod players;
mod policy;
mod publishers;
pub mod recording;
mod refusals;
mod refused_messages;
mod renditions;
mod residency;
mod restart;
pub mod restream;
mod revoke;
mod roles;
mod school;
mod stage;
mod status;
mod steering;
mod stop;
mod store;
mod takeover;
mod tenants;
mod transcoding;
mod usage;
mod webrtc;
mod webrtc_limits;
mod whip_clients;
