//! Congestion control of one connection (docs/decisions/congestion.md). Pure.
//!
//! Links belong to one operator and streams nearly always need less than they carry. So a connection starts at its
//! configured capacity, unpaced. Packet loss or a standing queue starts a test, and if that finds a bottleneck, packets
//! are paced just below it.
//!
//! * [`Sender`]: the window and the pacer of a connection, driven by QUIC's events.
//! * `samples`: delivery rate, loss and delay of consecutive parts of the traffic; `base`: the RTT without a queue.
//! * `estimator`: tests the link and estimates its capacity; `loss`: the loss that does not depend on the rate.
//! * `pacer`: spaces packets; `silence`: notices outages, and a path that drops large packets.
//! * [`direction`]: what a sender is told of its link, and what others are told of its findings.
//! * [`current_loss`]: the packet loss that routing counts on.
//! * [`health`]: the state of a link for its receiver and for operators; [`uplink`]: links that share a capacity;
//!   [`common_bottleneck`] finds one.
//!
//! Rates are in bit/s.

mod base;
pub mod common_bottleneck;
pub mod current_loss;
pub mod direction;
mod estimator;
pub mod health;
mod loss;
mod pacer;
mod samples;
mod silence;
pub mod uplink;

use std::time::Duration;

use bytes::Bytes;
use longspan_proto::time::Time;

use common_bottleneck::Passage;
use estimator::{Estimator, Path};
use pacer::Pacer;
use samples::Samples;
use silence::Silence;

/// The bounds of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The configured capacity of the link.
    pub capacity: u64,
    /// Bytes that may be in flight on a link that is not paced: a key frame with its audio.
    pub floor: u64,
}

/// A link with a configured capacity up to this is paced from the start. Faster links queue a key frame for a few ms.
pub const PACED_UP_TO: u64 = 100_000_000;
/// Video that has left the forwarding core can no longer be dropped. It lasts this long, within these bytes.
const VIDEO_AHEAD: (Duration, u64, u64) = (Duration::from_millis(40), 4 << 10, 64 << 10);
/// On a full link QUIC sends the packets of this long at once.
const BATCH: Duration = Duration::from_millis(15);
/// The window of a paced link allows at least this delay, so that a busy receiver does not slow it down.
const PACED_QUEUE: Duration = Duration::from_millis(50);
/// The share of the capacity at which traffic is paced. The rest drains queues, and covers IP and UDP headers.
const CRUISE: f64 = 0.93;
/// How long a receiver may hold back an acknowledgement.
const ACK_PATIENCE: Duration = Duration::from_millis(100);
/// Bytes of a full packet.
const PACKET: u64 = 1_452;

/// What is known of a link in the direction away from this node.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Estimate {
    /// The bottleneck that two tests have found.
    pub capacity: Option<u64>,
    /// The bottleneck drops packets without queueing them first.
    pub is_policer: bool,
    /// The rate at which packets are paced.
    pub pace: Option<u64>,
    /// The share of packets that are lost at any rate.
    pub random_loss: f64,
    /// A test is running.
    pub is_testing: bool,
    /// So many packets have just been lost that one will run.
    pub has_sudden_loss: bool,
    /// Large packets have not been acknowledged for some time.
    pub lacks_large_packets: bool,
    /// How many calls of [`Sender::prove`] have succeeded.
    pub proofs: u64,
    /// The fate of packets since the connection began, without those of tests.
    pub counts: health::Counts,
}

impl Estimate {
    /// The loss that FEC should answer, where QUIC's count includes congestion, which FEC would add to.
    pub fn loss_for_fec(&self) -> Option<f64> {
        (self.capacity.is_some() || self.is_testing || self.has_sudden_loss)
            .then_some(self.random_loss)
    }
}

/// The sending side of a connection. Call the `handle_…` functions in the order of QUIC's events. While
/// [`Sender::is_paced`], QUIC's packets go through [`Sender::enqueue`] and [`Sender::poll_packets`], and QUIC sends
/// [`Sender::poll_padding`] bytes that the peer discards.
#[derive(Debug)]
pub struct Sender {
    floor: u64,
    /// As of the last acknowledgement, and the bytes that were sent since, less those that were lost.
    in_flight: u64,
    samples: Samples,
    estimator: Estimator,
    pacer: Pacer,
    silence: Silence,
    passage: Passage,
    /// The time of the last update.
    updated: Time,
}

impl Sender {
    /// For a new connection.
    pub fn new(config: &Config) -> Sender {
        Sender {
            floor: config.floor,
            in_flight: 0,
            samples: Samples::default(),
            estimator: Estimator::new(config.capacity),
            pacer: Pacer::default(),
            silence: Silence::default(),
            passage: Passage::default(),
            updated: Time::ZERO,
        }
    }

    /// Sets the upper bound of the sending rate. `is_paced`: packets are paced at it even if no bottleneck is known.
    pub fn set_bound(&mut self, bound: u64, is_paced: bool) {
        self.estimator.set_bound(bound, is_paced);
    }

    /// Whether this machine is short of CPU time. Delay then says nothing about the link, and padding would add to the load.
    pub fn set_starved(&mut self, is_starved: bool) {
        self.estimator.is_starved = is_starved;
    }

    /// The share of this end's probes that are lost.
    pub fn set_probe_loss(&mut self, share: f64) {
        self.estimator.probe_loss = Some(share);
    }

    /// The bitrate of the tracks that the peer subscribes to, and whether further ones were refused lately.
    pub fn set_demand(&mut self, demand: u64, has_refused: bool) {
        (self.estimator.demand, self.estimator.has_refused) = (demand as f64, has_refused);
    }

    /// What became of the packets since the last call.
    pub fn take_passage(&mut self) -> Passage {
        std::mem::take(&mut self.passage)
    }

    /// The link's loss so far was caused by others of this node, which are slower now.
    fn start_over(&mut self) {
        self.samples.clear();
        self.estimator.start_over();
    }

    /// The packets travel inside a transport that holds the sender back instead of losing them.
    pub fn set_reliable(&mut self) {
        self.estimator.set_reliable();
    }

    /// Bytes that may be in flight.
    pub fn window(&self) -> u64 {
        let Some(base) = self.estimator.base_rtt() else {
            return self.floor;
        };
        let queue = estimator::allowed_queue(base);
        match self.estimator.pace() {
            // Lost packets count as in flight for 9/8 of a round trip, and so do those in the pacer.
            Some(rate) => {
                let queue = queue.max(PACED_QUEUE) + self.estimator.others_queue();
                bytes_in(base * 9 / 8 + queue + self.pacer.extra_wait(), rate) + 20 * PACKET
            }
            None => bytes_in(base + queue, self.estimator.bound()).max(self.floor),
        }
    }

    /// On a paced link, the bytes of video that may wait in QUIC beyond the window, and as many before QUIC.
    pub fn video_ahead(&self) -> Option<u64> {
        let (time, least, most) = VIDEO_AHEAD;
        Some(bytes_in(time, self.estimator.pace()?).clamp(least, most))
    }

    /// The window that QUIC is told. It fills that with up to ten packets at once, behind which audio waits in the pacer:
    /// 120 ms at 1 Mbit/s. So a link that is full is offered only a few at a time. Any other one needs the whole window,
    /// because QUIC derives its own pace from that.
    pub fn allowance(&self) -> u64 {
        let is_full = self.pacer.busy_for(self.updated) >= self.samples.smoothed_rtt();
        match self.estimator.pace().filter(|_| is_full) {
            _ if self.is_blocked() => 1,
            Some(rate) => {
                let batch = bytes_in(BATCH + self.pacer.extra_wait(), rate) + 2 * PACKET;
                self.window().min(self.in_flight + batch)
            }
            None => self.window(),
        }
    }

    /// Whether the pacer has enough packets. QUIC must then hold further ones back, so that it chooses by priority as
    /// late as possible.
    pub fn is_blocked(&self) -> bool {
        self.pacer.is_full()
    }

    /// QUIC has sent packets.
    pub fn handle_sent(&mut self, now: Time, bytes: u64) {
        self.in_flight += bytes;
        self.samples.sent(now, bytes);
        self.silence.sent(now, bytes);
    }

    /// A packet that was sent at `sent` is acknowledged. `rtt`: the smoothed RTT without the receiver's delay.
    pub fn handle_ack(&mut self, now: Time, sent: Time, bytes: u64, rtt: Duration) {
        if self.silence.acknowledged(sent, bytes) {
            self.handle_outage(now);
        }
        // For a single packet the difference is more precise while a queue drains.
        let least = rtt.min(now.saturating_since(sent));
        self.estimator.handle_rtt(now, least);
        let on_link = least.saturating_sub(self.pacer.extra_wait());
        self.samples.acknowledged(now, sent, bytes, [on_link, rtt]);
        let queue = on_link.saturating_sub(self.estimator.base_rtt().unwrap_or(on_link));
        self.passage.delivered += bytes;
        self.passage.queue = Some(self.passage.queue.map_or(queue, |least| least.min(queue)));
    }

    /// So many bytes are in flight after an acknowledgement.
    pub fn handle_in_flight(&mut self, now: Time, bytes: u64) {
        self.in_flight = bytes;
        self.update(now);
    }

    /// Packets are lost, the last of which was sent at `sent`.
    pub fn handle_loss(&mut self, sent: Time, bytes: u64) {
        self.in_flight = self.in_flight.saturating_sub(bytes);
        self.samples.lost(sent, bytes);
        self.passage.lost += bytes;
    }

    /// Probes are missing, too.
    fn handle_suspicion(&mut self) {
        self.silence.forget_large();
    }

    /// The link is down. What is lost now says nothing about its capacity, and a backlog will follow.
    pub fn handle_outage(&mut self, now: Time) {
        self.samples.clear();
        self.estimator.handle_outage(now);
        self.estimator.expect_backlog(now);
    }

    /// A queue has marked a packet that was sent at `sent` (ECN, RFC 3168).
    pub fn handle_mark(&mut self, sent: Time) {
        self.samples.marked(sent);
    }

    /// Evaluates complete samples and starts tests. To be called at [`Sender::poll_timeout`], and a few times a second.
    pub fn update(&mut self, now: Time) {
        while let Some(sample) = self.samples.poll(now) {
            self.estimator.handle_sample(now, &sample, &self.samples);
        }
        self.updated = now;
        let backlog = self.pacer.busy_for(now);
        self.estimator
            .update(now, backlog, self.samples.smoothed_rtt());
        let has_room = self.in_flight < self.window();
        self.estimator
            .advance_test(now, has_room, &mut self.samples);
    }

    /// Tests with padding whether the link carries `rate` for `duration`.
    pub fn prove(&mut self, now: Time, rate: u64, duration: Duration) {
        self.estimator.prove(now, rate as f64, duration);
    }

    /// Whether packets must go through the pacer.
    pub fn is_paced(&self) -> bool {
        self.estimator.pace().is_some() || !self.pacer.is_empty()
    }

    /// Takes a packet that QUIC has sent.
    pub fn enqueue(&mut self, now: Time, packet: Bytes) {
        let rate = self.estimator.pace().unwrap_or(self.estimator.bound());
        self.pacer.push(now, packet, rate, self.samples.newest());
    }

    /// Offers the packets that are due to `send`, until it returns false.
    pub fn poll_packets(&mut self, now: Time, mut send: impl FnMut(&Bytes) -> bool) {
        while let Some((sample, bytes)) = self.pacer.pop(now, &mut send) {
            self.samples.departed(now, sample, bytes);
        }
    }

    /// Offers all packets that wait to `send`, when the connection is closed.
    pub fn flush(&mut self, mut send: impl FnMut(&Bytes) -> bool) {
        while let Some(due) = self.pacer.due()
            && self.pacer.pop(due, &mut send).is_some()
        {}
    }

    /// The bytes that a test lacks now.
    pub fn poll_padding(&self, now: Time) -> u64 {
        let rate = self.estimator.padded_rate(now);
        rate.map_or(0, |rate| self.pacer.unused(now, rate))
    }

    /// When packets, padding or the result of a test are due.
    pub fn poll_timeout(&self, now: Time) -> Option<Time> {
        let test = match self.estimator.padded_rate(now) {
            Some(_) => Some(now + Duration::from_millis(1)),
            None => (self.estimator.is_testing()).then(|| now + Duration::from_millis(10)),
        };
        self.pacer.due().or(test)
    }

    /// What is known of the link.
    pub fn estimate(&self) -> Estimate {
        let patience = self.samples.smoothed_rtt() * 9 / 8 + ACK_PATIENCE;
        Estimate {
            has_sudden_loss: self.samples.has_sudden_loss(),
            lacks_large_packets: self.silence.lacks_large(self.updated, patience),
            ..self.estimator.estimate()
        }
    }

    fn path(&self) -> Path {
        self.estimator.path()
    }

    fn inherit(&mut self, now: Time, path: Path) {
        self.estimator.inherit(now, path);
    }
}

fn bytes_in(time: Duration, rate: f64) -> u64 {
    (rate / 8.0 * time.as_secs_f64()) as u64
}

fn time_for(bytes: u64, rate: f64) -> Duration {
    Duration::from_secs_f64(8.0 * bytes as f64 / rate)
}
