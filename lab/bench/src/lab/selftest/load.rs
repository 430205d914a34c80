//! The capacity of the emulated network on this machine: sends at rising rates until packets are lost.

use std::time::Duration;

use longspan_command::Outcome;
use longspan_lab::tun::Lab;
use serde::Serialize;

use super::udp::{Plan, stream};
use crate::{report::quantile, usage::Usage};

const OFFERED_PER_S: [u32; 6] = [1_000, 5_000, 10_000, 20_000, 40_000, 80_000];

/// Bytes of payload, as in full packets of media over QUIC.
const BYTES: usize = 1_200;

/// The result for one rate.
#[derive(Debug, Serialize)]
pub struct LoadResult {
    offered_per_s: u32,
    sent_per_s: u32,
    arrived_per_s: u32,
    arrived_mbit_per_s: f64,
    /// Share of packets that the lab lost because the machine was too slow.
    lost: f64,
    /// Delay in addition to the configured one, in ms.
    late_p50_ms: f64,
    late_p99_ms: f64,
    /// CPU cores used by the lab, the sender and the receiver.
    cpu_cores: f64,
}

/// Sends at each rate for `seconds`. `delay` is the configured one, in ms.
pub fn run(lab: &Lab, from: &str, to: &str, delay: f64, seconds: f64) -> Outcome<Vec<LoadResult>> {
    let loads = OFFERED_PER_S.iter().map(|offered| {
        let plan = Plan::new(
            (f64::from(*offered) * seconds) as usize,
            Duration::from_secs(1) / *offered,
            BYTES,
        );
        let before = Usage::own().cpu_us;
        let received = stream(lab, from, to, plan)?;
        let used = (Usage::own().cpu_us - before) as f64 / 1e6;
        let queueing: Vec<f64> = received.delays().iter().map(|took| took - delay).collect();
        let took = received.took().as_secs_f64();
        Ok(LoadResult {
            offered_per_s: *offered,
            sent_per_s: (plan.packets as f64 / took) as u32,
            arrived_per_s: (received.arrived() as f64 / took) as u32,
            arrived_mbit_per_s: received.rate() / 1e6,
            lost: received.unexplained() as f64 / plan.packets as f64,
            late_p50_ms: quantile(&queueing, 0.5),
            late_p99_ms: quantile(&queueing, 0.99),
            cpu_cores: used / took,
        })
    });
    loads.collect()
}
