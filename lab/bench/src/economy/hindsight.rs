//! The cheapest schedule that knows the whole day, and has no more stalls and late audio than another policy.
//!
//! Everything starts on the internet, as far as it fits. Each second of tracks that the line could take instead has a cost and
//! a gain, and the best bargains are taken first. Moves are free and can happen every second, so no real policy can match it.

use longspan_topology::policy::{Media, Traffic};

use super::{
    day::{self, Fixed, INTERNET, LINE, Outcome, PRICES, Placement},
    samples::{Lesson, Samples},
    scenario::Moment,
};

/// Tracks of one kind that take the line for one second.
struct Upgrade {
    second: usize,
    traffic: Traffic,
    count: u32,
    /// Stalls or late audio avoided, for each track.
    gain: f64,
    cost_per_gain: f64,
}

pub fn run(day: &[Moment], samples: &Samples, target: &Outcome) -> Outcome {
    let lessons = |moment: &Moment| [samples.internet(moment.internet_loss, true), samples.line];
    let (mut schedule, mut upgrades, mut base) = (Vec::new(), Vec::new(), Outcome::default());
    for (second, moment) in day.iter().enumerate() {
        let lessons = lessons(moment);
        let placed = day::place(
            moment,
            &lessons,
            &Placement::default(),
            &Fixed(&[INTERNET, LINE]),
        );
        base.add(moment, &lessons, &placed);
        upgrades.extend(upgrades_of(second, moment, &lessons, &placed));
        schedule.push(placed);
    }
    upgrades.sort_by(|a, b| a.cost_per_gain.total_cmp(&b.cost_per_gain));
    let mut excess = [
        base.stalls - target.stalls,
        base.late_audio_s - target.late_audio_s,
    ];
    for it in upgrades {
        let excess = &mut excess[usize::from(it.traffic.media == Media::Audio)];
        if *excess > 0.0 || it.cost_per_gain < 0.0 {
            *excess -= it.gain * f64::from(it.count);
            schedule[it.second][INTERNET][it.traffic.index()] -= it.count;
            schedule[it.second][LINE][it.traffic.index()] += it.count;
        }
    }
    let (mut outcome, mut before) = (Outcome::default(), Placement::default());
    for (moment, placed) in day.iter().zip(schedule) {
        outcome.add(moment, &lessons(moment), &placed);
        outcome.add_moves(&before, &placed);
        before = placed;
    }
    outcome
}

/// The upgrades of a second that fit into the line: audio's, then the best of video's.
fn upgrades_of(
    second: usize,
    moment: &Moment,
    lessons: &[Lesson; 2],
    placed: &Placement,
) -> Vec<Upgrade> {
    let upgrade = |traffic: Traffic| {
        let [internet, line] = [INTERNET, LINE].map(|net| lessons[net][traffic.index()]);
        let gain = match traffic.media {
            Media::Video => internet.stalls - line.stalls,
            Media::Audio => internet.late - line.late,
        };
        let (cost, count) = (
            line.bytes * PRICES[LINE] - internet.bytes * PRICES[INTERNET],
            placed[INTERNET][traffic.index()],
        );
        (gain > 0.0 && count > 0).then(|| Upgrade {
            second,
            traffic,
            count,
            gain,
            cost_per_gain: cost / gain,
        })
    };
    let mut upgrades: Vec<Upgrade> = Traffic::ALL.into_iter().filter_map(upgrade).collect();
    upgrades.sort_by(|a, b| {
        b.traffic
            .media
            .cmp(&a.traffic.media)
            .then(a.cost_per_gain.total_cmp(&b.cost_per_gain))
    });
    let mut spare_bps = day::spare_bps(moment, lessons, placed, LINE);
    for it in &mut upgrades {
        let each_bps = 8.0 * lessons[LINE][it.traffic.index()].bytes;
        it.count = it.count.min((spare_bps / each_bps) as u32);
        spare_bps -= f64::from(it.count) * each_bps;
    }
    upgrades
}
