//! Tests of edges with real sockets and real clients (ffmpeg), and a fake controller. What all
//! roles do together is tested in the workspace's `tests`.

mod application;
mod audio;
mod backbone;
mod bad_input;
mod balancer;
mod bundle;
mod check;
mod clearing;
mod client;
mod closing;
mod cut_off;
mod documented;
mod draining;
mod encoders;
mod events;
mod expiry;
mod feeding;
mod generations;
mod goaway;
mod grants;
mod groups;
mod leaders;
mod logs;
mod moves;
mod overload;
mod plain;
mod presence;
mod privacy;
mod publishers;
mod refused;
mod revocation;
mod rivals;
mod rtmp;
mod secure;
mod skipping;
mod stopped_video;
mod stream_keys;
mod system {
    mod whip;
}
mod tokens;
mod turn;
mod viewers;
mod webrtc;
