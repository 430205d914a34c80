//! One fault: a lesson on whose path it can happen, what the fault did to the lesson, and the recovery.

use std::{
    fmt,
    time::{Duration, Instant},
};

use longspan_command::{Failure, Outcome};
use longspan_proto::ids::NodeId;
use rand::{Rng, seq::IndexedRandom};

use super::peer_system::{self, PeerSystem};
use super::{
    Fault,
    delays::Delays,
    lesson::{Lesson, NAMES, ReceivedTrack, VIDEO_KBPS},
    location::FaultLocation,
    timeline,
};
use crate::{
    testbed::{Pair, Testbed},
    wait,
};

/// A lesson runs at least this long before its fault, so that the links know that they carry media.
const WARM_UP: Duration = Duration::from_millis(1_500);
/// The path has not changed for this long when the fault is injected, so that the fault is on it.
const PATH_STABLE_FOR: Duration = Duration::from_millis(700);
/// Time limit for the start of a lesson.
const START_TIMEOUT: Duration = Duration::from_secs(15);
/// Time limit for the recovery. After it the trial fails.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(20);
/// A track flows again after this many frames.
const FLOWING_FRAMES: usize = 15;
/// Faults last at least this long, and gaps are measured for as long.
const MIN_FAULT: Duration = Duration::from_millis(1_000);
/// Brownouts last at least this long: retransmissions over the degraded link are lost as well.
const MIN_BROWNOUT: Duration = Duration::from_secs(5);
/// A frame counts as late if it took this much longer than the delay of its path.
pub const LATE_MS: u64 = 500;
/// Frames can be overtaken by newer ones. Missing frames count as lost after this time.
const REORDER_WAIT: Duration = Duration::from_secs(2);
/// Lessons that are started before the trial fails, until one has a path on which the fault can happen.
const MAX_LESSONS: u32 = 10;
/// If a gap exceeds the unavoidable round trip by this, the report has its timeline.
const LONG_GAP: Duration = Duration::from_millis(250);
/// If a track changed its path later than this, the report has its timeline.
const SLOW_MOVE: Duration = Duration::from_secs(2);
/// A path around a brownout, which adds 80 ms, may be longer than the link by this.
const MAX_DETOUR: Duration = Duration::from_millis(40);
/// If there is another gap of this length after the recovery, the report has its timeline.
const SECOND_GAP: Duration = Duration::from_millis(150);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The effects of one fault.
pub struct TrialResult {
    /// Description of the fault.
    pub location: String,
    /// The longest time without a new frame, of the worse track.
    pub gap: Duration,
    /// Round trip on the new path between the node that lost its upstream and the nearest node that had the
    /// track: no recovery can be faster.
    pub backup_rtt: Duration,
    /// From the fault to the end of the gap.
    pub recover: Duration,
    /// From the fault until both tracks had another path.
    pub moved: Duration,
    /// Detection time according to the node downstream of the fault, if that is a relay.
    pub detect: Option<Duration>,
    pub frames_lost: u64,
    pub frames_repeated: u64,
    /// Of all frames since the fault. The delay that the fault adds counts as excess.
    pub delays: Delays<LATE_MS>,
    /// The effects on the peer system.
    pub peer_system: Option<peer_system::FaultImpact>,
    /// Explains a long gap, one line for each step.
    pub timeline: Vec<String>,
}

/// A fault that its lesson has recovered from.
pub struct InjectedFault {
    lesson: Lesson,
    newest: Vec<u64>,
    recovered_at: Instant,
    at: Instant,
    result: TrialResult,
}

/// Starts a lesson between two regions on whose path the fault can happen.
pub async fn prepare(testbed: &Testbed, rng: &mut impl Rng, fault: Fault) -> Outcome<Lesson> {
    let mut paths = testbed.best_paths();
    paths.retain(|(_, path)| location(testbed, path, rng, fault).is_some());
    let Some(&(pair, _)) = paths.choose(rng) else {
        return Err(Failure::failed(format!(
            "no path between two of these regions allows fault {fault:?}: increase --regions"
        )));
    };
    start_lesson(testbed, pair, rng, WARM_UP).await
}

/// Returns when the lesson is on one path, and has run for at least `warm_up`.
pub async fn start_lesson(
    testbed: &Testbed,
    (from, to): Pair,
    rng: &mut impl Rng,
    warm_up: Duration,
) -> Outcome<Lesson> {
    let (from, to) = (&testbed.sites[from], &testbed.sites[to]);
    let lesson = Lesson::start(rng, from.node()?, to.node()?, VIDEO_KBPS);
    let began = Instant::now();
    let runs = until(START_TIMEOUT, || {
        began.elapsed() >= warm_up && lesson.is_on_one_path()
    })
    .await;
    match runs {
        true => Ok(lesson),
        false => Err(Failure::failed(format!(
            "no media from {} to {} within {START_TIMEOUT:?}",
            from.area.region, to.area.region
        ))),
    }
}

/// A random place on the path for the fault, if there is one. Degraded links need a healthy detour that is
/// clearly faster than the degraded link.
fn location(
    testbed: &Testbed,
    path: &[NodeId],
    rng: &mut impl Rng,
    fault: Fault,
) -> Option<FaultLocation> {
    let suitable = |upstream: &NodeId, downstream: &NodeId| {
        let direct = testbed.one_way(&[upstream.clone(), downstream.clone()]);
        let detour = testbed.detour(upstream, downstream);
        fault != Fault::Brownout || detour.is_some_and(|detour| detour <= direct + MAX_DETOUR)
    };
    FaultLocation::choose(path, rng, fault, suitable)
}

/// Injects the fault into `ready`, or into a new lesson if the path no longer allows it. Returns once media flows
/// again and the fault is repaired. The peer system is started on the lesson's path.
pub async fn inject(
    ready: Lesson,
    testbed: &Testbed,
    rng: &mut impl Rng,
    fault: Fault,
    peer_system: Option<&str>,
) -> Outcome<InjectedFault> {
    let mut lesson = ready;
    for _ in 0..MAX_LESSONS {
        let stable = || {
            let since = lesson.last_path_change();
            lesson.is_on_one_path() && since.is_some_and(|since| since.elapsed() >= PATH_STABLE_FOR)
        };
        let stable = until(START_TIMEOUT, stable).await;
        let path = lesson.path();
        let location = location(testbed, &path, rng, fault);
        let peer = match peer_system.filter(|_| stable && location.is_some()) {
            Some(command) => Some(PeerSystem::start(testbed, command, &path).await?),
            None => None,
        };
        let stable = stable && lesson.is_on_one_path() && lesson.path() == path;
        if let Some(location) = location.filter(|_| stable) {
            let min_duration = match fault {
                Fault::Brownout => MIN_BROWNOUT,
                _ => MIN_FAULT,
            };
            let injected = inject_and_recover(lesson, testbed, &location, min_duration, peer).await;
            // The next trial needs a healthy testbed, whatever the result.
            testbed.repair(&location.effect(testbed)?.0).await?;
            return injected;
        }
        lesson = prepare(testbed, rng, fault).await?;
    }
    Err(Failure::failed(format!(
        "started {MAX_LESSONS} lessons, and none stayed on a path that allows fault {fault:?}"
    )))
}

async fn inject_and_recover(
    lesson: Lesson,
    testbed: &Testbed,
    location: &FaultLocation,
    min_duration: Duration,
    mut peer_system: Option<PeerSystem>,
) -> Outcome<InjectedFault> {
    let detected = detections(testbed, location.downstream()).await;
    let at = Instant::now();
    let wall = std::time::SystemTime::now();
    let (effect, description) = location.effect(testbed)?;
    testbed.inject(&effect).await?;
    if let Some(peer_system) = &mut peer_system {
        location.inject_into_peer(testbed, peer_system)?;
    }
    let flows = |track: &ReceivedTrack| track.count_since(at + MIN_FAULT / 2) >= FLOWING_FRAMES;
    let moved_away = || {
        lesson
            .moved_at(|path| location.is_avoided_by(path))
            .is_some()
    };
    let recovered = until(RECOVERY_TIMEOUT, || {
        at.elapsed() >= min_duration && moved_away() && lesson.tracks().all(|track| flows(&track))
    })
    .await;
    let timeline = || timeline::failovers_since(testbed, lesson.stream(), at);
    if !recovered {
        let ended = lesson
            .tracks()
            .filter_map(|s| s.ended().map(str::to_owned))
            .collect::<Vec<_>>();
        let description = match moved_away() {
            true => {
                format!("{description}: media did not resume within {RECOVERY_TIMEOUT:?} {ended:?}")
            }
            false => format!(
                "{description}: the lesson did not switch paths within {RECOVERY_TIMEOUT:?} {ended:?}"
            ),
        };
        let costs = timeline::route_costs(testbed, location.downstream(), location.origin()).await;
        return Err(Failure::failed(format!(
            "{description}; {}; {costs}",
            timeline().await.join("; ")
        )));
    }
    let newest: Vec<u64> = lesson.tracks().map(|track| track.newest()).collect();
    let moved = lesson
        .moved_at(|path| location.is_avoided_by(path))
        .unwrap_or(at);
    let after = lesson.path();
    let detect = match (detected, detections(testbed, location.downstream()).await) {
        (Some((sum, count)), Some((sum_now, count_now))) if count_now > count => Some(
            Duration::from_secs_f64(((sum_now - sum) / (count_now - count)).max(0.0)),
        ),
        _ => None,
    };
    let peer_impact = match &peer_system {
        Some(peer_system) => Some(peer_system.measure(wall).await),
        None => None,
    };
    let mut injected = InjectedFault {
        newest,
        recovered_at: Instant::now(),
        at,
        result: TrialResult {
            location: description,
            gap: Duration::ZERO,
            backup_rtt: testbed.rtt(&location.replacement_path(&after)),
            recover: Duration::ZERO,
            moved: moved.saturating_duration_since(at),
            detect,
            frames_lost: 0,
            frames_repeated: 0,
            delays: Delays::default(),
            peer_system: peer_impact,
            timeline: Vec::new(),
        },
        lesson,
    };
    injected.measure();
    if injected.result.gap > injected.result.backup_rtt + LONG_GAP
        || injected.result.moved > SLOW_MOVE
    {
        injected.result.timeline =
            timeline::failovers_since(testbed, injected.lesson.stream(), at).await;
    }
    Ok(injected)
}

impl fmt::Display for TrialResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TrialResult {
            location,
            gap,
            backup_rtt,
            recover,
            moved,
            frames_lost,
            delays,
            ..
        } = self;
        write!(
            f,
            "{location}: gap {gap:.0?} until {recover:.0?}, backup RTT {backup_rtt:.0?}, switched after \
             {moved:.0?}, {frames_lost} lost, worst {:.0?} beyond the path delay",
            delays.max()
        )?;
        if let Some(peer_system) = &self.peer_system {
            write!(f, "\n    the guest: {peer_system}")?;
        }
        for step in &self.timeline {
            write!(f, "\n    {step}")?;
        }
        Ok(())
    }
}

impl InjectedFault {
    /// Waits until all relays are connected and late frames have arrived.
    pub async fn finish(mut self, testbed: &Testbed) -> Outcome<TrialResult> {
        testbed.wait_repaired().await?;
        tokio::time::sleep_until((self.recovered_at + REORDER_WAIT).into()).await;
        self.measure();
        let TrialResult {
            gap,
            recover,
            frames_lost,
            ..
        } = self.result;
        // The gap is not due to the fault but to a later step of the recovery.
        let later = self.at + recover > self.recovered_at && gap > SECOND_GAP;
        if later || frames_lost > 0 {
            self.result.timeline =
                timeline::failovers_since(testbed, self.lesson.stream(), self.at).await;
        }
        if frames_lost > 0 {
            let cached = timeline::cached_groups(testbed, self.lesson.stream()).await;
            self.result.timeline.extend(cached);
        }
        self.result.timeline.extend(self.missing());
        self.measure_delays(testbed);
        Ok(self.result)
    }

    /// Describes the missing frames.
    fn missing(&self) -> Vec<String> {
        let tracks = self.lesson.tracks().zip(&self.newest).zip(NAMES);
        let missing = tracks.flat_map(|((track, newest), name)| {
            let describe =
                move |(first, last)| format!("{name}: frames {first} to {last} never arrived");
            track.missing(*newest).into_iter().map(describe)
        });
        missing.collect()
    }

    /// Counts late frames, and describes the latest of each track.
    fn measure_delays(&mut self, testbed: &Testbed) {
        for (track, name) in self.lesson.tracks().zip(NAMES) {
            let Some(latest) = self.result.delays.count(testbed, &track, self.at..) else {
                continue;
            };
            self.result.timeline.push(format!(
                "{name}: frame {} arrived {:.0?} late, {:.0?} of it beyond a retransmission, {:.0?} after its path was reported",
                latest.number,
                latest.excess,
                latest.excess_after_retransmission,
                latest.path_age.unwrap_or_default(),
            ));
        }
    }

    fn measure(&mut self) {
        let gaps = self
            .lesson
            .tracks()
            .filter_map(|track| track.longest_gap(self.at));
        let (gap, ended) = gaps.max().unwrap_or((Duration::ZERO, self.at));
        self.result.gap = gap;
        self.result.recover = ended.saturating_duration_since(self.at);
        let tracks = self.lesson.tracks().zip(&self.newest);
        self.result.frames_lost = tracks.map(|(track, newest)| track.lost(*newest)).sum();
        let repeated = self.lesson.tracks().map(|track| track.repeated());
        self.result.frames_repeated = repeated.sum();
    }
}

/// Sum and count of a relay's detection times; `None` for an edge.
async fn detections(testbed: &Testbed, node: &NodeId) -> Option<(f64, f64)> {
    let site = testbed.site_of(node)?;
    if site.area.relay.id != *node {
        return None;
    }
    site.histogram("longspan_failover_detect_seconds").await
}

async fn until(bound: Duration, holds: impl Fn() -> bool) -> bool {
    wait::until(bound, POLL_INTERVAL, async || holds()).await
}
