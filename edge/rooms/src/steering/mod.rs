//! Chooses the edge for a user (docs/operator/steering.md).
//!
//! Pure: `choice` (the order of edges), `proxies` (the client's address) and
//! `locator` (its place). `load` measures what this edge reports to the controller, which sends it to all others.

mod choice;
mod load;
mod locator;
mod proxies;
mod remote_users;
mod request;
mod state;

pub use self::{
    locator::Locator,
    proxies::{Proxies, ProxyHeader},
    request::{Choice, Destination},
    state::{Config, Steering},
};
