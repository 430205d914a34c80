//! `dev/test --clients`: browsers, OBS and players. Each directory is a share of that tier.
//!
//! `chromium` is private, so that no other tier can start a browser.

mod chromium;
mod networks;
mod pages;
mod players;
mod webrtc;
