//! A whole backbone in virtual time. It runs the product's pure code (forwarding, probing, dialing, a node's session and autonomy,
//! room actions, journals, the life cycle of recordings, the controller's state over the real store engine) over the lab's model of the network.
//!
//! One seed gives all randomness, and nothing reads a clock or starts a thread: the same seed and operations give the same
//! run, bit for bit ([`World::hash`]).
//!
//! * [`Layout`]: nodes, their places, and the links there can be; [`World`]: all of it, running.
//! * [`Plan`]: a sequence of [`Op`]s from a seed; [`run`]: plays it and checks the [`invariants`]; [`shrink`]: shortens a
//!   plan that fails.
//! * [`failover`]: measures single faults; [`stability`]: counts changes of paths while nothing fails;
//!   [`diagnosis`]: checks that `room why` names a fault; [`degraded`]: counts late frames on links that are degraded.
//! * [`previews`]: compares the dry run of each override with what then happens.
//! * [`quic::Pair`]: two hosts on one link, for tests of congestion control.
//! * [`storm`]: thousands of nodes reconnect to a new leader that is short of CPU time.
//!
//! Not run but modelled: QUIC (`pipe`: streams over packets; `connection`: the handshake), the drivers' loops (`session_driver`,
//! `probing`, `datagrams`, `node`, `packets`, `outgoing`, `autonomy`, `registry_calls`, `users`, `moderation`, `attendance`), the election (`control_plane`) and room logs (`logs`).
//! With [`Setup::quic`], relays use the QUIC library and congestion control instead of `pipe`.
//! Each module names the code it replaces.

mod attendance;
mod autonomy;
mod border;
mod claims;
mod clients;
mod clock;
mod connection;
mod consumer;
mod control_link;
mod control_plane;
mod data;
mod datagrams;
pub mod degraded;
pub mod diagnosis;
pub mod failover;
mod hub;
mod impairment;
pub mod invariants;
mod layout;
mod logs;
mod moderation;
mod node;
mod op;
mod outgoing;
mod packets;
mod pipe;
mod plan;
pub mod previews;
mod probing;
mod queue;
pub mod quic;
mod recordings;
mod records;
mod registry_calls;
mod residency;
mod rng;
mod rooms;
mod run;
mod school;
mod session_driver;
mod stability;
mod static_tables;
mod store;
pub mod storm;
mod upload;
mod users;
mod world;

pub use clients::FRAME_EVERY;
pub use consumer::Consumer;
pub use layout::{Layout, Link, Placed};
pub use op::{Action, Op};
pub use plan::{Plan, Size, Traffic};
pub use rng::Rng;
pub use run::{Failure, Outcome, run, run_watched, shrink};
pub use stability::{Stability, stability};
pub use world::{Setup, TRACE, Tables, World};
