//! What the tests of real processes share. Every process belongs to a guard that kills it, every wait has a bound and
//! names what it waits for, and all ports are chosen free.

pub mod backbone;
pub mod bench;
pub mod command;
pub mod controllers;
pub mod etcd;
pub mod flv;
pub mod http;
pub mod media;
pub mod member;
pub mod namespace;
pub mod process;
pub mod releases;
pub mod rtmp;
pub mod webrtc;
