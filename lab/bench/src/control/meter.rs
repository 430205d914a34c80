//! What each phase of a run has cost.

use std::sync::atomic::Ordering::Relaxed;

use longspan_command::Outcome;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::Backbone;
use crate::{loopback::Loopback, report::round, usage::Usage};

/// The counters at one moment.
pub struct Reading {
    at: Instant,
    /// The controller, all members of etcd, the light nodes.
    usage: [Usage; 3],
    bytes: [u64; 3],
    sessions: u64,
    /// Transactions that have changed something.
    revision: f64,
    pub expired_leases: u64,
}

impl Reading {
    pub async fn take(
        cluster: &Loopback,
        controller: usize,
        backbone: &Backbone,
    ) -> Outcome<Reading> {
        let revisions = cluster.etcd_metric("etcd_debugging_mvcc_current_revision");
        let expired = cluster.etcd_metric("etcd_debugging_server_lease_expired_total");
        Ok(Reading {
            revision: revisions.await?.into_iter().fold(0.0, f64::max),
            expired_leases: expired.await?.iter().sum::<f64>() as u64,
            at: Instant::now(),
            usage: [
                cluster.controller_usage(controller)?,
                cluster.etcd_usage()?,
                Usage::own(),
            ],
            bytes: backbone.bytes.each_ref().map(|it| it.load(Relaxed)),
            sessions: backbone.sessions.load(Relaxed),
        })
    }

    /// The figures of the phase that began with `before`.
    pub fn since(&self, before: &Reading) -> Value {
        let seconds = (self.at - before.at).as_secs_f64();
        let cores = |n: usize| {
            let cpu_us = self.usage[n].cpu_us.saturating_sub(before.usage[n].cpu_us);
            round(cpu_us as f64 / 1e6 / seconds, 2)
        };
        let mb = |bytes: u64| round(bytes as f64 / 1e6, 2);
        let sent = |n: usize| mb(self.bytes[n] - before.bytes[n]);
        json!({
            "seconds": round(seconds, 1),
            "cores": { "leader": cores(0), "etcd": cores(1), "nodes": cores(2) },
            "leader_rss_mb": mb(self.usage[0].rss_bytes).round(),
            "etcd_rss_mb": mb(self.usage[1].rss_bytes).round(),
            "etcd_writes_per_s": round((self.revision - before.revision) / seconds, 1),
            "sent_mb": { "directories": sent(0), "tables": sent(1), "other": sent(2) },
            "new_sessions": self.sessions - before.sessions,
            "expired_leases": self.expired_leases.saturating_sub(before.expired_leases),
        })
    }
}
