//! A school day between mainland China and abroad: its rooms, and what its two nets do. Times are those of Beijing.

use std::{ops::Range, time::Duration};

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

pub const DAY_S: usize = 86_400;

/// The round trips of the border's two nets, as between Shanghai and the west coast of the USA.
pub const INTERNET_RTT: Duration = Duration::from_millis(160);
pub const LINE_RTT: Duration = Duration::from_millis(140);
/// The one-way delay of the edges' links at both ends together.
pub const ACCESS: Duration = Duration::from_millis(30);
/// USD per GB: Alibaba Cloud's list prices of different years.
pub const INTERNET_PRICE: f64 = 0.15;
pub const LINE_PRICE: f64 = 0.96;
/// In bit/s. The line is a little too narrow for the evening's peak.
pub const INTERNET_BPS: f64 = 1e9;
pub const LINE_BPS: f64 = 150e6;
const POLICED_BPS: f64 = 40e6;
/// The loss of the line, and of the internet at its best. All loss comes in bursts of this many packets.
pub const LINE_LOSS: f64 = 0.0001;
pub const LEAST_LOSS: f64 = 0.003;
pub const BURST: f64 = 4.0;

/// The rooms of each hour from 7:00 on: interactive, lecture and broadcast. Each has one lesson across the border.
#[rustfmt::skip]
const ROOMS: [[u32; 3]; 16] = [
    [2, 1, 0], [6, 10, 1], [8, 16, 2], [8, 16, 6], [8, 12, 2], [4, 2, 1], [6, 8, 1], [8, 14, 4],
    [10, 14, 2], [14, 10, 2], [18, 4, 2], [24, 6, 4], [32, 12, 10], [30, 10, 10], [18, 4, 4], [6, 0, 1],
];
const FIRST_HOUR: usize = 7;
/// Lessons begin within the first and end within the last five minutes of these of their hour.
const LESSON_S: Range<usize> = 0..3_300;
/// The highest loss of the internet in each hour.
#[rustfmt::skip]
const PEAK_LOSS: [f64; 24] = [
    0.01, 0.003, 0.003, 0.003, 0.003, 0.003, 0.003, 0.01, 0.03, 0.03, 0.03, 0.03,
    0.06, 0.06, 0.06, 0.06, 0.06, 0.1, 0.2, 0.4, 0.4, 0.4, 0.3, 0.1,
];
/// The loss is drawn this often, and changes steadily in between.
const LOSS_EVERY_S: usize = 300;
/// How many faults of each kind there are between 8:00 and 22:00, and how many seconds each lasts.
const POLICINGS: (usize, Range<usize>) = (3, 600..1_200);
const CUTS: (usize, Range<usize>) = (6, 5..120);
const OUTAGES: (usize, Range<usize>) = (1, 600..601);

/// One second.
#[derive(Debug, Clone, Copy)]
pub struct Moment {
    /// By mode.
    pub rooms: [u32; 3],
    pub internet_loss: f64,
    /// What the internet and the line carry, in bit/s; 0 while it is down.
    pub limits_bps: [f64; 2],
}

/// All seconds of the day.
pub fn day(seed: u64) -> Vec<Moment> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut knot = |at: usize| {
        let peak = PEAK_LOSS[at * LOSS_EVERY_S / 3_600 % 24];
        LEAST_LOSS + (peak - LEAST_LOSS) * rng.random::<f64>().powi(2)
    };
    let knots: Vec<f64> = (0..=DAY_S / LOSS_EVERY_S).map(&mut knot).collect();
    let moment = |second: usize| {
        let (at, part) = (
            second / LOSS_EVERY_S,
            (second % LOSS_EVERY_S) as f64 / LOSS_EVERY_S as f64,
        );
        Moment {
            rooms: [0; 3],
            internet_loss: knots[at] + (knots[at + 1] - knots[at]) * part,
            limits_bps: [INTERNET_BPS, LINE_BPS],
        }
    };
    let mut day: Vec<Moment> = (0..DAY_S).map(moment).collect();
    for (hour, rooms) in (FIRST_HOUR..).zip(ROOMS) {
        for mode in (0..3).flat_map(|mode| (0..rooms[mode]).map(move |_| mode)) {
            let start = hour * 3_600 + LESSON_S.start + rng.random_range(0..300);
            let end = hour * 3_600 + LESSON_S.end - rng.random_range(0..300);
            day[start..end]
                .iter_mut()
                .for_each(|it| it.rooms[mode] += 1);
        }
    }
    for (net, bps, (count, seconds)) in [
        (0, POLICED_BPS, POLICINGS),
        (0, 0.0, CUTS),
        (1, 0.0, OUTAGES),
    ] {
        for _ in 0..count {
            let start = rng.random_range(8 * 3_600..22 * 3_600);
            let end = start + rng.random_range(seconds.clone());
            day[start..end]
                .iter_mut()
                .for_each(|it| it.limits_bps[net] = bps);
        }
    }
    day
}
