//! Sums a link's reports into its row.

use longspan_proto::control::LinkReport;

use crate::Link;

impl Link {
    /// Adds a report that has been valid for `span_ms`. Until [`Link::finish`], `bps` holds bits.
    pub fn sample(&mut self, report: &LinkReport, span_ms: u64) {
        self.from.clone_from(&report.from);
        self.net.clone_from(&report.net);
        let has_reason = report.up || report.state == "small_mtu";
        if has_reason && (self.state.is_empty() || report.state != "ok") {
            self.state.clone_from(&report.state);
        }
        if !report.up {
            self.down_ms = self.down_ms.saturating_add(span_ms as u32);
            return;
        }
        self.rtt_ms = self.rtt_ms.max(report.rtt_us as f32 / 1e3);
        self.jitter_ms = self.jitter_ms.max(report.jitter_p95_us as f32 / 1e3);
        self.loss = report.recent_loss.unwrap_or(report.loss) as f32;
        self.bps += report.rate_bps.saturating_mul(span_ms) / 1_000;
        self.capacity_bps = report.estimated_bps;
        self.transport.clone_from(&report.transport);
    }

    /// The row of samples that cover `span_ms`.
    pub fn finish(self, span_ms: u64) -> Link {
        Link {
            bps: self.bps.saturating_mul(1_000) / span_ms.max(1),
            ..self
        }
    }
}
