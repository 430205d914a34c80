//! RTMP (Adobe's "Real-Time Messaging Protocol", 1.0): a server and a client.
//!
//! [`serve`] connects a socket to the edge's streams. The rest is pure: there is one [`Session`] per connection.
//! Pass it [`Input`]s, and after each call
//! [`Session::poll_output`] until it returns `None`. It does not block and reads no clock. It buffers at most
//! two of the longest messages ([`chunk::MAX_MESSAGE`]), and the outputs that were not polled.
//!
//! [`serve_restreams`] pushes streams to other servers, each through a pure [`client::Client`].
//!
//! Audio and video are FLV tag bodies in both directions: see `flv::Demuxer` and `flv::sample_body`.

pub mod chunk;
pub mod client;
mod handshake;
mod restream;
mod server;
mod session;
mod target;

pub use restream::serve_restreams;
pub use server::serve;
pub use session::{Error, Event, Input, Output, Session};
pub use target::{APP, Target, TargetError};
