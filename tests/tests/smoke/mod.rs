//! The main job with real processes, etcd and ffmpeg. They run in every `dev/test`, so they stay few.

mod controllers;
mod drain;
mod lesson;
mod messages;
mod pause;
mod ready;
pub mod restart;
mod takeover;
