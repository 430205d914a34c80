//! The share of lost bytes, and whether it is higher than usual.

/// Bytes of one sample. In a smaller one a burst of a few packets would be a large share.
const SAMPLE: u64 = 120_000;
/// The weight of a new sample in the usual loss.
const GAIN: f64 = 1.0 / 8.0;
/// Loss is excessive above this share and above twice the usual one. Below it a sender that retransmits still makes
/// progress; the worst link of the matrix loses 40 % in its worst hour.
const EXCESS: f64 = 0.25;
/// No link loses so much by itself. Without this bound two senders take what the other one causes for usual, and both
/// send ever more.
pub(super) const NEVER_USUAL: f64 = 0.6;
/// Less than this is next to nothing; the profile `internet` loses 0.3 %.
const RARE: f64 = 0.02;
/// Excessive samples in a row that count. A single one may be a short interruption.
const IN_A_ROW: u32 = 2;

/// The current sample, and the results of earlier ones.
#[derive(Debug, Clone, Default)]
pub(super) struct Loss {
    delivered: u64,
    lost: u64,
    usual: f64,
    excessive: u32,
}

impl Loss {
    pub fn delivered(&mut self, bytes: u64) {
        self.delivered += bytes;
    }

    pub fn lost(&mut self, bytes: u64) {
        self.lost += bytes;
    }

    /// The share lost in a complete sample; a new one begins then.
    pub fn sample(&mut self) -> Option<f64> {
        let all = self.delivered + self.lost;
        if all < SAMPLE {
            return None;
        }
        let share = self.lost as f64 / all as f64;
        (self.delivered, self.lost) = (0, 0);
        if share > (2.0 * self.usual + EXCESS).min(NEVER_USUAL) {
            self.excessive += 1;
        } else {
            self.excessive = 0;
            self.usual += (share - self.usual) * GAIN;
        }
        Some(share)
    }

    /// Whether the usual loss is next to nothing.
    pub fn is_rare(&self) -> bool {
        self.usual < RARE
    }

    /// Whether the last samples were excessive.
    pub fn is_excessive(&self) -> bool {
        self.excessive >= IN_A_ROW
    }

    /// Takes the present loss for the usual one.
    pub fn accept(&mut self, share: f64) {
        self.usual = share;
        self.excessive = 0;
    }

    /// Discards the current sample.
    pub fn forget(&mut self) {
        (self.delivered, self.lost) = (0, 0);
        self.excessive = 0;
    }
}
