//! The link that a lesson crosses.

use std::time::Duration;

use longspan_lab::wan::{Direction, Profile};

pub struct Link {
    pub rtt: Duration,
    /// Of both directions.
    pub profile: Profile,
    pub seed: u64,
}

impl Link {
    /// Towards the viewer, and back.
    pub fn directions(&self) -> [Direction; 2] {
        [self.seed, !self.seed].map(|seed| Direction::new(self.rtt / 2, self.profile.clone(), seed))
    }

    /// The one-way delay of a second path, whose two links have the profile `internet`.
    pub fn second_path(&self) -> Duration {
        self.rtt * 3 / 4
    }
}
