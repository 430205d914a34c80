//! What its receivers cost a server: the figures that all kinds of `fanout` report.

use serde_json::{Value, json};

use crate::{
    report::{cpu_s_per_gbit, round},
    usage::Usage,
};

/// A measurement that has begun.
pub struct Meter {
    empty: Usage,
    before: Usage,
    own_before: Usage,
}

#[derive(Default)]
pub struct Cost {
    pub cpu_us: u64,
    /// The load uses CPU time that the server cannot have.
    generator_cpu_us: u64,
    rss_bytes: u64,
    receivers_rss_bytes: u64,
}

impl Meter {
    /// Takes the server's usage before it had receivers, and now.
    pub fn start(empty: Usage, before: Usage) -> Meter {
        Meter {
            empty,
            before,
            own_before: Usage::own(),
        }
    }

    pub fn stop(self, after: Usage) -> Cost {
        Cost {
            cpu_us: after.cpu_us - self.before.cpu_us,
            generator_cpu_us: Usage::own().cpu_us - self.own_before.cpu_us,
            rss_bytes: after.rss_bytes,
            receivers_rss_bytes: after.rss_bytes.saturating_sub(self.empty.rss_bytes),
        }
    }
}

impl Cost {
    /// For `count` delivered frames or packets, as `unit` calls them, with `bytes` of payload in all.
    pub fn json(&self, receivers: u32, unit: &str, count: u64, bytes: u64) -> Value {
        let each = |cpu_us: u64| round(cpu_us as f64 / count.max(1) as f64, 2);
        json!({
            format!("cpu_us_per_{unit}"): each(self.cpu_us),
            format!("generator_cpu_us_per_{unit}"): each(self.generator_cpu_us),
            "cpu_s_per_gbit": cpu_s_per_gbit(self.cpu_us, bytes, 1),
            "rss_bytes_per_receiver": self.receivers_rss_bytes / u64::from(receivers),
            "rss_bytes": self.rss_bytes,
        })
    }
}
