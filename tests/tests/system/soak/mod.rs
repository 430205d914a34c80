//! Variants that only `dev/soak` runs.

mod stop;
mod usage;
