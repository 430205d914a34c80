//! How often a link is probed.

use std::time::Duration;

/// Time between probes, by state and use of the link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeIntervals {
    /// Tracks cross the link. Two missing probes are noticed after 50 ms, which leaves 200 of the
    /// 250 ms that a failover may take for jitter and the failover itself. At 80 B on the wire this
    /// costs 26 kbit/s, 1 % of one video track.
    pub active: Duration,
    /// The same while packets of the session leave more often than `active`. These prove the link alive; probes are
    /// needed for its delay and loss only. Also against the direction of the tracks.
    pub carrying: Duration,
    /// Tracks would move to the link, so its state and delay must be known when they do.
    pub backup: Duration,
    /// Neither.
    pub idle: Duration,
    /// A new connection, for `settling_for`, so that it has good measurements early.
    pub settling: Duration,
    /// See `settling`.
    pub settling_for: Duration,
    /// The link is suspected: fifteen probes in 75 ms. It lasts at most 200 probes
    /// (`DOWN_PROBES_MAX`) and one round trip.
    pub suspect: Duration,
    /// The link is down; five consecutive round trips bring it up again.
    pub down: Duration,
}

impl Default for ProbeIntervals {
    fn default() -> Self {
        ProbeIntervals {
            active: Duration::from_millis(25),
            carrying: Duration::from_millis(100),
            backup: Duration::from_millis(200),
            idle: Duration::from_secs(1),
            settling: Duration::from_millis(200),
            settling_for: Duration::from_secs(5),
            suspect: Duration::from_millis(5),
            down: Duration::from_millis(200),
        }
    }
}

impl ProbeIntervals {
    /// For a link inside a reliable transport. That stalls for a few round trips after a lost packet, which is no failure.
    pub fn reliable() -> ProbeIntervals {
        ProbeIntervals {
            active: Duration::from_millis(100),
            suspect: Duration::from_millis(50),
            ..ProbeIntervals::default()
        }
    }
}

/// What a link is used for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkUse {
    /// Nothing at present.
    #[default]
    Idle,
    /// Tracks would move to it.
    Backup,
    /// Tracks leave over it. Their receiver moves them when the link fails, so this end need not know as soon.
    Sending,
    /// Tracks arrive over it.
    Receiving,
    /// Both, or calls cross it.
    Active,
}
