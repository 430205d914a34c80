//! Relays over real sockets on loopback, each test with nodes and certificates of its own.

mod calls;
mod capacity;
mod chain;
mod control;
mod failure;
mod heal;
mod lanes;
mod logs;
mod nets;
mod partition;
mod probes;
mod refusals;
mod repair;
mod restart;
mod roomlog;
mod stranger;
mod takeover;
mod tickets;
mod wire;
pub mod world;
