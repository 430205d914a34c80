//! Who may do what at an edge. It knows nothing of sessions or media; `longspan-rooms` applies it to each request.
//!
//! * Credentials: tokens ([`auth`], with their [`grants`] and [`sources`]) and [stream keys](stream_key), which the [`Verifier`]
//!   checks; and what edges issue themselves, for a [`redirect`] and [for a CDN](cdn_signature).
//! * [`saved_keys`]: what lets an edge check them after a restart without a controller.
//! * Restrictions: a room's [`control`] (removals, bans, mutes), and the application's [`webhook`].

pub mod auth;
pub mod cdn_signature;
pub mod control;
pub mod controller;
pub mod grants;
pub mod redirect;
pub mod saved_keys;
pub mod sources;
pub mod stream_key;
mod verifier;
pub mod webhook;

pub use verifier::{CONTROLLER_WAIT, RECONNECT_WAIT, Verifier};
