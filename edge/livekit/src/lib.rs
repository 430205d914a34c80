//! LiveKit's protocol, so that its SDKs connect unchanged (docs/livekit.md; why it is built like this:
//! docs/decisions/livekit.md).
//!
//! ```text
//! WebSocket ─► admission ─► Session ─► Attachments ─► Peer (WebRTC) ◄─► streams of the room
//!                              ▲▼
//! Twirp ─► api ───────────► Meeting ◄─ exchange ─► the room's other edges
//! ```
//!
//! Media is ordinary streams. Participants and data packets travel between edges directly, and are stored nowhere. Only
//! `bridge` copies public chat and transcriptions to the room's messages. `agents` serves the sockets of agents' workers.
//!
//! Pure: [`join`] and `claims` (a client's request and its token), `participant`, `publications`, `subscriptions` and
//! `dynacast` (what it is, sends and gets), `announced` (what it has been told), [`data`] (its packets), [`sdp`],
//! [`texts`] (the chat in its packets), `jobs` (those of a worker),
//! `view` (everybody in a room), `backlog` (packets for other edges) and `wire` (the messages between edges).

mod admission;
mod agents;
mod announced;
mod api;
mod attachments;
mod audience;
mod backlog;
mod bridge;
mod claims;
mod client;
pub mod data;
mod dynacast;
mod events;
mod exchange;
mod forwarding;
mod jobs;
pub mod join;
mod meeting;
mod participant;
mod publications;
mod refusal;
pub mod sdp;
mod service;
mod session;
mod socket;
mod subscriptions;
pub mod texts;
mod view;
mod wire;

pub use self::{
    api::{Call, TwirpError},
    client::{Client, LIVEKIT},
    refusal::Refusal,
    service::Service,
};
