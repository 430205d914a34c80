//! The part that is simulated by packet: what one lesson gets from a link, at each of some loss ratios.
//!
//! FEC is the product's, in `border::sim`. QUIC streams are modelled: a lost packet is sent again a little more than a round
//! trip later, without congestion control.

use std::{collections::BTreeMap, thread, time::Duration};

use longspan_lab::wan::{self, Profile, Verdict};
use longspan_proto::time::Time;
use longspan_relay::repair::{Config, policy};
use longspan_topology::{
    delivery::{Conditions, Loss},
    policy::{Media, Mode, Traffic},
};

use super::scenario::{ACCESS, BURST, INTERNET_RTT, LEAST_LOSS, LINE_LOSS, LINE_RTT};
use crate::border::{
    lesson::{self, AUDIO, Arrival, Planned, Run, VIDEO, WARM_UP},
    link::Link,
    sim::{self, PACKET, PACKET_HEADER},
};

/// The internet's loss ratios that are simulated. Others are interpolated.
const LOSSES: [f64; 9] = [LEAST_LOSS, 0.01, 0.02, 0.04, 0.07, 0.12, 0.2, 0.3, 0.4];
/// A stall counts again for each such time that it lasts.
pub const LONG_STALL: Duration = Duration::from_secs(2);

/// What a second of one room's video, or of its audio and messages, gets.
#[derive(Debug, Clone, Copy, Default)]
pub struct Sample {
    /// The share of late frames.
    pub late: f64,
    /// Runs of late frames.
    pub stalls: f64,
    /// UDP payload.
    pub bytes: f64,
}

/// By [`Traffic::index`].
pub type Lesson = [Sample; Traffic::ALL.len()];

pub struct Samples {
    pub line: Lesson,
    /// For each of [`LOSSES`], without and with FEC.
    internet: Vec<[Lesson; 2]>,
}

impl Samples {
    pub fn simulate(seconds: u64, seed: u64) -> Samples {
        let plan = &lesson::plan(seconds);
        let internet = thread::scope(|scope| {
            let threads =
                LOSSES.map(|loss| scope.spawn(move || both(plan, loss, INTERNET_RTT, seed)));
            threads.map(|it| it.join().expect("the simulation does not panic"))
        });
        Samples {
            line: both(plan, LINE_LOSS, LINE_RTT, seed)[1],
            internet: internet.into(),
        }
    }

    pub fn internet(&self, loss: f64, has_fec: bool) -> Lesson {
        let above = LOSSES
            .partition_point(|it| *it < loss)
            .clamp(1, LOSSES.len() - 1);
        let part =
            ((loss - LOSSES[above - 1]) / (LOSSES[above] - LOSSES[above - 1])).clamp(0.0, 1.0);
        let [low, high] = [above - 1, above].map(|at| &self.internet[at][usize::from(has_fec)]);
        let mix = |low: f64, high: f64| low + (high - low) * part;
        std::array::from_fn(|at| Sample {
            late: mix(low[at].late, high[at].late),
            stalls: mix(low[at].stalls, high[at].stalls),
            bytes: mix(low[at].bytes, high[at].bytes),
        })
    }
}

/// On streams, and as the repair policy chooses.
fn both(plan: &[Planned], share: f64, rtt: Duration, seed: u64) -> [Lesson; 2] {
    let (link, conditions) = link(share, rtt, seed);
    let on_streams = streams(&link, plan);
    let mut with_fec = BTreeMap::new();
    let chosen = Traffic::ALL.map(|traffic| match conditions.delivery(traffic) {
        policy::Mode::Streams => sample(plan, &on_streams, traffic),
        _ => {
            let deadline = traffic.mode.budget().max(policy::DEADLINE);
            let run = with_fec
                .entry(deadline)
                .or_insert_with(|| fragments(&link, traffic.mode, plan));
            sample(plan, run, traffic)
        }
    });
    [
        Traffic::ALL.map(|traffic| sample(plan, &on_streams, traffic)),
        chosen,
    ]
}

fn link(share: f64, rtt: Duration, seed: u64) -> (Link, Conditions) {
    let profile = Profile {
        loss: wan::Loss::GilbertElliott {
            mean: share,
            burst: BURST,
        },
        ..Profile::internet()
    };
    let conditions = Conditions {
        loss: Loss {
            share,
            burst: BURST,
        },
        rtt,
        has_fec: true,
    };
    (Link { rtt, profile, seed }, conditions)
}

fn fragments(link: &Link, mode: Mode, plan: &[Planned]) -> Run {
    let config = Config {
        deadline: mode.budget().max(policy::DEADLINE),
        forced: Some(policy::Mode::Fragments),
    };
    sim::run(link, config, plan)
}

fn streams(link: &Link, plan: &[Planned]) -> Run {
    let [mut direction, _] = link.directions();
    // RFC 9002, section 6.1.2.
    let resend_after = link.rtt * 9 / 8;
    let packets = plan.iter().enumerate().flat_map(|(number, frame)| {
        let starts = (0..frame.bytes).step_by(PACKET - PACKET_HEADER);
        starts.map(move |start| {
            (
                (frame.at, number, start),
                PACKET.min(PACKET_HEADER + frame.bytes - start),
            )
        })
    });
    let mut due: BTreeMap<_, _> = packets.collect();
    let (mut complete, mut run) = (vec![Duration::ZERO; plan.len()], Run::default());
    while let Some(((at, number, start), bytes)) = due.pop_first() {
        match direction.send(Time::ZERO + at, bytes) {
            Verdict::Deliver(arrival) => {
                complete[number] = complete[number].max(arrival.saturating_since(Time::ZERO))
            }
            Verdict::Drop(_) => drop(due.insert((at + resend_after, number, start), bytes)),
        }
        let counted = if at >= WARM_UP { bytes as u64 } else { 0 };
        run.sent_bytes += counted;
        run.small_bytes += if plan[number].kind == VIDEO {
            0
        } else {
            counted
        };
    }
    // A frame waits for those before it in its group.
    let mut before = [Duration::ZERO; lesson::KINDS.len()];
    for (number, frame) in plan.iter().enumerate() {
        let waits_for = if frame.index == 0 {
            Duration::ZERO
        } else {
            before[frame.kind]
        };
        before[frame.kind] = complete[number].max(waits_for);
        let took = before[frame.kind] - frame.at;
        run.arrivals.push(Arrival { number, took });
    }
    run
}

fn sample(plan: &[Planned], run: &Run, traffic: Traffic) -> Sample {
    let mut is_late = vec![true; plan.len()];
    for arrival in &run.arrivals {
        is_late[arrival.number] = arrival.took + ACCESS > traffic.deadline();
    }
    let (kind, bytes) = match traffic.media {
        Media::Video => (VIDEO, run.sent_bytes - run.small_bytes),
        Media::Audio => (AUDIO, run.small_bytes),
    };
    let frames = plan
        .iter()
        .zip(is_late)
        .filter(|(it, _)| it.kind == kind && it.at >= WARM_UP);
    let frames: Vec<(Duration, bool)> = frames.map(|(it, is_late)| (it.at, is_late)).collect();
    let runs: Vec<_> = frames
        .chunk_by(|a, b| a.1 == b.1)
        .filter(|run| run[0].1)
        .collect();
    let stalls = runs.iter().map(|run| {
        (run[run.len() - 1].0 - run[0].0)
            .div_duration_f64(LONG_STALL)
            .floor()
            + 1.0
    });
    let seconds = (frames[frames.len() - 1].0 - WARM_UP).as_secs_f64();
    Sample {
        late: runs.iter().map(|run| run.len()).sum::<usize>() as f64 / frames.len() as f64,
        stalls: stalls.fold(0.0, |sum, it| sum + it) / seconds,
        bytes: bytes as f64 / seconds,
    }
}

#[cfg(test)]
mod tests {
    use longspan_topology::delivery::Forecast;

    use super::*;

    #[test]
    fn routing_predicts_what_repair_delivers() {
        let (plan, video) = (lesson::plan(60), Media::Video.of(Mode::Lecture));
        let clean = sample(&plan, &streams(&link(0.0, LINE_RTT, 1).0, &plan), video);
        for (share, rtt_ms, has_fec) in [(0.35, 240, true), (0.1, 60, true), (0.05, 160, false)] {
            let (link, conditions) = link(share, Duration::from_millis(rtt_ms), 1);
            let run = if has_fec {
                fragments(&link, video.mode, &plan)
            } else {
                streams(&link, &plan)
            };
            let simulated = sample(&plan, &run, video);
            let conditions = Conditions {
                has_fec,
                ..conditions
            };
            let predicted = Forecast::within(&conditions, video, video.deadline() - ACCESS);
            let late =
                (predicted.late + video.allowed_late()) / (simulated.late + video.allowed_late());
            let bytes = predicted.bytes * clean.bytes / simulated.bytes;
            let is_close = (0.33..3.0).contains(&late) && (0.85..1.15).contains(&bytes);
            assert!(is_close, "{conditions:?}: {predicted:?}, {simulated:?}");
        }
    }
}
