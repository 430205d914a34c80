//! The edge of a viewer fails: how long the viewer gets nothing new.

use std::time::Duration;

use longspan_command::{Failure, Outcome};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    Args, PATH, ROOM, TIMEOUT,
    edges::Edges,
    fault_time,
    publisher::Publishing,
    viewer::{SILENCE_TIMEOUT, ShownTag, Viewer},
};
use crate::report::Distribution;

/// Viewers that may start at the second edge, because the first one is slow, before the run fails.
const MAX_ATTEMPTS: u32 = 5;
/// How long the viewer is checked after the fault.
const CHECK_AFTER: Duration = Duration::from_secs(1);

/// Runs all trials.
pub(super) async fn run(args: &Args, edges: &Edges) -> Outcome<Value> {
    let (second, lost) = (edges.len() - 2, edges.len() - 1);
    let (mut gap, mut order) = (Distribution::new(), OrderCheck::default());
    let mut not_at_key = 0;
    let publishing = Publishing::start(edges.users(0)?, edges.rtmp(0)).await?;
    let warm = match args.warm {
        true => Some(keep_warm(edges, second)?),
        false => None,
    };
    for trial in 0..args.trials {
        let (mut viewer, mut last) = start_viewer(args, edges, [lost, second]).await?;
        order.reset();
        let fault_at = Instant::now() + fault_time(args.seed, trial);
        while Instant::now() < fault_at {
            last = viewer.next_within(TIMEOUT).await?;
            order.count(&last);
        }
        let fault = edges.fault(args.fault, lost);
        edges.testbed.inject(&fault).await?;
        let took = loop {
            let tag = viewer.next_within(TIMEOUT).await?;
            order.count(&tag);
            if tag.edge == 1 {
                break tag.at.saturating_duration_since(last.at);
            }
            // Packets in flight still arrive.
            last = tag;
        };
        eprintln!("{} of {}: {took:.0?}", trial + 1, args.trials);
        gap.record(took);
        let over = Instant::now() + CHECK_AFTER;
        edges.testbed.repair(&fault).await?;
        while Instant::now() < over {
            order.count(&viewer.next_within(TIMEOUT).await?);
        }
        not_at_key += viewer.not_at_key;
    }
    drop((warm, publishing));
    Ok(json!({
        "second_edge": if args.warm { "warm" } else { "cold" },
        "silence_ms": SILENCE_TIMEOUT.as_millis() as u64,
        "gap_ms": gap.json(),
        "backwards": order.backwards,
        "not_at_key": not_at_key,
    }))
}

/// Starts a viewer that knows two edges and receives from the first. Returns the first tag as well.
async fn start_viewer(
    args: &Args,
    edges: &Edges,
    [first, second]: [usize; 2],
) -> Outcome<(Viewer, ShownTag)> {
    let (users, hosts) = (
        edges.users(first)?,
        [first, second].map(|at| edges.http(at)),
    );
    for _ in 0..MAX_ATTEMPTS {
        if !args.warm {
            edges.wait_cold(second, ROOM).await?;
        }
        // The edge has just been restarted. A viewer that knows no other edge waits until it delivers.
        Viewer::new(users, &hosts[..1], PATH)
            .next_within(TIMEOUT)
            .await?;
        let mut viewer = Viewer::new(users, &hosts, PATH);
        let tag = viewer.next_within(TIMEOUT).await?;
        if tag.edge == 0 {
            return Ok((viewer, tag));
        }
    }
    let host = &hosts[0];
    Err(Failure::failed(format!(
        "{host} did not start delivering within {SILENCE_TIMEOUT:?}, {MAX_ATTEMPTS} times in a row"
    )))
}

/// Another viewer keeps the stream at an edge until the returned set is dropped.
fn keep_warm(edges: &Edges, at: usize) -> Outcome<tokio::task::JoinSet<()>> {
    let mut other = Viewer::new(edges.users(at)?, &[edges.http(at)], PATH);
    let mut task = tokio::task::JoinSet::new();
    task.spawn(async move {
        loop {
            other.next().await;
        }
    });
    Ok(task)
}

/// Checks that the timestamps of pictures rise.
#[derive(Default)]
pub(super) struct OrderCheck {
    last: Option<u32>,
    /// Pictures whose timestamp was not higher than that of the picture before.
    pub(super) backwards: u64,
}

impl OrderCheck {
    /// Call this for each new viewer.
    pub(super) fn reset(&mut self) {
        self.last = None;
    }

    pub(super) fn count(&mut self, tag: &ShownTag) {
        if !tag.picture {
            return;
        }
        let backwards = self.last.is_some_and(|last| tag.timestamp <= last);
        self.backwards += u64::from(backwards);
        self.last = Some(tag.timestamp);
    }
}
