//! What only `dev/soak` runs.

mod autonomy;
mod bench;
mod campaign;
