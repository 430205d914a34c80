//! Variants that only `dev/soak` runs.

mod catch_up;
