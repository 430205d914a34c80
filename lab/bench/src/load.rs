//! The load of a bench: one publisher whose frames have a time stamp, and subscribers that count them and measure
//! their latency.

use std::{
    collections::HashSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::{Buf, BufMut, BytesMut};
use longspan_clock::unix_micros;
use longspan_command::{Failure, Outcome};
use longspan_proto::{
    ids::{Generation, NodeId, Room, RoomName, Stream, Tenant, Track, TrackId},
    wire::{Flags, Frame, Priority, Start},
};
use longspan_relay::{
    forward::LocalEvent,
    node::{Handle, Publisher, Subscription},
};
use tokio::{
    sync::watch,
    task::{JoinHandle, JoinSet},
    time::MissedTickBehavior,
};

use super::{relay_chain::ORIGIN, report::Distribution};

/// The published track, and how long to measure.
#[derive(Debug, Clone, clap::Args)]
pub struct Load {
    /// Frames per second
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub fps: u32,
    /// Frame size, in bytes
    #[arg(long, default_value_t = 1_200, value_parser = clap::value_parser!(u32).range(16..=1_000_000))]
    pub size: u32,
    /// Frames per group; each group is one QUIC stream
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub group: u32,
    /// Measurement duration, in seconds
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=600))]
    pub seconds: u64,
}

/// Frame rate and sizes of a published track.
#[derive(Debug, Clone, Copy)]
pub struct FrameSizes {
    pub fps: u32,
    pub group: u32,
    /// Bytes of a group's first frame.
    pub key: u32,
    /// Bytes of each other frame.
    pub size: u32,
}

impl Load {
    pub fn frame_sizes(&self) -> FrameSizes {
        FrameSizes {
            fps: self.fps,
            group: self.group,
            key: self.size,
            size: self.size,
        }
    }
}

/// Bytes of a frame's send time, in µs since the run began, and its number.
const STAMP: usize = 16;
/// Time limit for the first frame of each subscriber.
const FIRST_FRAME_TIMEOUT: Duration = Duration::from_secs(20);
/// Frames that arrive later than this after the last one was sent count as lost.
const LATE_FRAME_TIMEOUT: Duration = Duration::from_secs(5);

pub fn track(stream: &str) -> TrackId {
    let room = RoomName {
        tenant: Tenant::default_tenant(),
        room: Room::new("bench").expect("a name"),
    };
    TrackId {
        room,
        stream: Stream::new(stream).expect("a name"),
        track: Track::new("video").expect("a name"),
        generation: Generation(1),
    }
}

/// Subscribes without a latency budget, so that late frames are measured and not dropped.
pub fn subscribe(handle: &Handle, track: TrackId) -> Subscription {
    let origin = NodeId::new(ORIGIN).expect("a name");
    handle.subscribe(track, origin, Start::Latest, Duration::ZERO)
}

/// Publishes frames at a constant rate until it is dropped.
pub struct Source {
    began: Instant,
    fps: u32,
    sent: watch::Receiver<u64>,
    task: JoinHandle<()>,
}

impl Source {
    pub fn start(publisher: Publisher, frame_sizes: FrameSizes) -> Source {
        let began = Instant::now();
        let (sent_count, sent) = watch::channel(0);
        let task = tokio::spawn(send(publisher, frame_sizes, began, sent_count));
        Source {
            began,
            fps: frame_sizes.fps,
            sent,
            task,
        }
    }

    /// Waits until `n` frames were sent.
    pub async fn sent(&self, n: u64) -> Outcome {
        let mut sent = self.sent.clone();
        let reached = sent.wait_for(|sent| *sent >= n).await;
        reached
            .map(|_| ())
            .map_err(|_| Failure::failed("the source ended early"))
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn send(
    publisher: Publisher,
    frame_sizes: FrameSizes,
    began: Instant,
    sent_count: watch::Sender<u64>,
) {
    let mut tick = tokio::time::interval(Duration::from_secs(1) / frame_sizes.fps);
    // After a delay the missing frames are sent at once: the rate is part of the measurement.
    tick.set_missed_tick_behavior(MissedTickBehavior::Burst);
    for n in 0u64.. {
        tick.tick().await;
        let timestamp = n * 1_000_000 / u64::from(frame_sizes.fps);
        let first = n % u64::from(frame_sizes.group) == 0;
        if first {
            publisher.group(n / u64::from(frame_sizes.group), timestamp, unix_micros());
        }
        let size = if first {
            frame_sizes.key
        } else {
            frame_sizes.size
        };
        let mut payload = BytesMut::zeroed(size as usize);
        let mut stamp = &mut payload[..STAMP];
        stamp.put_u64(began.elapsed().as_micros() as u64);
        stamp.put_u64(n);
        let priority = if first {
            Priority::VideoKey
        } else {
            Priority::VideoDelta
        };
        let flags = Flags {
            key: first,
            ..Flags::default()
        };
        publisher.frame(Frame {
            timestamp,
            flags,
            priority,
            payload: payload.freeze(),
        });
        sent_count.send_replace(n + 1);
    }
}

/// The frames that are measured: `from..until`, by number.
struct MeasuredRange {
    from: AtomicU64,
    until: AtomicU64,
}

/// What all subscribers received of the measured frames.
pub struct Received {
    /// Frames sent.
    pub sent: u64,
    /// Received frames of all subscribers, without duplicates.
    pub delivered: u64,
    /// Missing frames of all subscribers.
    pub lost: u64,
    /// Duplicates of all subscribers.
    pub repeated: u64,
    /// From publishing to receiving.
    pub latency: Distribution,
    /// Time in which the frames were sent.
    pub took: Duration,
}

/// Measures what all subscribers receive. Calls `on_boundary` when the measurement begins, and when the last
/// frame has arrived or its time limit is over.
pub async fn measure(
    source: &Source,
    load: &Load,
    subscriptions: Vec<Subscription>,
    mut on_boundary: impl FnMut() -> Outcome,
) -> Outcome<Received> {
    let range = Arc::new(MeasuredRange::default());
    let expected = subscriptions.len() as u64;
    let (receiving, mut first) = watch::channel(0u64);
    let (stop, stopped) = watch::channel(false);
    let receiving = Arc::new(receiving);
    let mut tasks = JoinSet::new();
    for subscription in subscriptions {
        let receiver = Receiver {
            subscription,
            range: range.clone(),
            began: source.began,
        };
        tasks.spawn(receiver.run(receiving.clone(), stopped.clone()));
    }
    let all = tokio::time::timeout(FIRST_FRAME_TIMEOUT, first.wait_for(|n| *n >= expected))
        .await
        .is_ok();
    if !all {
        let count = *first.borrow();
        return Err(Failure::failed(format!(
            "{count} of {expected} subscribers received a frame within {FIRST_FRAME_TIMEOUT:?}"
        )));
    }
    // Half a second ahead, so that all subscribers know the range before it begins.
    let from = *source.sent.borrow() + u64::from(source.fps).div_ceil(2);
    let until = from + u64::from(load.fps) * load.seconds;
    range.until.store(until, Ordering::Release);
    range.from.store(from, Ordering::Release);
    source.sent(from).await?;
    on_boundary()?;
    let began = Instant::now();
    source.sent(until).await?;
    let took = began.elapsed();
    let deadline = tokio::time::Instant::now() + LATE_FRAME_TIMEOUT;
    let sent = until - from;
    let mut received = Received {
        sent,
        delivered: 0,
        lost: 0,
        repeated: 0,
        latency: Distribution::new(),
        took,
    };
    loop {
        match tokio::time::timeout_at(deadline, tasks.join_next()).await {
            Ok(None) => break,
            Ok(Some(counts)) => received.add(&counts.map_err(Failure::failed)?),
            Err(_) => {
                stop.send_replace(true);
                while let Some(counts) = tasks.join_next().await {
                    received.add(&counts.map_err(Failure::failed)?);
                }
                break;
            }
        }
    }
    on_boundary()?;
    Ok(received)
}

impl Received {
    fn add(&mut self, counts: &ReceiverCounts) {
        self.delivered += counts.delivered;
        self.lost += self.sent - counts.delivered;
        self.repeated += counts.repeated;
        self.latency.add(&counts.latency);
    }
}

struct Receiver {
    subscription: Subscription,
    range: Arc<MeasuredRange>,
    began: Instant,
}

struct ReceiverCounts {
    delivered: u64,
    repeated: u64,
    latency: Distribution,
}

impl Receiver {
    /// Runs until all measured frames have arrived, the track ends, or `stopped`.
    async fn run(
        mut self,
        receiving: Arc<watch::Sender<u64>>,
        mut stopped: watch::Receiver<bool>,
    ) -> ReceiverCounts {
        let mut counts = ReceiverCounts {
            delivered: 0,
            repeated: 0,
            latency: Distribution::new(),
        };
        let mut seen_numbers = HashSet::new();
        let mut first = true;
        loop {
            let event = tokio::select! {
                event = self.subscription.next() => event,
                _ = stopped.wait_for(|stopped| *stopped) => return counts,
            };
            let Some(event) = event else { return counts };
            let LocalEvent::Frame { frame, .. } = event else {
                continue;
            };
            let now = self.began.elapsed().as_micros() as u64;
            if std::mem::take(&mut first) {
                receiving.send_modify(|n| *n += 1);
            }
            let mut stamp = frame.payload;
            if stamp.len() < STAMP {
                continue;
            }
            let (sent, n) = (stamp.get_u64(), stamp.get_u64());
            let (from, until) = self.range.get();
            if !(from..until).contains(&n) {
                continue;
            }
            if !seen_numbers.insert(n) {
                counts.repeated += 1;
                continue;
            }
            counts.delivered += 1;
            counts.latency.record_us(now.saturating_sub(sent));
            if counts.delivered == until - from {
                return counts;
            }
        }
    }
}

impl Default for MeasuredRange {
    /// No frame is measured yet.
    fn default() -> MeasuredRange {
        MeasuredRange {
            from: AtomicU64::new(u64::MAX),
            until: AtomicU64::new(u64::MAX),
        }
    }
}

impl MeasuredRange {
    /// `until` is stored first, so it is valid whenever `from` is.
    fn get(&self) -> (u64, u64) {
        let from = self.from.load(Ordering::Acquire);
        (from, self.until.load(Ordering::Acquire))
    }
}
