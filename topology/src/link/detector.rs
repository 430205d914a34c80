//! Failure detection: when a silent link is suspected, and when it is declared down.
//!
//! A suspicion is early and cheap: probes are sent every few ms and the backup path is subscribed.
//! A link is declared down after at least fifteen unanswered probes, and after a silence that the
//! link's own packet loss causes less often than once a day ([`down_probes`]). Both directions are
//! watched: either nothing arrives (`Silence`), or probes arrive but report that ours do not
//! (`OneWay`).

use std::time::Duration;

use super::Loss;

/// State of the link to a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkState {
    /// Packets arrive in both directions.
    Up,
    /// Silent for longer than usual: probe faster, prepare the backup path.
    Suspect,
    /// Declared down.
    Down,
}

/// Which direction of a link failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Cause {
    /// Nothing arrives from the peer.
    Silence,
    /// The peer's packets arrive, but ours do not reach it.
    OneWay,
}

impl Cause {
    /// The name in logs and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Cause::Silence => "silence",
            Cause::OneWay => "one_way",
        }
    }
}

/// Why a link is suspected or down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Failure {
    /// The direction that failed.
    pub cause: Cause,
    /// How long nothing has arrived (`Silence`), or how long none of our probes has (`OneWay`).
    pub silence: Duration,
    /// Own probes whose answers are overdue.
    pub unanswered: u32,
}

/// A change of [`LinkState`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// The link works again.
    Up,
    /// The link is suspected.
    Suspect(Failure),
    /// The link is declared down.
    Down(Failure),
}

/// Fewest consecutive missing probes for a suspicion, at the interval that the peer announced.
pub const SUSPECT_PROBES: u32 = 2;
/// Most consecutive missing probes before a suspicion, on a link whose own loss often causes gaps.
pub const SUSPECT_PROBES_MAX: u32 = 8;
/// How often a day a link may be suspected because of its own loss: every 20 s. Each suspicion
/// costs one round trip of duplicate tracks over the backup path.
const FALSE_SUSPICIONS_PER_DAY: f64 = 4_320.0;
/// Shortest silence for a suspicion, before the allowance for jitter. Without it, two missing
/// probes of a peer that probes every 5 ms would be enough.
pub const SUSPECT_SILENCE_MIN: Duration = Duration::from_millis(50);
/// Consecutive own probes that the peer did not receive, for a suspicion. More than
/// [`SUSPECT_PROBES`]: an early failover gains less here, because the peer's packets still arrive.
pub const ONE_WAY_PROBES: u32 = 4;
/// Fewest unanswered probes before a link is declared down.
pub const DOWN_PROBES: u32 = 15;
/// Most unanswered probes before a link is declared down, whatever its loss: one second at 5 ms.
pub const DOWN_PROBES_MAX: u32 = 200;
/// Consecutive round trips after which a link that was down is up again, if they span at least
/// [`RECOVERY_TIME`]. A link that fails more often than that stays down.
pub const RECOVERY_PROBES: u32 = 5;
/// See [`RECOVERY_PROBES`].
pub const RECOVERY_TIME: Duration = Duration::from_secs(1);
/// How often a day a link may be declared down because of its own loss.
const FALSE_DOWNS_PER_DAY: f64 = 1.0;
/// Least loss assumed of any link, however new or clean: that of the lab profile `internet`.
const LOSS_MIN: f64 = 0.003;
/// Least mean burst length assumed of any link, in probes.
const BURST_MIN: f64 = 4.0;

/// How many consecutive probes must be missing before a link is declared down, so that its own loss
/// causes a false alarm at most once a day.
///
/// In the Gilbert–Elliott model a burst, during which everything is lost, begins `rate · p / b`
/// times a second: `rate` is the usual number of probes a second, `p` the share lost and `b` the
/// mean burst length in probes. Burst lengths are geometric: a burst loses k or more probes with
/// probability (1 − 1/b)^(k−1). So
///
/// ```text
/// 86,400 s · rate · (p/b) · (1 − 1/b)^(k−1) ≤ 1   ⇒   k ≥ 1 + ln(86,400 · rate · p/b) / −ln(1 − 1/b)
/// ```
///
/// Whether bursts end after a number of packets or after a time is unknown, and suspected links are
/// probed faster. So `b` is the larger of the counted length and the number of probes that the
/// measured duration of a burst spans at the interval `suspect`.
pub fn down_probes(loss: &Loss, usual: Duration, suspect: Duration) -> u32 {
    let spacing = suspect.as_secs_f64().max(1e-3);
    let burst = loss
        .burst_len()
        .max(loss.burst_duration().as_secs_f64() / spacing);
    rare_run(
        loss.mean().max(loss.recent()),
        burst,
        usual,
        FALSE_DOWNS_PER_DAY,
    )
    .clamp(DOWN_PROBES, DOWN_PROBES_MAX)
}

/// How many consecutive probes must be missing for a suspicion. The arithmetic is that of
/// [`down_probes`].
pub fn suspect_probes(loss: &Loss, usual: Duration) -> u32 {
    rare_run(
        loss.long_run(),
        loss.burst_len(),
        usual,
        FALSE_SUSPICIONS_PER_DAY,
    )
    .clamp(SUSPECT_PROBES, SUSPECT_PROBES_MAX)
}

/// The length of a run of lost probes that occurs at most `per_day` times a day.
fn rare_run(loss: f64, burst: f64, usual: Duration, per_day: f64) -> u32 {
    const DAY_S: f64 = 86_400.0;
    let burst = burst.max(BURST_MIN);
    let rate = 1.0 / usual.as_secs_f64().max(1e-3);
    let bursts = DAY_S * rate * loss.max(LOSS_MIN) / burst;
    let k = 1.0 + (bursts / per_day).ln() / -(1.0 - 1.0 / burst).ln();
    k.ceil().max(0.0) as u32
}

/// What is known about a link at one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Evidence {
    /// How long nothing has arrived.
    pub silence: Duration,
    /// Own probes sent during that silence whose answers are overdue.
    pub unanswered: u32,
    /// Own probes that the peer should have reported by now and did not.
    pub unheard: u32,
    /// Age of the oldest of them.
    pub unheard_for: Duration,
    /// Packets arrive again, but it is not known yet whether the link became slower.
    pub is_unsettled: bool,
    /// Consecutive round trips that began after the link was declared down.
    pub round_trips: u32,
    /// The time that those round trips span.
    pub recovering_for: Duration,
    /// The probes of the silence have arrived after all, in both directions: the peer did not run.
    pub was_paused: bool,
}

/// Thresholds for [`Evidence`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    /// The silence that makes a link suspect.
    pub silence: Duration,
    /// Unanswered probes after which a suspected link is down.
    pub unanswered: u32,
    /// Unheard probes after which a suspected link is down.
    pub unheard: u32,
}

/// The state machine behind [`LinkState`].
#[derive(Debug, Clone)]
pub(super) struct Detector {
    state: LinkState,
}

impl Detector {
    pub fn new() -> Detector {
        Detector {
            state: LinkState::Up,
        }
    }

    pub fn state(&self) -> LinkState {
        self.state
    }

    /// Updates the state; `None` if it stays the same.
    pub fn update(&mut self, seen: Evidence, limits: Limits) -> Option<Event> {
        let silent = (seen.silence >= limits.silence).then_some(Failure {
            cause: Cause::Silence,
            silence: seen.silence,
            unanswered: seen.unanswered,
        });
        let one_way = (seen.unheard >= ONE_WAY_PROBES).then_some(Failure {
            cause: Cause::OneWay,
            silence: seen.unheard_for,
            unanswered: seen.unheard,
        });
        let event = match (self.state, silent.or(one_way)) {
            (LinkState::Up, None) => return None,
            (LinkState::Up, Some(failure)) => Event::Suspect(failure),
            (LinkState::Suspect, None) if seen.is_unsettled => return None,
            (LinkState::Suspect, None) => Event::Up,
            (LinkState::Suspect, Some(_)) => {
                let silent = silent.filter(|found| found.unanswered >= limits.unanswered);
                let one_way = one_way.filter(|found| found.unanswered >= limits.unheard);
                Event::Down(silent.or(one_way)?)
            }
            (LinkState::Down, None) if seen.was_paused => Event::Up,
            (LinkState::Down, _)
                if seen.round_trips >= RECOVERY_PROBES && seen.recovering_for >= RECOVERY_TIME =>
            {
                Event::Up
            }
            (LinkState::Down, _) => return None,
        };
        self.state = match event {
            Event::Up => LinkState::Up,
            Event::Suspect(_) => LinkState::Suspect,
            Event::Down(_) => LinkState::Down,
        };
        Some(event)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits {
        silence: Duration::from_millis(90),
        unanswered: 29,
        unheard: 31,
    };

    fn seen(silence_ms: u64, unanswered: u32, unheard: u32, round_trips: u32) -> Evidence {
        Evidence {
            silence: Duration::from_millis(silence_ms),
            unanswered,
            unheard,
            unheard_for: Duration::ZERO,
            is_unsettled: false,
            round_trips,
            recovering_for: RECOVERY_TIME,
            was_paused: false,
        }
    }

    #[test]
    fn a_silent_link_is_suspected_and_then_down_exactly_at_the_limits() {
        let mut link = Detector::new();
        assert_eq!(link.update(seen(89, 50, 0, 0), LIMITS), None);
        assert!(matches!(
            link.update(seen(90, 50, 0, 0), LIMITS),
            Some(Event::Suspect(Failure {
                cause: Cause::Silence,
                ..
            }))
        ));
        assert_eq!(link.update(seen(5_000, 28, 0, 0), LIMITS), None);
        assert!(matches!(
            link.update(seen(5_000, 29, 0, 0), LIMITS),
            Some(Event::Down(Failure { unanswered: 29, .. }))
        ));
    }

    #[test]
    fn any_packet_ends_a_suspicion_but_a_link_that_is_down_needs_round_trips() {
        let mut link = Detector::new();
        link.update(seen(90, 0, 0, 0), LIMITS);
        assert_eq!(link.update(seen(0, 0, 0, 0), LIMITS), Some(Event::Up));
        link.update(seen(90, 0, 0, 0), LIMITS);
        link.update(seen(500, 29, 0, 0), LIMITS);
        assert_eq!(link.update(seen(0, 0, 0, 4), LIMITS), None);
        let short = Evidence {
            recovering_for: RECOVERY_TIME - Duration::from_millis(1),
            ..seen(0, 0, 0, 9)
        };
        assert_eq!(link.update(short, LIMITS), None);
        assert_eq!(link.update(seen(0, 0, 0, 5), LIMITS), Some(Event::Up));
    }

    #[test]
    fn a_suspicion_lasts_until_the_new_delay_is_known() {
        let mut link = Detector::new();
        link.update(seen(90, 0, 0, 0), LIMITS);
        let back = Evidence {
            is_unsettled: true,
            ..seen(0, 0, 0, 0)
        };
        assert_eq!(link.update(back, LIMITS), None);
        assert_eq!(link.update(seen(0, 0, 0, 0), LIMITS), Some(Event::Up));
    }

    #[test]
    fn a_link_that_fails_one_way_is_suspected_although_packets_arrive() {
        let mut link = Detector::new();
        assert_eq!(link.update(seen(0, 0, 3, 0), LIMITS), None);
        let Some(Event::Suspect(why)) = link.update(seen(0, 0, 4, 0), LIMITS) else {
            panic!("not suspected");
        };
        assert_eq!(why.cause, Cause::OneWay);
        assert_eq!(link.update(seen(0, 0, 30, 0), LIMITS), None);
        assert!(matches!(
            link.update(seen(0, 0, 31, 0), LIMITS),
            Some(Event::Down(Failure {
                cause: Cause::OneWay,
                ..
            }))
        ));
    }

    const USUAL: Duration = Duration::from_millis(25);
    const SUSPECTED: Duration = Duration::from_millis(5);

    #[test]
    fn a_clean_link_gets_the_threshold_of_the_internet_profile() {
        // 1 + ln(86,400 · 40 · 0.003 / 4) / -ln(3/4) = 28.3.
        assert_eq!(down_probes(&Loss::default(), USUAL, SUSPECTED), 29);
    }

    #[test]
    fn a_lossy_link_gets_a_higher_threshold_up_to_the_maximum() {
        let mut inbound = Loss::default();
        for _ in 0..100 {
            inbound.count(4, 23, Duration::from_millis(200));
        }
        assert!((0.1..0.2).contains(&inbound.mean()));
        // 15 % in bursts of 4: ln grows by ln(50), 3.9 / 0.288 = 14 more.
        let k = down_probes(&inbound, USUAL, SUSPECTED);
        assert!((40..=46).contains(&k), "{k}");
        let mut slow = Loss::default();
        for _ in 0..100 {
            slow.count(4, 12, USUAL);
        }
        // 100 ms are 20 probes of 5 ms.
        let k = down_probes(&slow, USUAL, SUSPECTED);
        assert!((110..=DOWN_PROBES_MAX).contains(&k), "{k}");
        let mut awful = Loss::default();
        for _ in 0..100 {
            awful.count(32, 1, USUAL);
        }
        assert_eq!(down_probes(&awful, USUAL, SUSPECTED), DOWN_PROBES_MAX);
    }

    #[test]
    fn a_lossy_link_is_suspected_later_than_a_clean_one() {
        assert_eq!(suspect_probes(&Loss::default(), USUAL), SUSPECT_PROBES);
        let mut inbound = Loss::default();
        for _ in 0..100 {
            inbound.count(4, 23, USUAL);
        }
        assert_eq!(suspect_probes(&inbound, USUAL), SUSPECT_PROBES_MAX);
        // At one probe a second, fewer bursts a day are noticed.
        let idle = Duration::from_secs(1);
        assert_eq!(suspect_probes(&inbound, idle), SUSPECT_PROBES);
    }

    #[test]
    fn fifteen_probes_are_the_minimum_at_any_interval() {
        let hour = Duration::from_secs(3_600);
        assert_eq!(down_probes(&Loss::default(), hour, SUSPECTED), DOWN_PROBES);
    }
}
