//! Variants that only `dev/soak` runs.

mod cost;
mod long;
mod proxy;
mod random;
