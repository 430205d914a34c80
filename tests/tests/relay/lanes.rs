//! A busy link on several connections and threads.

use std::{collections::BTreeSet, time::Duration};

use longspan_proto::wire::Start;
use longspan_relay::{forward::LocalEvent, node::Handle};
use longspan_tests::TIMEOUT;
use serde_json::Value;
use tokio::time::{Instant, interval};

use super::world::{World, frame, id, next, track};

const THREADS: usize = 3;
const TRACKS: usize = 40;
const FRAME_BYTES: usize = 200;

/// The first connection of the node's only link, then its lanes.
fn connections(node: &Handle) -> Vec<Value> {
    let debug = node.debug();
    let all = ["peers", "lanes"].map(|key| debug[key].as_array().unwrap().clone());
    all.concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_link_spreads_over_all_threads_without_a_missing_frame() {
    let world = World::chain_with(&["a", "b"], |mut config| {
        config.threads = THREADS;
        config.limits.lane_rate = 50_000;
        config
    })
    .await;
    let (a, b) = (world.handle("a"), world.handle("b"));
    let mut tracks = Vec::from_iter((0..TRACKS).map(|n| {
        let track = track(&format!("video-{n}"));
        let publisher = a.publish(track.clone());
        publisher.group(0, 0, 0);
        (
            publisher,
            b.subscribe(track, id("a"), Start::Latest, Duration::ZERO),
        )
    }));

    let is_spread = |node| {
        let all = connections(node);
        let threads = BTreeSet::from_iter(all.iter().map(|it| it["thread"].as_u64()));
        threads.len() == THREADS && all.iter().all(|it| it["need"] == "carrying")
    };
    let (mut ticks, deadline) = (
        interval(Duration::from_millis(50)),
        Instant::now() + TIMEOUT,
    );
    for sent in 0.. {
        ticks.tick().await;
        for (publisher, _) in &tracks {
            publisher.frame(frame(0, sent, FRAME_BYTES));
        }
        for (_, subscription) in &mut tracks {
            let mut event = next(subscription).await;
            if sent == 0 {
                assert!(matches!(event, LocalEvent::Group(_)), "{event:?}");
                event = next(subscription).await;
            }
            assert!(
                matches!(event, LocalEvent::Frame { index, .. } if index == sent),
                "{event:?}"
            );
        }
        if is_spread(a) && is_spread(b) {
            break;
        }
        assert!(Instant::now() < deadline, "{:#?}", connections(a));
    }
    assert_eq!(a.debug()["peers"].as_array().unwrap().len(), 1);
}
