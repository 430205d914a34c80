//! The test kit of every crate (docs/contributor/testing.md). The tests of the whole system are in `tests/main.rs`.

pub mod controller;
pub mod etcd;
pub mod hls;
pub mod http;
pub mod irregular;
pub mod nodes;
mod ports;
pub mod postgres;
pub mod process;
pub mod token;
mod wait;
pub mod websocket;

pub use ports::free_address;
pub use wait::{
    Check, TIMEOUT, asserts_punctuality, eventually, eventually_blocking, eventually_within, within,
};
