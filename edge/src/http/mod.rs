//! The edge's HTTP server: live files, HLS, WHIP and WHEP, rooms as JSON, the classroom page, and the WebSocket of
//! the rooms' messages.

mod bundle;
mod caller;
mod cdn;
mod check;
mod connection;
mod cors;
mod decks;
mod error;
mod go;
mod health;
mod hls;
mod ice;
mod lingering;
mod live;
mod livekit;
mod messages;
mod p2p;
mod page;
mod plain;
mod playback;
mod range;
mod redirect;
mod replay;
mod room;
mod room_actions;
mod room_admin;
mod room_info;
mod router;
mod target;
mod webrtc;
mod write_timeout;

pub use self::router::openapi;
pub(crate) use self::{connection::serve, plain::health_only, router::router};
