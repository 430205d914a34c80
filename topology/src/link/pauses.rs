//! Tells a paused process from a failed link, at either end.

use std::{ops::Range, time::Duration};

use longspan_proto::time::Time;

use super::detector::DOWN_PROBES;

/// A peer that was paused is likely to be paused again, so for this long its link goes down only after
/// `DOWN_PROBES_MAX`. It is suspected, and its tracks leave, as early as ever.
const PAUSES_RECUR: Duration = Duration::from_secs(60);
/// A process with two pauses of this length within [`STARVED_FOR`] is short of CPU. Rerouting costs it more, and gains nothing
/// that its own next pause would not lose, so it allows its peers as long a silence (Dadgar et al., "Lifeguard", 2018).
const STARVING_PAUSE: Range<Duration> = Duration::from_millis(200)..Duration::from_secs(1);
const STARVED_FOR: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Default)]
pub(super) struct Pauses {
    /// Since the suspicion: own probes that have arrived, and probes of either end that were lost.
    arrived: u32,
    lost: u32,
    /// Until then the peer is expected to pause.
    expected_until: Time,
    /// When this process was last paused, and the further silence that it allows for [`STARVED_FOR`] from then.
    own: Option<(Time, Duration)>,
}

impl Pauses {
    /// This process runs so much later than it should.
    pub fn handle_lateness(&mut self, now: Time, late: Duration) {
        self.own.take_if(|(at, _)| *at + STARVED_FOR <= now);
        if STARVING_PAUSE.contains(&late) {
            self.own = Some((now, self.own.map_or(Duration::ZERO, |_| late)));
        }
    }

    pub fn handle_suspicion(&mut self) {
        (self.arrived, self.lost) = (0, 0);
    }

    pub fn handle_up(&mut self, now: Time, was_down: bool) {
        if self.was_paused() && (was_down || self.are_expected(now)) {
            self.expected_until = now + PAUSES_RECUR;
        }
    }

    pub fn count(&mut self, arrived: u32, lost: u32) {
        self.arrived = self.arrived.saturating_add(arrived);
        self.lost = self.lost.saturating_add(lost);
    }

    /// An outage loses the probes of the silence. A paused peer finds them in its socket.
    pub fn was_paused(&self) -> bool {
        self.arrived >= DOWN_PROBES && self.lost <= self.arrived / 3
    }

    pub fn are_expected(&self, now: Time) -> bool {
        now < self.expected_until
    }

    /// The further silence that the peer is allowed.
    pub fn patience(&self) -> Duration {
        self.own.map_or(Duration::ZERO, |(_, patience)| patience)
    }
}
