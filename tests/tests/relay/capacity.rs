//! The capacity of links in the route table.

use std::time::Duration;

use longspan_proto::{ids::Net, wire::Start};
use longspan_relay::quic::limits;
use longspan_tests::eventually;
use tokio::time::interval;

use super::world::{World, counted, frame, id, metrics, track};

#[tokio::test(flavor = "multi_thread")]
async fn a_link_is_bounded_by_the_capacity_in_the_table() {
    metrics();
    let names = ["a", "b"];
    let world = World::chain(&names).await;
    let subscribe = |name: &str| {
        let (track, origin) = (track(name), id("b"));
        let from = world.handle("a");
        from.subscribe(track, origin, Start::Latest, Duration::ZERO)
    };
    // 2 Mbit/s from b to a, until the test ends.
    let publisher = world.handle("b").publish(track("video"));
    let mut viewer = subscribe("video");
    tokio::spawn(async move { while viewer.next().await.is_some() {} });
    tokio::spawn(async move {
        let mut beat = interval(Duration::from_millis(20));
        for group in 1..u64::MAX {
            publisher.group(group, group * 1_000_000, 0);
            for index in 0..50 {
                beat.tick().await;
                publisher.frame(frame(group, index, 5_000));
            }
        }
    });
    let capacity_and_window = || {
        let peer = world.nodes["b"].peer("a").expect("it is connected");
        let number = |at: &str| peer.pointer(at).and_then(serde_json::Value::as_u64);
        (
            number("/capacity_bps").expect("a capacity"),
            number("/quic/congestion_window").expect("a window"),
        )
    };
    // The table names no capacity.
    let usual = || {
        let (capacity, window) = capacity_and_window();
        capacity == limits::LINK_CAPACITY && window > limits::INITIAL_WINDOW
    };
    eventually("the usual capacity counts", async || usual()).await;

    const SAID: u64 = 1_000_000;
    world.tell_with(&names, |name, routes| {
        if name == "b" {
            let link = (id("a"), Net::internet());
            routes.capacities.insert(link, SAID);
        }
    });
    let narrow = || {
        let (capacity, window) = capacity_and_window();
        capacity == SAID && window < limits::INITIAL_WINDOW
    };
    eventually("the running connection is bounded", async || narrow()).await;

    // Its track needs twice as much. Once that is measured, further video is refused.
    let refused = "longspan_rejected_total{reason=\"subscription_over_capacity\"}";
    eventually("the link is overloaded", async || {
        let peer = world.nodes["b"].peer("a").expect("it is connected");
        peer["sending"]["state"] == "congested"
    })
    .await;
    let mut viewers = Vec::new();
    eventually(refused, async || {
        // One that is admitted before the load is known gets a track of its own.
        let name = format!("screen-{}", viewers.len());
        let publisher = world.handle("b").publish(track(&name));
        publisher.group(1, 0, 0);
        publisher.frame(frame(1, 0, 100));
        viewers.push((subscribe(&name), publisher));
        counted(refused) >= 1.0
    })
    .await;

    world.tell(&names);
    eventually("the usual capacity counts again", async || usual()).await;
}
