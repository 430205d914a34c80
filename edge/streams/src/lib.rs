//! The one way into and out of an edge. Every protocol is built on [`Streams`]:
//!
//! ```text
//! authorize(credential, action) ─► Permit ─┬─► publish ─► Publisher ═══► backbone
//!                                          └─► watch, feed ◄─ Feed ◄─ Reader ◄─ subscribe ◄═ backbone
//! ```
//!
//! * [`Streams::authorize`] checks a token or a stream key and the room's control, and calls the application's webhook.
//! * [`Streams::publish`] claims a stream. Its [`Publisher`](publish::Publisher) handles expiry, revocation, takeover
//!   and lost claims, so a protocol only writes packets until it is told to stop.
//! * [`Streams::subscribe`] receives a stream across generations and path changes.
//! * [`Streams::feed`] shares one subscription, converted once, between all viewers of a format. [`muxed`] (FLV, MP4,
//!   RTMP) and [`hls`] are such feeds; WebRTC brings its own.
//! * [`transcoding`] makes further video renditions while somebody subscribes to them.
//!
//! Bytes are counted by protocol, tenant and room in [`metrics::Meter`]; [`quality`] records each session.

pub mod auth;
mod authorize;
pub mod cdn;
pub mod cdn_signature;
pub mod clock;
mod control;
pub mod controller;
mod digests;
pub mod drain;
pub mod grants;
pub mod gzip;
pub mod hls;
pub mod jobs;
mod key_frame;
mod limits;
pub mod metrics;
pub mod muxed;
mod overload;
pub mod participants;
mod permit;
mod protocol;
pub mod publish;
pub mod quality;
mod rare;
pub mod registry;
pub mod rooms;
pub mod steering;
mod stream_key;
mod streams;
pub mod subscribe;
pub mod transcoding;
mod watch;
pub mod webhook;

pub use authorize::{Action, Credential};
pub use control::Rights;
pub use limits::Limits;
pub use longspan_relay::pools;
pub use permit::{Permit, RightsWatch};
pub use protocol::Protocol;
pub use rare::rare;
pub use streams::{SendDirect, Streams};
pub use watch::Seat;
