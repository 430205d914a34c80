//! The world as a graph: pure, no clock, no socket.
//!
//! * [`graph`]: nodes and measured links; [`cost`]: what a link costs.
//! * [`policy`]: what a room asks of its paths.
//! * [`delivery`]: how frames cross a link that loses packets.
//! * [`paths`]: the best path and a backup between every two nodes.
//! * [`neighbours`]: whom relays are connected to.
//! * [`geo`]: distances on the globe.
//! * [`routes`]: what one node knows of the ways to others (its route table, as data).
//! * [`tables`]: checking route tables; [`encoding`]: how they travel.
//! * [`hysteresis`]: when a better path is worth moving to.
//! * [`ring`]: which placement group keeps a room's log.
//! * [`link`]: one end of a link: its delay, jitter and loss out of probes, and whether it lives.

mod clocks;
pub mod cost;
pub mod delivery;
pub mod encoding;
pub mod geo;
pub mod graph;
pub mod hysteresis;
pub mod link;
pub mod neighbours;
pub mod paths;
pub mod places;
pub mod policy;
pub mod ring;
pub mod routes;
pub mod tables;
mod traffic;
