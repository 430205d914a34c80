//! The part of the test kit that runs the `longspan` binary and its clients. The rest is in `tests/src`.

pub mod backbone;
pub mod bench;
pub mod command;
pub mod controllers;
pub mod flv;
pub mod media;
pub mod member;
pub mod namespace;
pub mod rtmp;
pub mod webrtc;
