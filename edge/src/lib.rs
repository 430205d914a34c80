//! An edge: the listeners and HTTP routes that connect user protocols to an embedded forwarding node.
//!
//! Each protocol is a crate on top of [`longspan_streams`]. [`Edge`] binds their ports, and starts and stops them in
//! order. See ARCHITECTURE.md.

mod bind_error;
mod captions;
mod check_budget;
mod config;
mod edge;
mod http;
mod listener;
mod listeners;
mod proxy_protocol;
pub mod sample;
mod shared;
mod swarms;

pub use bind_error::BindError;
pub use config::{Balancer, Config, Limits, Tls};
pub use edge::{Edge, Handle};
pub use http::openapi;
pub use listeners::Addresses;
pub use longspan_access::{self as access, auth, webhook};
pub use longspan_recording as recording;
pub use longspan_rooms::{self as rooms, steering};
pub use longspan_streams::transcoding;
pub use longspan_webrtc::{
    Addresses as WebRtcAddresses, Config as WebRtc, ExternalServers, TurnAuth,
};
