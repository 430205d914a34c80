//! WebRTC: browsers publish by WHIP (RFC 9725) and watch by WHEP.
//!
//! ```text
//! WHIP, WHEP ─► Server ─► Session (str0m)  ◄─► Worker ◄─► UDP socket
//!                            │     ▲
//!               Publication ◄┘     └ live::RtcFeed
//! ```
//!
//! All sessions share one UDP port; where no UDP gets through, browsers connect to the HTTP port over TCP. Each session belongs to one worker, which sends a frame to all its viewers before it
//! does anything else. A `Session` is pure: time and datagrams are its arguments.

mod candidates;
mod fragment;
mod key_frames;
mod layers;
mod offer;
mod outbox;
mod player;
mod receiver;
mod routes;
mod server;
mod session;
mod socket;
mod tcp;
mod worker;

use std::fmt;

pub(crate) use self::tcp::is_webrtc;
pub use self::{
    fragment::{Credentials, MAX_FRAGMENT, of_answer as fragment_of},
    offer::{MAX_OFFER, OfferError},
};
pub(crate) use self::{
    receiver::Received,
    server::{ChangeError, Incoming, Opened, Server},
};

/// Identifies a session in this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct SessionId(pub(crate) u64);

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
