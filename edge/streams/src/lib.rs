//! The one way for media into and out of an edge. A protocol brings a permit from `longspan-rooms` to [`Streams`]:
//!
//! ```text
//! Permit ─┬─► publish ─► Publisher ═══► backbone
//!         └─► watch, feed ◄─ Feed ◄─ Reader ◄─ subscribe ◄═ backbone
//! ```
//!
//! * [`Streams::publish`] claims a stream. Its [`Publisher`](publish::Publisher) handles expiry, revocation, takeover
//!   and lost claims, so a protocol only writes packets until it is told to stop.
//! * [`Streams::subscribe`] receives a stream across generations and path changes.
//! * [`Streams::feed`] shares one subscription, converted once, between all viewers of a format. [`muxed`] (FLV, MP4,
//!   RTMP) and [`hls`] are such feeds; WebRTC brings its own.
//! * [`transcoding`] makes further video renditions while somebody subscribes to them.

mod digests;
pub mod hls;
mod key_frame;
mod limits;
pub mod metrics;
pub mod muxed;
mod overload;
pub mod publish;
pub mod quality;
mod rare;
pub mod registry;
mod streams;
pub mod subscribe;
pub mod transcoding;
mod watch;

pub use limits::Limits;
pub use rare::rare;
pub use streams::Streams;
pub use watch::Seat;
