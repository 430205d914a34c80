//! WebRTC: clients publish by WHIP (RFC 9725), watch by WHEP, or do both with many streams in one session.
//! Another protocol can signal such a session as a [`Peer`].
//!
//! ```text
//! WHIP, WHEP, Bundle ─► Server ─► Session (str0m)  ◄─► Worker ◄─► UDP socket
//!                                    │     ▲
//!                        Publishers ◄┘     └ RtcFeeds
//! ```
//!
//! All sessions share one UDP port; where UDP is blocked, browsers connect to the HTTP port over TCP, or
//! with [`turn`] over TLS. Each session belongs to one worker, which sends a frame to all its viewers before it does
//! anything else. A `Session` is pure: time and datagrams are its arguments.

mod audio;
mod audio_order;
mod budget;
mod bundle;
mod bundle_state;
mod candidates;
mod channels;
#[cfg(test)]
mod conformance;
mod congestion;
mod connection;
mod downlink;
mod feed;
mod fragment;
mod frame;
#[cfg(all(test, target_os = "linux"))]
mod hash_order;
mod ice_servers;
mod key_frames;
mod layer_choice;
mod layer_demand;
mod layers;
mod loss_cause;
mod measurement;
mod notices;
mod offer;
mod offered_servers;
mod one_way_delay;
mod onset;
mod opus_clock;
mod outbox;
mod pacer;
mod packetizer;
mod peer;
mod peer_terms;
mod playable;
mod player;
mod receiver;
mod recent;
mod repetitions;
mod resend_copies;
mod routes;
mod send_queue;
mod sequences;
mod server;
mod session;
#[cfg(test)]
mod simulation;
mod socket;
mod speech;
mod tcp;
mod track_clock;
pub mod turn;
mod video_order;
mod whep;
mod whip;
mod window;
mod worker;

pub use self::{
    budget::View,
    bundle::{Client, Refusals, Role, Wanted},
    candidates::Addresses,
    channels::{Labels, MAX_DATA},
    fragment::{Credentials, MAX_FRAGMENT, of_answer as fragment_of},
    ice_servers::{ExternalServers, IceServer, TurnAuth},
    offer::{MAX_OFFER, OfferError, prefer_codec},
    offered_servers::IceServers,
    peer::{Peer, PublishError},
    peer_terms::{PeerEvent, PeerOffer, Publishing, Sections},
    server::{ChangeError, Config, OpenError, Opened, Server},
    tcp::is_webrtc,
    whep::WHEP,
    whip::WHIP,
};
