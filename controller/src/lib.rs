//! The controller process: wins the election, drives the pure state, and serves nodes (gRPC) and operators (HTTP).
//!
//! [`Controller`]: `bind` with a [`Config`], then `run` until shutdown.

mod config;
mod controller;
mod driver;
mod grpc;
mod http;

pub use config::{Config, EnrolmentConfig, HTTPS_PORT, MIN_ADMIN_TOKEN, StoreConfig, Tls};
pub use controller::{BindError, Controller, Ready};
pub use longspan_core::Limits;
pub use longspan_platform::{SharedSettings, enrolment::GRPC_PORT, outbound::AllowList};
pub use longspan_store::etcd::{Access, EtcdConfig, Pem};

#[cfg(test)]
mod tests;
pub use longspan_store::embedded::snapshots::Snapshots;
