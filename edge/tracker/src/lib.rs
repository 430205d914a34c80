//! The tracker of P2P delivery (docs/developer/p2p.md): it forwards WebRTC offers and answers between the viewers of one stream
//! behind one public address, in the WebSocket protocol of WebTorrent. Pure.

mod network;
mod tracker;
mod wire;

pub use network::Network;
pub use tracker::{ConnectionId, Full, IDLE_TIMEOUT, MAX_INTRODUCTIONS, Swarm, Tracker};
pub use wire::{Error, MAX_MESSAGE};
