//! Predicts how one lesson fares on a link, with the FEC that [`policy::choose`] would give it.
//!
//! A block that loses packets is restored by its parity, or after one or more round trips. While it waits for longer than the
//! deadline allows, it and the frames behind it are late. Streams are blocks of one frame without parity.

use std::time::Duration;

use longspan_proto::wire::Priority;

use super::{
    Loss,
    policy::{self, ANSWER_SPREAD, LATE_RISK, Link, Mode, NOTICE, Need, Protection},
};
use crate::policy::{Media, Traffic};

/// The packets of one lesson, and how much more its link could carry. Busier links need less FEC.
const PACKETS_PER_S: f64 = 400.0;
const ROOM: f64 = 10.0;
/// The other links of a path take this part of the deadline.
const OTHER_LINKS: u32 = 8;
/// Round trips after which a block counts as repaired.
const ROUNDS: u32 = 8;
/// More loss brings more FEC in steps, which can predict less lateness. A link is no better than at these lower ratios.
const LOWER_LOSSES: [f64; 8] = [0.0025, 0.005, 0.01, 0.02, 0.04, 0.08, 0.16, 0.32];

// Fitted to `longspan-bench border --sim`, at RTTs of 40 to 240 ms and with 0.3 to 35 % loss.
/// Small symbols share packets, so only this share of their parity is lost independently.
const SMALL_PARITY_APART: f64 = 2.0 / 3.0;
/// An answer fails at least this often, relative to the loss ratio: reports are lost too.
const ANSWER_FAILS: f64 = 0.06;
/// The share of a block's time that passes before a deficit of its parity shows.
const DEFICIT_SHOWS: f64 = 0.75;

/// What a forecast depends on.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Conditions {
    /// What the link loses.
    pub loss: Loss,
    /// Its round trip.
    pub rtt: Duration,
    /// It can use FEC, which a link on TCP cannot.
    pub has_fec: bool,
}

/// What a link does to one kind of traffic.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Forecast {
    /// The share of frames that packet loss makes late, 0 … 1.
    pub late: f64,
    /// The bytes that are sent, relative to a link without loss.
    pub bytes: f64,
}

/// The tracks of a lesson.
struct Source {
    priority: Priority,
    frame_interval: Duration,
    records_per_s: f64,
    /// Bytes as records, relative to those on a stream.
    record_overhead: f64,
}

const VIDEO: Source = Source {
    priority: Priority::VideoDelta,
    frame_interval: Duration::from_micros(33_333),
    records_per_s: 300.0,
    record_overhead: 1.04,
};
const AUDIO: Source = Source {
    priority: Priority::Realtime,
    frame_interval: Duration::from_millis(20),
    records_per_s: 70.0,
    record_overhead: 1.15,
};

/// Records that are repaired together.
struct Block {
    records: usize,
    parity: usize,
    /// Other packets among its own.
    between: f64,
    protection: Protection,
}

impl Forecast {
    /// That of a link without packet loss.
    pub const LOSSLESS: Forecast = Forecast {
        late: 0.0,
        bytes: 1.0,
    };

    /// For a link that is part of a longer path.
    pub fn new(link: &Conditions, traffic: Traffic) -> Forecast {
        let deadline = traffic.deadline();
        Forecast::within(link, traffic, deadline - deadline / OTHER_LINKS)
    }

    /// For frames that may take this long on the link. If its delay is longer, those are late that any loss holds up.
    pub fn within(link: &Conditions, traffic: Traffic, time: Duration) -> Forecast {
        let at = |share| {
            let loss = Loss { share, ..link.loss };
            predict(&Conditions { loss, ..*link }, traffic, time)
        };
        let own = at(link.loss.share);
        let lower = LOWER_LOSSES.into_iter().filter(|it| *it < link.loss.share);
        Forecast {
            late: lower.map(|share| at(share).late).fold(own.late, f64::max),
            ..own
        }
    }
}

impl Conditions {
    /// How a lesson's frames cross the link.
    pub fn delivery(&self, traffic: Traffic) -> Mode {
        match self.has_fec {
            true => policy::choose(&self.link(), &need(traffic)).mode,
            false => Mode::Streams,
        }
    }

    fn link(&self) -> Link {
        Link {
            loss: self.loss,
            reordered: 0.0,
            rtt: self.rtt,
            packets_per_s: PACKETS_PER_S,
            room: ROOM,
            small_room: ROOM,
            second_path: None,
            copy_loss: 0.0,
        }
    }
}

fn source(traffic: Traffic) -> &'static Source {
    match traffic.media {
        Media::Video => &VIDEO,
        Media::Audio => &AUDIO,
    }
}

fn need(traffic: Traffic) -> Need {
    Need {
        priority: source(traffic).priority,
        is_discardable: false,
        deadline: traffic.mode.budget().max(policy::DEADLINE),
        age: Duration::ZERO,
        is_confined: false,
        is_conversation: false,
    }
}

fn predict(link: &Conditions, traffic: Traffic, time: Duration) -> Forecast {
    let (source, loss) = (source(traffic), link.loss);
    let has_fec = link.delivery(traffic) != Mode::Streams;
    let block = Block::new(&link.link(), traffic, has_fec);
    let Protection {
        gather,
        spread,
        slack,
        risk,
        is_small,
        ..
    } = block.protection;
    let apart = if is_small { SMALL_PARITY_APART } else { 1.0 };
    let parity = (block.parity as f64 * apart).ceil() as usize;
    let [damaged, unrestored] = [0, parity].map(|it| loss.risk(block.records, it, block.between));
    let missing = (loss.burst.round() as usize).clamp(1, block.records);

    let spare = time.saturating_sub(link.rtt / 2);
    let late_for = |least, range| late_time(least, range, spare, source.frame_interval);
    let mut late_s = (damaged - unrestored) * late_for(spread / 4, gather);
    let (parity_wait, range) = match (has_fec, block.parity) {
        (false, _) => (Duration::ZERO, NOTICE),
        (true, 0) => (Duration::ZERO, ANSWER_SPREAD),
        (true, _) => (spread, gather.mul_f64(DEFICIT_SHOWS) + ANSWER_SPREAD),
    };
    let (round, mut waiting) = (link.rtt + NOTICE, unrestored);
    for rounds in 1..=ROUNDS {
        let fails = match has_fec {
            false => loss.risk(missing, 0, 0.0),
            true if round * (rounds - 1) < slack => risk.max(ANSWER_FAILS * loss.share),
            true => LATE_RISK,
        };
        let repaired = if rounds < ROUNDS { 1.0 - fails } else { 1.0 };
        late_s += waiting * repaired * late_for(round * rounds + parity_wait, range);
        waiting *= fails;
    }
    let bytes = match has_fec {
        false => 1.0 / (1.0 - loss.share.min(0.9)),
        true => {
            let between = PACKETS_PER_S * ANSWER_SPREAD.as_secs_f64();
            let answer = missing + loss.extra(missing, risk, between);
            let repairs = block.parity as f64 + unrestored * answer as f64;
            source.record_overhead * (1.0 + repairs / block.records as f64)
        }
    };
    Forecast {
        // The late times of neighbouring blocks overlap.
        late: 1.0 - (-late_s.max(0.0) / gather.as_secs_f64()).exp(),
        bytes,
    }
}

impl Block {
    fn new(link: &Link, traffic: Traffic, has_fec: bool) -> Block {
        let source = source(traffic);
        let mut protection = policy::choose(link, &need(traffic)).protection;
        if !has_fec {
            protection.gather = source.frame_interval;
            (protection.spread, protection.max_parity) = (Duration::ZERO, 0.0);
        }
        let records = (source.records_per_s * protection.gather.as_secs_f64()).round();
        let allowance = records * protection.max_parity;
        let between = protection.packets_between(link, allowance);
        let records = (records as usize).max(1);
        let needed = link.loss.extra(records, protection.risk, between);
        Block {
            records,
            parity: needed.min(protection.parity_limit(allowance)),
            between,
            protection,
        }
    }
}

/// The seconds of media that are late, on average, if a frame waits for `least` and any part of `range`.
fn late_time(least: Duration, range: Duration, spare: Duration, frame: Duration) -> f64 {
    let waits = [1, 3, 5, 7].map(|eighths| least + range * eighths / 8);
    let late = waits.iter().filter_map(|wait| wait.checked_sub(spare));
    late.map(|late| (late + frame).as_secs_f64()).sum::<f64>() / waits.len() as f64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::Mode::{Broadcast, Interactive, Lecture};

    fn link(share: f64, rtt_ms: u64) -> Conditions {
        Conditions {
            loss: Loss { share, burst: 4.0 },
            rtt: Duration::from_millis(rtt_ms),
            has_fec: true,
        }
    }

    fn qualifies(link: &Conditions, traffic: Traffic) -> bool {
        Forecast::new(link, traffic).late <= traffic.allowed_late()
    }

    #[test]
    fn a_clean_link_delivers_everything_at_no_extra_cost() {
        for traffic in Traffic::ALL {
            let Forecast { late, bytes } = Forecast::new(&link(0.0, 600), traffic);
            assert_eq!((late, bytes), (0.0, 1.0), "{traffic:?}");
        }
    }

    #[test]
    fn a_conversation_suffers_first_and_a_broadcast_last() {
        let video = |mode| Media::Video.of(mode);
        let order = [
            Media::Audio.of(Interactive),
            video(Lecture),
            video(Broadcast),
        ];
        let results = |share| order.map(|it| qualifies(&link(share, 160), it));
        assert_eq!(results(0.0001), [true, true, true]);
        assert_eq!(results(0.02), [false, true, true]);
        assert_eq!(results(0.3), [false, false, true]);
    }

    #[test]
    fn without_fec_more_is_late() {
        let (udp, video) = (link(0.1, 80), Media::Video.of(Lecture));
        let tcp = Conditions {
            has_fec: false,
            ..udp
        };
        assert!(qualifies(&udp, video) && !qualifies(&tcp, video));
        assert!(Forecast::new(&udp, video).bytes > Forecast::new(&tcp, video).bytes);
    }

    #[test]
    fn any_measurement_gives_a_share_and_a_factor() {
        for (share, burst) in [(1.0, 1.0), (1.0, 32.0), (1e-9, 32.0), (0.5, 1.0)] {
            for (rtt_ms, traffic) in [0, 1, 3_600_000]
                .into_iter()
                .flat_map(|rtt| Traffic::ALL.map(|it| (rtt, it)))
            {
                let mut link = link(share, rtt_ms);
                link.loss.burst = burst;
                let Forecast { late, bytes } = Forecast::new(&link, traffic);
                let is_valid = (0.0..=1.0).contains(&late) && (1.0..200.0).contains(&bytes);
                assert!(is_valid, "{link:?}, {traffic:?}: {late}, {bytes}");
            }
        }
    }
}
