//! The control plane: membership of nodes, rooms and their streams, routes, and the operators' API.
//!
//! * [`Controller`]: `bind` with a [`Config`], then `run` until shutdown.
//! * [`state`]: the pure core; [`store`]: the store of records. The simulation drives both.

mod clock;
mod config;
mod controller;
pub mod diagnosis;
mod driver;
pub mod enrolment;
mod grpc;
mod http;
mod limits;
mod placement;
mod platform;
pub mod state;
pub mod store;
mod stream_keys;

pub use config::{
    Config, EnrolmentConfig, GRPC_PORT, HTTPS_PORT, MIN_ADMIN_TOKEN, StoreConfig, Tls,
};
pub use controller::{BindError, Controller, Ready};
pub use limits::Limits;
pub use platform::{keys::public as public_keys, outbound::AllowList};
pub use store::etcd::{Access, EtcdConfig, Pem};

#[cfg(test)]
mod tests;
