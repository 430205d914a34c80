//! An edge's capacity and load, in participants.

use longspan_api::EdgeLoad;

/// That of an edge that reports none: two cores.
pub(super) const DEFAULT_CAPACITY: u64 = 200;
/// An edge that uses this much of its CPU or of a limit is at its planned capacity. Steering avoids it from 90 %.
const PLANNED_PERCENT: u64 = 80;

/// A public edge with a session.
#[derive(Debug, Clone, Default)]
pub struct Edge {
    /// Its name.
    pub id: String,
    /// It joined with an ephemeral token.
    pub is_ephemeral: bool,
    /// It is neither cordoned nor draining.
    pub is_in_service: bool,
    /// The participants of its rooms.
    pub participants: u64,
    /// The streams that are published there.
    pub publishers: usize,
    /// Its last report.
    pub report: EdgeLoad,
}

impl Edge {
    /// The participants that it is planned to serve.
    pub fn capacity(&self) -> u64 {
        self.report.capacity.map_or(DEFAULT_CAPACITY, u64::from)
    }

    /// Its participants, or more if they cost more than planned. Viewers of HLS count only in that way.
    pub fn load(&self) -> u64 {
        let it = &self.report;
        if self.participants == 0 && it.bps == 0 {
            return 0;
        }
        let viewers = (u64::from(it.viewers) * 100)
            .checked_div(it.max_viewers.into())
            .unwrap_or(0);
        let percent = viewers.max(it.busy_percent.into()).min(100);
        (self.capacity() * percent / PLANNED_PERCENT).max(self.participants)
    }
}
