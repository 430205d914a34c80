//! What relays and edges record about sessions, rooms and links, and the files that keep it.
//!
//! * [`Record`]: the types. A node produces them every [`INTERVAL`].
//! * [`Recorder`]: queues them for its thread, which writes them to bounded files.
//! * [`block`]: the file format; [`read_page`]: answers a query from the files.
//! * [`otlp`]: encodes them for a collector; [`Stalls`]: measures interruptions for them.

pub mod block;
mod files;
mod link;
pub mod otlp;
mod query;
mod record;
mod recorder;
mod stalls;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use files::Config;
pub use query::{Filter, read_page};
pub use record::{
    Body, Failover, Feed, Kind, Link, Lost, Node, Player, Record, Room, Session, Stored, Traffic,
};
pub use recorder::{Observer, Recorder};
pub use stalls::{STALL_MS, Stalls};

/// How often a node records.
pub const INTERVAL: Duration = Duration::from_secs(10);

/// The CPU time of this process; 0 where there is no `/proc`.
pub fn cpu_seconds() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // proc_pid_stat(5): `utime` and `stime` in 1/100 s, fields 14 and 15. The second, in brackets, may hold spaces.
    let fields = stat.rsplit(") ").next().unwrap_or_default().split(' ');
    let ticks = fields
        .skip(11)
        .take(2)
        .filter_map(|it| it.parse::<f64>().ok());
    ticks.sum::<f64>() / 100.0
}
