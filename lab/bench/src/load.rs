//! The load of a bench: one publisher whose frames have a time stamp, and subscribers that count them and measure
//! their latency.

use std::{
    collections::HashSet,
    ops::Range,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use longspan_command::{Failure, Outcome};
use longspan_proto::{
    ids::{NodeId, Region, TrackId},
    wire::{Frame, Start},
};
use longspan_relay::{
    forward::LocalEvent,
    node::{Handle, Publisher, Subscription},
    repair,
};
use tokio::{sync::watch, task::JoinSet, time::timeout};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::{
    cost::{Cost, Meter},
    frames::{self, Shape, Stamp},
    node_spec::ORIGIN,
    relay_chain::RelayChain,
    report::Distribution,
};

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

impl Load {
    pub fn shape(&self) -> Shape {
        Shape::uniform("video", self.fps, self.group, self.size)
    }
}

/// Time limit until a subscription has a path.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for the first frame of each subscriber.
pub const FIRST_FRAME_TIMEOUT: Duration = Duration::from_secs(20);
/// Frames that arrive later than this after the last one was sent count as lost.
pub const LATE_FRAME_TIMEOUT: Duration = Duration::from_secs(5);

pub fn track(stream: &str) -> TrackId {
    frames::track("bench", stream, "video")
}

/// Subscribes without a latency budget, so that late frames are measured and not dropped.
pub fn subscribe(handle: &Handle, track: TrackId) -> Subscription {
    let origin = NodeId::new(ORIGIN).expect("a name");
    handle.subscribe(track, origin, Start::Latest, Duration::ZERO)
}

/// Waits until all subscriptions have a path.
pub async fn subscribed(subscriptions: &mut [Subscription]) -> Outcome {
    for subscription in subscriptions {
        let first = timeout(SUBSCRIBE_TIMEOUT, subscription.next()).await;
        if !matches!(first, Ok(Some(LocalEvent::Path(_)))) {
            return Err(Failure::failed(format!(
                "the viewer cannot subscribe: {first:?}"
            )));
        }
    }
    Ok(())
}

/// `None` at the end of the track.
pub async fn next_frame(subscription: &mut Subscription) -> Option<Frame> {
    loop {
        if let LocalEvent::Frame { frame, .. } = subscription.next().await? {
            return Some(frame);
        }
    }
}

/// Counts the receivers that have received anything. Clones share the count.
#[derive(Clone, Default)]
pub struct Started(watch::Sender<u32>);

impl Started {
    pub fn add(&self) {
        self.0.send_modify(|count| *count += 1);
    }

    pub async fn wait(&self, expected: u32, limit: Duration) -> Outcome {
        let mut count = self.0.subscribe();
        let all = timeout(limit, count.wait_for(|count| *count >= expected)).await;
        all.map(drop).map_err(|_| {
            let count = *self.0.borrow();
            Failure::failed(format!(
                "{count} of {expected} subscribers received a frame within {limit:?}"
            ))
        })
    }
}

/// Publishes frames at a constant rate until it is dropped.
pub struct Source {
    began: Instant,
    sent: watch::Receiver<u64>,
    _task: AbortOnDropHandle<()>,
}

impl Source {
    pub fn start(publisher: Publisher, shape: Shape) -> Source {
        let began = Instant::now();
        let (sent_count, sent) = watch::channel(0);
        let task = tokio::spawn(shape.publish(publisher, move |_| {
            sent_count.send_modify(|count| *count += 1);
            began.elapsed()
        }));
        Source {
            began,
            sent,
            _task: AbortOnDropHandle::new(task),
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

/// What all subscribers received of the measured frames.
#[derive(Default)]
pub struct Received {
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
    /// Of the relays, until the last frame had arrived or its time limit was over.
    pub cost: Cost,
}

/// Publishes at the first relay of a new chain, and measures what subscribers at the last one receive.
pub async fn measure(regions: &[Region], subscribers: u32, load: &Load) -> Outcome<Received> {
    let relays = RelayChain::start(regions, None, repair::Config::default()).await?;
    let origin = relays.origin().await?;
    let empty = relays.usage()?;
    eprintln!("connecting {subscribers} subscribers");
    let edges = relays.receivers(subscribers).await?;
    let source = Source::start(origin.handle.publish(track("load")), load.shape());
    let run = Arc::new(Run::default());
    let mut tasks = JoinSet::new();
    for edge in &edges {
        let subscription = subscribe(&edge.handle, track("load"));
        tasks.spawn(receive(subscription, source.began, run.clone()));
    }
    run.started.wait(subscribers, FIRST_FRAME_TIMEOUT).await?;

    eprintln!("measuring for {} s", load.seconds);
    // Half a second ahead, so that all subscribers know the range before it begins.
    let from = *source.sent.borrow() + u64::from(load.fps).div_ceil(2);
    let sent = u64::from(load.fps) * load.seconds;
    run.measured.get_or_init(|| from..from + sent);
    source.sent(from).await?;
    let (meter, began) = (Meter::start(empty, relays.usage()?), Instant::now());
    source.sent(from + sent).await?;
    let mut all = Received {
        took: began.elapsed(),
        ..Received::default()
    };
    let _deadline = AbortOnDropHandle::new(tokio::spawn(async move {
        tokio::time::sleep(LATE_FRAME_TIMEOUT).await;
        run.stop.cancel();
    }));
    while let Some(received) = tasks.join_next().await {
        let (latency, repeated) = received.map_err(Failure::failed)?;
        all.latency.add(&latency);
        all.repeated += repeated;
    }
    all.cost = meter.stop(relays.usage()?);
    all.delivered = all.latency.count();
    all.lost = sent * u64::from(subscribers) - all.delivered;
    Ok(all)
}

/// Shared by all subscribers.
#[derive(Default)]
struct Run {
    started: Started,
    /// The numbers of the frames that are measured.
    measured: OnceLock<Range<u64>>,
    stop: CancellationToken,
}

/// Runs until all measured frames have arrived, the track ends, or the run stops. Returns their latencies, and the
/// number of duplicates.
async fn receive(
    mut subscription: Subscription,
    began: Instant,
    run: Arc<Run>,
) -> (Distribution, u64) {
    let (mut latency, mut repeated, mut seen) = (Distribution::new(), 0, HashSet::new());
    let receiving = async {
        next_frame(&mut subscription).await?;
        run.started.add();
        loop {
            let stamp = Stamp::read(&next_frame(&mut subscription).await?.payload)?;
            let measured = run.measured.get().cloned().unwrap_or_default();
            if !measured.contains(&stamp.number) {
                continue;
            }
            match seen.insert(stamp.number) {
                true => latency.record(began.elapsed().saturating_sub(stamp.sent)),
                false => repeated += 1,
            }
            if latency.count() == measured.end - measured.start {
                return Some(());
            }
        }
    };
    run.stop.child_token().run_until_cancelled(receiving).await;
    (latency, repeated)
}
