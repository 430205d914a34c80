//! Thousands of members of one room inside this process, and the latency of their messages.
//!
//! * `members`: joins all members, and publishes for them.
//! * `connection`, `frames`: a minimal WebSocket client.
//! * `reader_threads`, `receiver`: read the connections and count the messages in `counters`.
//! * `receive_time`: when data reached the machine, according to the kernel.
//! * `low_priority`: threads that leave the cores to the nodes.

mod connection;
mod counters;
mod frames;
mod low_priority;
mod members;
mod reader_threads;
mod receive_time;
mod receiver;

pub use self::{counters::Counters, low_priority::lower_priority, members::Members};
