//! The QUIC driver: an endpoint for each forwarding thread, and for each neighbour, net and transport a connection with
//! its tasks.
//!
//! * [`limits`]: every number of the transport.
//! * `endpoint`: puts together `thread` with its `moderation`, `sockets` on one port, their kernel `buffers`, and `batch`, which sends for
//!   many connections at once.
//! * `tcp`: the fallback transport.
//! * [`transport`]: QUIC's configuration; `controller`: the adapter of our congestion controller; `pace`: its pacer.
//! * `accept`, `connect`: make connections; `dial`: when; `hello`: their first messages; `refusal`: why there is none.
//! * `lanes`: further connections of a busy link, on other threads; `lane_dial`: opens them.
//! * `peer`: runs one connection; `read`: its incoming groups; `allowance`: how many streams a neighbour may open.
//! * `writers`: serves the connections that are `ready`; `write`: one of them; `streams`: its outgoing groups;
//!   `waiting`: what QUIC has not accepted.
//! * `datagrams`: fragments on a lossy link; `repairing`: their state; `protected`: streams that use them, too;
//!   `pieces`: what has come of those that way.
//! * `packets`: packets of the room log; `packet_queue`: those that wait.

mod accept;
pub(crate) mod allowance;
mod batch;
mod buffers;
mod connect;
mod controller;
mod datagrams;
mod device;
mod dial;
pub(crate) mod endpoint;
mod hello;
mod lane_dial;
mod lanes;
pub mod limits;
mod moderation;
mod pace;
pub(crate) mod packet_queue;
mod packets;
mod peer;
mod pieces;
pub(crate) mod protected;
mod read;
mod ready;
mod refusal;
pub(crate) mod repairing;
mod sockets;
mod streams;
mod tcp;
mod thread;
pub mod transport;
mod waiting;
pub(crate) mod worker;
mod write;
mod writers;

pub(crate) use accept::accept;
pub(crate) use connect::resolve;
pub(crate) use device::follow_devices;
pub(crate) use dial::keep_neighbours;
pub(crate) use endpoint::bind;
pub(crate) use peer::{announce_close, close_all, close_revoked};
