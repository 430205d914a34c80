//! Monitoring of one link from one of its ends, without I/O.
//!
//! * [`Prober`]: sends and receives probes. Pass it [`Input`]s with the time, send what
//!   `poll_probe` returns, take [`Event`]s from `poll_event`, and call `handle_timeout` at
//!   `poll_timeout`.
//! * `estimator`: delay, jitter and loss of one direction. `loss`: its averages.
//! * `detector`: when a silent link is suspected and when it is down. `pauses`: whether a process was only paused.
//! * [`drift`]: how much more a link costs now than when the route table was computed.

mod detector;
pub mod drift;
mod estimator;
mod intervals;
mod loss;
mod pauses;
mod prober;
#[cfg(test)]
mod tests;

pub use detector::{Cause, Event, Failure, LinkState};
pub use intervals::{LinkUse, ProbeIntervals};
pub use loss::Loss;
pub use prober::{Baseline, Input, Prober, WrongPeer};
