//! A whole backbone in virtual time (`lab/sim/`): exact scenarios, and plans drawn from seeds.
//!
//! A plan that fails is shortened and printed with the command that plays it again.

/// Worlds of thousands of small vectors: a seventh less processor time than with libc's, a quarter in the largest.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

mod degraded;
mod diagnosis;
mod nets;
mod previews;
mod random;
mod scenarios;
mod share;
mod stability;
mod storm;
