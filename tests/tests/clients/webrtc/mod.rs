//! Browsers and other clients of WHIP and WHEP.

pub mod browser;
mod codecs;
mod layers;
mod moderation;
mod restream;
mod slow_link;
mod stray_datagrams;
mod transcoding;
mod whip_clients;
