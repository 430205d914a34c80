//! What no single crate can show. The simulated backbone is a binary of its own: `sim/`.
//!
//! A directory named `system`, `clients` or `soak` puts its tests into that tier (docs/contributor/testing.md). All others run
//! in every `dev/test`:
//!
//! * `cli`: the command line as scripts see it.
//! * `congestion`, `simulated_bench`: congestion controllers and benchmarks in virtual time.
//! * `promises`: the names that users rely on are still there.
//! * `reference`: the pages under docs/reference match the code that they are generated from.
//! * `relay`: relays of one process over real sockets.
//! * `smoke`: the main job, with real processes.
//! * `structure`: the dependencies between crates, the purity of cores, and the tiers and waits of tests.

mod cli;
mod clients;
mod congestion;
mod kit;
mod promises;
mod reference;
mod relay;
mod simulated_bench;
mod smoke;
mod soak;
mod structure;
mod system;
