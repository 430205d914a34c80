//! The intervals and timeouts that the leader sets for nodes, so that its load does not grow with the backbone (WIRE.md, "Pace").

use std::time::Duration;

use crate::{control, wire::Role};

/// For every so many nodes, the interval grows by [`INTERVAL_STEP`]: 512 messages of a kind per second in total.
const NODES_PER_STEP: usize = 256;
/// The same for relays, whose reports are longer.
const RELAYS_PER_STEP: usize = 64;
const INTERVAL_STEP: Duration = Duration::from_millis(500);
/// About twice the CPU time that the TLS handshakes of [`NODES_PER_STEP`] nodes take.
const TIMEOUT_STEP: Duration = Duration::from_millis(250);
/// Longer times from a controller are shortened to this.
const LONGEST: Duration = Duration::from_secs(60);

/// The default is that of a small backbone.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Pace {
    interval: Duration,
    extra_timeout: Duration,
}

impl Pace {
    /// For a node of this role, in a backbone of so many relays and nodes in all. Routes depend on the reports of relays,
    /// so only their own number slows them.
    pub fn of(role: Role, relays: usize, nodes: usize) -> Pace {
        let steps = |count: usize, per_step: usize| (count.saturating_sub(1) / per_step) as u32;
        let own_steps = match role {
            Role::Relay => steps(relays, RELAYS_PER_STEP),
            Role::Edge => steps(nodes, NODES_PER_STEP),
        };
        Pace {
            interval: match own_steps {
                0 => Duration::ZERO,
                steps => INTERVAL_STEP * (steps + 1),
            },
            extra_timeout: TIMEOUT_STEP * steps(nodes, NODES_PER_STEP),
        }
    }

    /// The interval of something that a node of a small backbone does at the `usual` one.
    pub fn interval(&self, usual: Duration) -> Duration {
        usual.max(self.interval)
    }

    /// The timeout for something that has the `usual` one in a small backbone.
    pub fn timeout(&self, usual: Duration) -> Duration {
        usual + self.extra_timeout
    }
}

impl From<control::Pace> for Pace {
    fn from(message: control::Pace) -> Pace {
        let time = |ms: u32| Duration::from_millis(ms.into()).min(LONGEST);
        Pace {
            interval: time(message.interval_ms),
            extra_timeout: time(message.extra_timeout_ms),
        }
    }
}

impl From<Pace> for control::Pace {
    fn from(pace: Pace) -> control::Pace {
        control::Pace {
            interval_ms: pace.interval.as_millis() as u32,
            extra_timeout_ms: pace.extra_timeout.as_millis() as u32,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PING: Duration = Duration::from_millis(500);

    #[test]
    fn the_total_rate_does_not_grow_with_the_backbone() {
        assert_eq!(Pace::of(Role::Edge, 10, 256), Pace::default());
        for nodes in [257, 2_200, 10_000, 16_384] {
            let pace = Pace::from(control::Pace::from(Pace::of(Role::Edge, 200, nodes)));
            let per_second = nodes as f64 / pace.interval(PING).as_secs_f64();
            assert!((256.0..=512.0).contains(&per_second), "{per_second}");
            let relay = Pace::of(Role::Relay, 200, nodes);
            assert_eq!(relay.interval(PING), 4 * PING);
            assert_eq!(relay.timeout(PING), pace.timeout(PING));
        }
    }

    #[test]
    fn a_controller_cannot_silence_a_node() {
        let pace = Pace::from(control::Pace {
            interval_ms: u32::MAX,
            extra_timeout_ms: u32::MAX,
        });
        assert_eq!(pace.interval(PING), LONGEST);
        assert_eq!(pace.timeout(PING), PING + LONGEST);
    }
}
