//! One forwarding node of the backbone: used as a relay by itself, embedded in every edge.
//!
//! Pure, and run by the simulation as well:
//!
//! * [`forward`]: the forwarding core: subscriptions, group caches, priorities.
//! * [`congestion`]: what a link carries, and how fast a connection sends.
//! * [`repair`]: fragments and parity on links that lose packets.
//! * [`tables`]: from the controller's route tables to the core's routes.
//! * [`neighbours`]: whom a node connects to; [`dialer`]: when it dials.
//! * [`probe::monitor`]: how closely a link is probed; [`control::rotation`]: which controller is asked next.
//! * [`control::session`]: what a node tells a controller, and what it makes of the answers.
//!
//! Around them:
//!
//! * [`node`]: the running node, and the handle through which an edge publishes, subscribes and calls.
//! * [`quic`]: connections between neighbours; [`probe`]: probes beside them; `calls`: streams along a path.
//! * [`pools`]: the limits that tenants share.
//! * [`control`]: the session with the controllers; [`channel`]: gRPC channels.
//! * `registries`: drives [`longspan_autonomy`], which has all that a node knows and decides about rooms.
//! * `tickets`: lets edges into the rooms that a controller gave them; `confinement`: keeps a tenant's edge to its tenant.
//! * `engine`: runs the forwarding core; `shared`: the state that the tasks of a node share.
//! * [`tls`] holds the certificates.

mod calls;
pub mod channel;
mod config;
mod confinement;
pub mod congestion;
pub mod control;
pub mod dialer;
mod engine;
pub mod forward;
mod inbox;
pub mod neighbours;
pub mod node;
mod peer;
mod peers;
pub mod pools;
pub mod probe;
pub mod quic;
mod registries;
pub mod repair;
mod revocation;
mod room_log;
mod shared;
pub mod tables;
#[cfg(test)]
mod test_nodes;
mod tickets;
pub mod tls;

pub use registries::disk::decode_file;
