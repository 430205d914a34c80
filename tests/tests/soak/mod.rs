//! What only `dev/soak` runs.

mod bench;
mod releases;
