//! Probes beside QUIC on the same socket (WIRE.md, "Probes"): they neither wait for the congestion
//! window nor are lost with acknowledgements.
//!
//! * [`monitor`]: the decisions: how closely a link is probed, the updates for the core.
//! * `link`: the monitor of one connection; `drive` runs it.
//! * `socket`: separates probes from QUIC's packets.
//! * `backups`: marks links that are needed as backups; `fallback`: chooses between UDP and TCP.
//! * `outgoing`: the load and the state of the direction away from here; `rate`: bitrates; `uplink`: shared capacity.
//! * `report`: reports links to metrics and controllers.

mod backups;
mod drive;
pub(crate) mod fallback;
mod link;
pub mod monitor;
mod outgoing;
mod rate;
mod report;
mod socket;
mod uplink;

pub(crate) use backups::mark_backups;
pub(crate) use drive::drive;
pub(crate) use link::{Link, Measured};
pub(crate) use outgoing::other_net;
pub use rate::Rates;
pub(crate) use report::{is_large, report};
pub(crate) use socket::Socket;
pub(crate) use uplink::divide_uplinks;
