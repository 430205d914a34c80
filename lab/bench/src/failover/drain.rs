//! An operator drains a relay that lessons cross. Viewers must not notice: no frame is lost, and none is later
//! than its new path explains.

use std::{
    fmt::Write as _,
    time::{Duration, Instant},
};

use longspan_command::{Failure, Outcome};
use longspan_lab::tun::Awake;
use longspan_proto::ids::NodeId;
use rand::{Rng, seq::IteratorRandom};
use serde_json::{Value, json};

use super::{
    delays::Delays,
    lesson::{Lesson, NAMES},
};
use crate::{
    report::Distribution,
    testbed::{Pair, Testbed},
    wait,
};

/// Lessons start spread over the length of a group, as the key frames of independent rooms do not coincide.
const START_SPREAD: Duration = Duration::from_secs(2);
/// Time limit for the start of all lessons.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Wait before the measurement: a whole group has arrived by then.
const WARM_UP: Duration = Duration::from_millis(2_500);
/// Length of the measurements before the drain and after it.
const MEASURE: Duration = Duration::from_secs(10);
/// Time limit for the drain, and for its end.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Frames can be overtaken by newer ones. Missing frames count as lost after this time.
const REORDER_WAIT: Duration = Duration::from_secs(2);
/// Relays that are tried before the run fails, until enough lessons cross one.
const MAX_RELAYS: u32 = 20;
/// How often lessons that do not cross the relay are replaced before another relay is tried.
const MAX_REPLACEMENTS: u32 = 5;
/// A frame counts as late if it took this much longer than the delay of its path.
const LATE_MS: u64 = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The lessons that cross the relay.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    /// Number of lessons, each in a room of its own.
    pub lessons: u32,
    /// Bit rate of the video of each lesson.
    pub video_kbps: u32,
}

/// The results of all drains.
#[derive(Default)]
pub struct Summary {
    drained: Distribution,
    /// Before the drain.
    before: Delays<LATE_MS>,
    /// From the drain until shortly after the relay is empty.
    moving: Delays<LATE_MS>,
    /// After all lessons have moved: frames that the new paths, the profile or the machine make late.
    after: Delays<LATE_MS>,
    not_drained: u32,
    lessons: usize,
    still_crossing: usize,
    lost: u64,
    repeated: u64,
}

impl Summary {
    /// Drains a relay that lessons cross, and ends the drain. Returns a line for the terminal.
    pub async fn add(
        &mut self,
        testbed: &Testbed,
        rng: &mut impl Rng,
        load: Load,
    ) -> Outcome<String> {
        testbed.wait_settled().await;
        // Only while no process starts (docs/decisions/emulated-network.md).
        let awake = Awake::keep().map_err(Failure::failed)?;
        let (relay, lessons) = lessons_across_a_relay(testbed, rng, load).await?;
        let at = Instant::now();
        for track in lessons.iter().flat_map(Lesson::tracks) {
            self.before.count(testbed, &track, at - MEASURE..at);
        }
        testbed.operate(&relay, "drain").await?;
        let state = async || testbed.state_in_controller(&relay).await;
        let drained = until(DRAIN_TIMEOUT, async || state().await == "drained").await;
        let took = at.elapsed();
        match drained {
            true => self.drained.record(took),
            false => self.not_drained += 1,
        }
        let remaining = match drained {
            true => String::new(),
            false => format!(", remaining: {}", testbed.remaining_work(&relay).await),
        };
        let newest = |lesson: &Lesson| lesson.tracks().map(|track| track.newest()).collect();
        let newest: Vec<Vec<u64>> = lessons.iter().map(newest).collect();
        tokio::time::sleep(REORDER_WAIT).await;
        let still_crossing = lessons.iter().filter(|l| l.path().contains(&relay)).count();
        let moved = Instant::now();
        let (late, late_after_retransmission, lost) = (
            self.moving.late(),
            self.moving.late_after_retransmission(),
            self.lost,
        );
        let mut latest = None;
        for (lesson, newest) in lessons.iter().zip(newest) {
            for ((track, newest), name) in lesson.tracks().zip(newest).zip(NAMES) {
                let path = track.path().to_vec();
                let slowest = self.moving.count(testbed, &track, at..moved);
                latest = latest.max(slowest.map(|frame| (frame, name, path)));
                self.lost += track.lost(newest);
                self.repeated += track.repeated();
            }
        }
        self.lessons += lessons.len();
        self.still_crossing += still_crossing;
        let mut line = format!(
            "{relay}: {} after {took:.1?}{remaining}, {} lessons, {still_crossing} still cross it, {} frames late, {} of them later than a retransmission, {} lost",
            state().await,
            lessons.len(),
            self.moving.late() - late,
            self.moving.late_after_retransmission() - late_after_retransmission,
            self.lost - lost,
        );
        if let Some((frame, name, path)) = latest {
            let path: Vec<&str> = path.iter().map(NodeId::as_str).collect();
            let _ = write!(
                line,
                "; worst by {:.0?}, {:.0?} beyond a retransmission: {name} frame {}, {:.0?} after its path was reported, now {}",
                frame.excess,
                frame.excess_after_retransmission,
                frame.number,
                frame.path_age.unwrap_or_default(),
                path.join(" "),
            );
        }
        tokio::time::sleep(MEASURE).await;
        for track in lessons.iter().flat_map(Lesson::tracks) {
            self.after.count(testbed, &track, moved..);
        }
        drop(lessons);
        drop(awake);
        testbed.operate(&relay, "undrain").await?;
        if !until(DRAIN_TIMEOUT, async || state().await == "up").await {
            return Err(Failure::failed(format!(
                "{relay} is still {} {DRAIN_TIMEOUT:?} after it was undrained",
                state().await
            )));
        }
        Ok(line)
    }

    /// The figures of the report.
    pub fn json(&self) -> Value {
        json!({
            "lessons": self.lessons,
            "lessons_still_crossing": self.still_crossing,
            "drained_ms": self.drained.json(),
            "not_drained": self.not_drained,
            "frames_lost": self.lost,
            "frames_repeated": self.repeated,
            "before": self.before.json(),
            "moving": self.moving.json(),
            "after": self.after.json(),
        })
    }
}

/// Finds a relay and starts the wanted number of lessons, all of which cross it.
async fn lessons_across_a_relay(
    testbed: &Testbed,
    rng: &mut impl Rng,
    load: Load,
) -> Outcome<(NodeId, Vec<Lesson>)> {
    let count = load.lessons as usize;
    let mut max_lessons = 0;
    for _ in 0..MAX_RELAYS {
        let (relay, mut pairs) = choose(testbed, rng)?;
        let mut lessons = Vec::new();
        // Paths may have changed since the relay was chosen: lessons that do not cross it are replaced by lessons
        // of other pairs.
        for _ in 0..MAX_REPLACEMENTS {
            let places = count - lessons.len();
            lessons.extend(start_lessons(testbed, &pairs, places, rng, load).await?);
            lessons.retain(|(_, lesson)| lesson.path().contains(&relay));
            pairs.retain(|pair| lessons.iter().any(|(of, _)| of == pair));
            max_lessons = max_lessons.max(lessons.len());
            if lessons.len() == count {
                return Ok((relay, lessons.into_iter().map(|(_, l)| l).collect()));
            }
            if pairs.is_empty() {
                break;
            }
        }
    }
    Err(Failure::failed(format!(
        "tried {MAX_RELAYS} relays, and at most {max_lessons} of {count} lessons crossed any of them: increase \
         --regions"
    )))
}

/// A random relay that is an intermediate hop between two regions, and all pairs whose path crosses it.
fn choose(testbed: &Testbed, rng: &mut impl Rng) -> Outcome<(NodeId, Vec<Pair>)> {
    let mut crossings: Vec<(NodeId, Pair)> = Vec::new();
    for (pair, path) in testbed.best_paths() {
        // Each end has an edge and its relay.
        if let [_, _, middle @ .., _, _] = &path[..] {
            crossings.extend(middle.iter().rev().map(|node| (node.clone(), pair)));
        }
    }
    let Some((relay, _)) = crossings.iter().choose(rng) else {
        return Err(Failure::failed(
            "no path between two of these regions crosses a third: increase --regions",
        ));
    };
    let pairs = crossings.iter().filter(|(node, _)| node == relay);
    Ok((relay.clone(), pairs.map(|(_, pair)| *pair).collect()))
}

/// Starts `count` lessons between these pairs, and returns them once they have run for a while.
async fn start_lessons(
    testbed: &Testbed,
    pairs: &[Pair],
    count: usize,
    rng: &mut impl Rng,
    load: Load,
) -> Outcome<Vec<(Pair, Lesson)>> {
    let mut lessons = Vec::new();
    for &(from, to) in pairs.iter().cycle().take(count) {
        let (origin, viewer) = (testbed.sites[from].node()?, testbed.sites[to].node()?);
        let lesson = Lesson::start(rng, origin, viewer, load.video_kbps);
        lessons.push(((from, to), lesson));
        tokio::time::sleep(START_SPREAD / load.lessons).await;
    }
    let running = until(START_TIMEOUT, async || {
        lessons.iter().all(|(_, l)| l.is_on_one_path())
    })
    .await;
    if !running {
        let running = lessons.iter().filter(|(_, l)| l.is_on_one_path()).count();
        return Err(Failure::failed(format!(
            "after {START_TIMEOUT:?}, only {running} of {count} lessons have their audio and video on one path; if the machine is \
             overloaded, lower --lessons or --video-kbps"
        )));
    }
    tokio::time::sleep(WARM_UP + MEASURE).await;
    Ok(lessons)
}

async fn until(bound: Duration, holds: impl AsyncFnMut() -> bool) -> bool {
    wait::until(bound, POLL_INTERVAL, holds).await
}
