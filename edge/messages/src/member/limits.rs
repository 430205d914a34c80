use std::time::Duration;

/// Limits of each member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Messages a second in the long run; one more is answered `rate_limited`.
    pub rate: u32,
    /// Messages at once, before the rate applies.
    pub burst: u32,
    /// Messages without an answer yet; one more is answered `too_many_unanswered`. At most the
    /// number of acks that the leader remembers (256).
    pub unanswered: usize,
    /// Messages refused in a row before the member is disconnected, `too_many_errors`.
    pub errors: u32,
    /// Gaps within [`Limits::gap_window`] before the member is disconnected, `too_slow`.
    pub gaps: u32,
    /// The window in which [`Limits::gaps`] are counted.
    pub gap_window: Duration,
    /// A connection without a hello after this long is closed.
    pub hello: Duration,
    /// How long a hello waits for the room before the member is told `unavailable`. The welcome
    /// follows once the room is there.
    pub join: Duration,
    /// How often a silent connection is pinged.
    pub keepalive: Duration,
    /// A connection that is silent for this long, pings unanswered, is closed.
    pub idle: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            // limit: messages per second of a member | connection | `rate_limited` (`limits.member_rate`)
            rate: 50,
            // limit: burst of a member's messages | connection | `rate_limited` (`limits.member_burst`)
            burst: 200,
            // limit: unanswered messages of a member | connection | A further one is refused
            unanswered: 200,
            // limit: refused messages in a row | connection | Disconnected with `too_many_errors`
            errors: 1_000,
            // limit: gaps of a member in a minute | connection | Disconnected with `too_slow`
            gaps: 4,
            gap_window: Duration::from_secs(60),
            hello: Duration::from_secs(10),
            join: Duration::from_secs(3),
            keepalive: Duration::from_secs(20),
            idle: Duration::from_secs(60),
        }
    }
}
