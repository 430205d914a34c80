//! `dev/test --clients`: browsers, OBS and players. Each directory is a share of that tier.
//!
//! `chromium` is private, so that no other tier can start a browser, except for one class of `dev/soak autonomy`.

mod chromium;
mod networks;
mod pages;
mod players;
mod webrtc;

pub use pages::stage::class_in_browser;
