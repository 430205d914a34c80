//! Encoders and players, live and in replay.

mod encoder;
mod encoder_changes;
mod low_latency_hls;
mod obs;
mod player;
mod publishers;
mod recording_faults;
mod replay;
