//! Cuts the traffic into samples by the time of sending, and measures what became of each.

use std::{collections::VecDeque, time::Duration};

use longspan_proto::time::Time;

/// A sample ends when it has lasted this long and has [`BYTES`], or after [`LONGEST`].
const SHORTEST: Duration = Duration::from_millis(100);
const BYTES: u64 = 48_000;
const LONGEST: Duration = Duration::from_millis(500);
/// The RTT is taken from packets after this, when a queue has had time to form.
const QUEUE_FORMS: Duration = Duration::from_millis(40);
/// Packets that are neither acknowledged nor lost after two round trips and this are ignored.
const PATIENCE: Duration = Duration::from_millis(500);

/// A sample that has lost this share, in at least so many bytes, has probably overloaded the link.
const SUDDEN_LOSS: (f64, u64) = (0.3, 12_000);

/// What became of the packets of one sample.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    pub id: u64,
    /// The rate at which they left.
    pub sent: f64,
    /// The rate at which they were acknowledged, not above what was sent and not lost.
    pub delivered: f64,
    /// Acknowledged and lost packets.
    pub packets: f64,
    /// The share of them that were lost.
    pub loss: f64,
    /// How often losses were declared.
    pub gaps: u64,
    /// Their least RTT, which bursts and jitter do not raise; `None`: too few packets.
    pub rtt: Option<Duration>,
    /// For a test: by how much the least RTT rose from its first quarter to its last, as a share of the time between.
    pub stretch: f64,
    /// A queue marked packets.
    pub is_marked: bool,
}

#[derive(Debug, Default)]
pub(super) struct Samples {
    open: VecDeque<Open>,
    next_id: u64,
    /// When the newest acknowledged packet was sent.
    acknowledged: Time,
    smoothed_rtt: Duration,
}

#[derive(Debug, Default)]
struct Open {
    id: u64,
    start: Time,
    /// Set in advance for a test.
    end: Option<Time>,
    last_sent: Time,
    sent: u64,
    acknowledged: u64,
    lost: u64,
    gaps: u64,
    packets: u32,
    departures: Train,
    /// Without the first packets, which meet less delay than the rest on any link.
    acks: Train,
    rtt: Option<Duration>,
    rtt_count: u32,
    /// The least RTT in each quarter of a test.
    quarters: [Option<Duration>; 4],
    is_marked: bool,
}

/// Bytes that are counted in batches.
#[derive(Debug, Default)]
struct Train {
    batches: u32,
    /// The time and the total after the first batch, the one before the last, and the last.
    first: (Time, u64),
    previous: (Time, u64),
    last: (Time, u64),
}

impl Samples {
    /// Starts a sample that lasts until `end`, however much is sent. Returns its id.
    pub fn start_test(&mut self, now: Time, end: Time) -> u64 {
        self.start(now, Some(end))
    }

    /// Discards the samples that are not complete.
    pub fn clear(&mut self) {
        self.open.clear();
    }

    pub fn smoothed_rtt(&self) -> Duration {
        self.smoothed_rtt
    }

    /// Whether a sample that is not complete has a [`SUDDEN_LOSS`].
    pub fn has_sudden_loss(&self) -> bool {
        let (share, bytes) = SUDDEN_LOSS;
        (self.open.iter()).any(|open| {
            open.lost >= bytes && open.lost as f64 > share * (open.lost + open.acknowledged) as f64
        })
    }

    /// The id of the sample that the last packet belongs to.
    pub fn newest(&self) -> u64 {
        self.next_id.saturating_sub(1)
    }

    fn start(&mut self, now: Time, end: Option<Time>) -> u64 {
        if let Some(last) = self.open.back_mut() {
            last.end = Some(last.end.unwrap_or(last.start + LONGEST).min(now));
        }
        self.open.push_back(Open {
            id: self.next_id,
            start: now,
            end,
            last_sent: now,
            ..Open::default()
        });
        self.next_id += 1;
        self.newest()
    }

    pub fn sent(&mut self, now: Time, bytes: u64) {
        let is_over = |last: &Open| {
            let age = now.saturating_since(last.start);
            let is_full = age >= LONGEST || age >= SHORTEST && last.sent >= BYTES;
            // Acknowledgements name packets by their time, so one instant belongs to one sample.
            now > last.last_sent && last.end.map_or(is_full, |end| end <= now)
        };
        if self.open.back().is_none_or(is_over) {
            self.start(now, None);
        }
        if let Some(last) = self.open.back_mut() {
            last.sent += bytes;
            last.last_sent = now;
        }
    }

    /// A packet has left the pacer.
    pub fn departed(&mut self, now: Time, id: u64, bytes: u64) {
        if let Some(open) = self.open.iter_mut().rev().find(|open| open.id == id) {
            open.departures.add(now, bytes);
        }
    }

    pub fn acknowledged(&mut self, now: Time, sent: Time, bytes: u64, rtts: [Duration; 2]) {
        let [rtt, smoothed] = rtts;
        self.acknowledged = self.acknowledged.max(sent);
        self.smoothed_rtt = smoothed.max(now.saturating_since(sent).min(2 * smoothed));
        let Some(open) = self.at(sent) else { return };
        open.acknowledged += bytes;
        open.packets += 1;
        if sent >= open.start + QUEUE_FORMS / 2 {
            open.acks.add(now, bytes);
        }
        if let Some(end) = open.end {
            let part = sent
                .saturating_since(open.start)
                .div_duration_f64(end.saturating_since(open.start));
            let (least, rtt) = (
                &mut open.quarters[((4.0 * part) as usize).min(3)],
                now.saturating_since(sent),
            );
            *least = Some(least.map_or(rtt, |least| least.min(rtt)));
        }
        if sent >= open.start + QUEUE_FORMS {
            open.rtt = Some(open.rtt.map_or(rtt, |least| least.min(rtt)));
            open.rtt_count += 1;
        }
    }

    pub fn lost(&mut self, sent: Time, bytes: u64) {
        if let Some(open) = self.at(sent) {
            open.lost += bytes;
            open.gaps += 1;
        }
    }

    pub fn marked(&mut self, sent: Time) {
        if let Some(open) = self.at(sent) {
            open.is_marked = true;
        }
    }

    fn at(&mut self, sent: Time) -> Option<&mut Open> {
        self.open.iter_mut().rev().find(|open| open.start <= sent)
    }

    /// The oldest sample, once the fate of its packets is known.
    pub fn poll(&mut self, now: Time) -> Option<Sample> {
        let (rtt, first) = (self.smoothed_rtt, self.open.front()?);
        let end = first.end.unwrap_or(first.start + LONGEST);
        // QUIC declares a loss 9/8 of a round trip after sending, once a later packet is acknowledged (RFC 9002 §6.1.2).
        let is_declared = self.acknowledged >= first.last_sent
            && now >= first.last_sent + rtt * 9 / 8 + Duration::from_millis(5);
        let is_known = is_declared || now >= end + 2 * rtt + PATIENCE;
        if now <= end || !is_known {
            return None;
        }
        self.open.pop_front().map(|open| open.finish(end))
    }
}

impl Open {
    fn finish(self, end: Time) -> Sample {
        let duration = end.saturating_since(self.start).max(QUEUE_FORMS);
        let all = (self.acknowledged + self.lost) as f64;
        let loss = self.lost as f64 / all.max(1.0);
        let average = 8.0 * all / duration.as_secs_f64();
        let sent = self.departures.rate(duration).unwrap_or(average);
        let arrived = sent * (1.0 - loss);
        Sample {
            id: self.id,
            sent,
            delivered: (self.acks.rate(duration)).map_or(arrived, |rate| rate.min(arrived)),
            packets: f64::from(self.packets) + self.lost as f64 / super::PACKET as f64,
            loss,
            gaps: self.gaps,
            rtt: self.rtt.filter(|_| self.rtt_count >= 6),
            stretch: match self.quarters {
                [Some(first), .., Some(last)] => last
                    .saturating_sub(first)
                    .div_duration_f64(duration * 3 / 4),
                _ => f64::INFINITY,
            },
            is_marked: self.is_marked,
        }
    }
}

impl Train {
    fn add(&mut self, now: Time, bytes: u64) {
        if self.batches == 0 || now > self.last.0 {
            self.batches += 1;
            self.previous = self.last;
        }
        self.last = (now, self.last.1 + bytes);
        if self.batches == 1 {
            self.first = self.last;
        }
    }

    /// The rate between the first batch and the one before the last, whose acknowledgement may have been delayed. `None`:
    /// they cover too little of the sample's duration.
    fn rate(&self, duration: Duration) -> Option<f64> {
        let span = self.previous.0.saturating_since(self.first.0);
        let bytes = self.previous.1.saturating_sub(self.first.1);
        (self.batches >= 4 && span >= duration / 2).then(|| 8.0 * bytes as f64 / span.as_secs_f64())
    }
}
