//! An edge: user protocols on top of an embedded forwarding node. See ARCHITECTURE.md.
//!
//! Pure: [`media`], [`rtmp`], [`flv`], [`fmp4`], [`hls`], [`auth`], [`grants`], [`live::ring`], and
//! the policies in [`drain`] and [`messages`]. Around them [`Edge`] runs the listeners, the streams
//! watched here ([`live`]), the streams published here ([`publish`]) and the rooms' messages.

pub mod auth;
mod bind_error;
mod clock;
mod config;
pub mod drain;
mod edge;
pub mod flv;
pub mod fmp4;
pub mod grants;
mod gzip;
pub mod hls;
mod http;
mod listener;
mod listeners;
pub mod live;
pub mod media;
pub mod messages;
mod metrics;
pub mod publish;
pub mod rooms;
pub mod rtmp;
mod rtmp_server;
pub mod sample;
mod shared;
mod shared_socket;
mod stream_keys;
pub mod transcode;
pub mod webhook;
pub mod webrtc;
mod webrtc_server;

pub use bind_error::BindError;
pub use config::{Config, Limits, Tls, WebRtc};
pub use edge::{Edge, Handle};
pub use listeners::Addresses;
