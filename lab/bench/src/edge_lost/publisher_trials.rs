//! The edge of the publisher fails, and the publisher reconnects to another edge: how long that edge takes to
//! accept it, and when viewers elsewhere continue.

use std::{pin::pin, time::Duration};

use longspan_command::{Failure, Outcome};
use serde_json::{Value, json};
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, timeout},
};

use super::{
    Args, PATH, TIMEOUT,
    edges::Edges,
    fault_time,
    publisher::Publishing,
    viewer::{ShownTag, Viewer},
    viewer_trials::OrderCheck,
};
use crate::report::Distribution;

/// How long viewers are checked after the failed edge is back: its old stream must not appear.
const CHECK_AFTER: Duration = Duration::from_secs(1);
const EVENT_QUEUE: usize = 4_096;

/// Runs all trials. The publisher is in the first region and alternates between the edges of the first two.
pub(super) async fn run(args: &Args, edges: &Edges) -> Outcome<Value> {
    let (mut accepted, mut continued) = (Distribution::new(), Distribution::new());
    let mut publishing = Publishing::start(edges.users(0)?, edges.rtmp(0)).await?;
    let mut viewers = Viewers::start(edges)?;
    viewers.wait_for_new_stream().await?;
    for trial in 0..args.trials {
        let [lost, other] = [0, 1].map(|n| (trial as usize + n) % 2);
        viewers.check_for(fault_time(args.seed, trial)).await?;
        let fault = edges.fault(args.fault, lost);
        edges.testbed.inject(&fault).await?;
        let connection_lost = timeout(args.gives_up, publishing.broken());
        // With or without an error, the publisher tries the other edge now.
        let _ = viewers.check_while(connection_lost).await;
        let attempt = Instant::now();
        let mut next = Publishing::start(edges.users(0)?, edges.rtmp(other)).await?;
        let took = next.accepted - attempt;
        accepted.record(took);
        let started_at = viewers.wait_for_new_stream().await?;
        let key = next.first_key().await?;
        let waits: Vec<Duration> = started_at
            .iter()
            .map(|at| at.saturating_duration_since(key))
            .collect();
        eprintln!(
            "{} of {}: accepted after {took:.0?}, resumed after {waits:.0?}",
            trial + 1,
            args.trials
        );
        waits.iter().for_each(|took| continued.record(*took));
        // The failed edge comes back with its cached stream and the open connection of the publisher.
        edges.testbed.repair(&fault).await?;
        // It is ready once it delivers the stream.
        let mut probe = Viewer::new(edges.users(lost)?, &[edges.http(lost)], PATH);
        viewers.check_while(probe.next_within(TIMEOUT)).await?;
        viewers.check_for(CHECK_AFTER).await?;
        publishing = next;
    }
    drop(publishing);
    let backwards: u64 = viewers.orders.iter().map(|order| order.backwards).sum();
    Ok(json!({
        "viewers": viewers.orders.len(),
        "gives_up_ms": args.gives_up.as_millis() as u64,
        "accepted_ms": accepted.json(),
        "continued_ms": continued.json(),
        "backwards": backwards,
        "not_at_key": viewers.not_at_key,
    }))
}

/// All viewers, with a check that they show pictures in order.
struct Viewers {
    events: mpsc::Receiver<(usize, ShownTag, u64)>,
    orders: Vec<OrderCheck>,
    not_at_key: u64,
    _watching: JoinSet<()>,
}

impl Viewers {
    /// Starts a viewer in each region but the first two.
    fn start(edges: &Edges) -> Outcome<Viewers> {
        let (sender, events) = mpsc::channel(EVENT_QUEUE);
        let mut watching = JoinSet::new();
        let regions = 2..edges.len();
        for (n, at) in regions.clone().enumerate() {
            let mut viewer = Viewer::new(edges.users(at)?, &[edges.http(at)], PATH);
            let sender = sender.clone();
            watching.spawn(async move {
                loop {
                    let tag = viewer.next().await;
                    let not_at_key = std::mem::take(&mut viewer.not_at_key);
                    if sender.send((n, tag, not_at_key)).await.is_err() {
                        return;
                    }
                }
            });
        }
        Ok(Viewers {
            events,
            orders: regions.map(|_| OrderCheck::default()).collect(),
            not_at_key: 0,
            _watching: watching,
        })
    }

    /// Waits until all viewers show the first picture of a new publisher connection. Returns the times.
    async fn wait_for_new_stream(&mut self) -> Outcome<Vec<Instant>> {
        let mut started_at = vec![None; self.orders.len()];
        while started_at.iter().any(Option::is_none) {
            let (n, tag) = self.next().await?;
            if tag.new_stream {
                started_at[n].get_or_insert(tag.at);
            }
        }
        Ok(started_at.into_iter().flatten().collect())
    }

    /// Checks everything that viewers show for a while. Fails if they show nothing.
    async fn check_for(&mut self, time: Duration) -> Outcome {
        let until = Instant::now() + time;
        while Instant::now() < until {
            self.next().await?;
        }
        Ok(())
    }

    /// Checks everything that viewers show while `work` runs.
    async fn check_while<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            tokio::select! {
                done = &mut work => return done,
                Some(events) = self.events.recv() => { self.count(events); }
            }
        }
    }

    async fn next(&mut self) -> Outcome<(usize, ShownTag)> {
        let events = timeout(TIMEOUT, self.events.recv()).await;
        let events = events.ok().flatten();
        let events = events
            .ok_or_else(|| Failure::failed(format!("viewers received nothing for {TIMEOUT:?}")))?;
        Ok(self.count(events))
    }

    fn count(&mut self, (n, tag, not_at_key): (usize, ShownTag, u64)) -> (usize, ShownTag) {
        self.orders[n].count(&tag);
        self.not_at_key += not_at_key;
        (n, tag)
    }
}
