//! Subscriptions of peers: served, kept waiting, or refused with the reason.

use std::time::Duration;

use longspan_proto::{
    ids::Position,
    wire::{Budget, EndReason, GroupHeader, Message, Priority, Role, Start, Subscribe},
};
use longspan_topology::link::Event;

use super::{
    super::Headroom,
    Input, LocalKey, Output, PeerKey, StreamKey, TestCore, frame,
    link_events::{WHY, between, link},
    nodes, track, with_upstream,
};

#[test]
fn a_subscription_that_would_close_a_loop_is_refused() {
    let mut core = TestCore::new();
    let a = core.peer(1, "a");
    core.peer(2, "up");
    for (id, path, crossed) in [
        (0, &["up"][..], &["me", "a"][..]),
        (1, &["up", "me"], &["a"]),
        (2, &["up", "x"], &["x", "a"]),
    ] {
        core.peer_subscribes(a, id, path, crossed);
        assert_eq!(core.ends(), [(1, id, EndReason::Loop)]);
    }
    assert_eq!(core.forwarder.stats().tracks, 0);
}

#[test]
fn a_node_on_the_tracks_path_is_refused() {
    let mut core = TestCore::new();
    let a = core.peer(1, "a");
    let up = core.peer(2, "up");
    core.subscribe(1, "up");
    core.ok(up, 0, &["origin", "a", "up"]);
    core.outputs();
    core.peer_subscribes(a, 0, &["up", "origin"], &["a"]);
    assert_eq!(core.ends(), [(1, 0, EndReason::Loop)]);
}

#[test]
fn a_waiting_node_that_is_on_the_confirmed_path_is_refused() {
    let mut core = TestCore::new();
    let a = core.peer(1, "a");
    let b = core.peer(2, "b");
    let up = core.peer(3, "up");
    core.peer_subscribes(b, 0, &["up", "origin"], &["b"]);
    core.peer_subscribes(a, 0, &["up", "origin"], &["x", "a"]);
    core.outputs();
    core.ok(up, 0, &["origin", "x", "up"]);
    let messages = core.messages();
    assert!(
        matches!(&messages[0], (2, Message::Ok(ok)) if ok.chain == nodes(&["origin", "x", "up", "me"]))
    );
    assert!(matches!(&messages[1], (1, Message::End(end)) if end.reason == EndReason::Loop));
    assert_eq!(messages.len(), 2);
}

#[test]
fn two_nodes_that_ask_each_other_both_refuse() {
    let mut core = TestCore::new();
    let a = core.peer(1, "a");
    core.routes(&[&["a", "origin"]]);
    core.subscribe(1, "origin");
    core.peer_subscribes(a, 0, &["origin"], &["a"]);
    assert_eq!(core.ends(), [(1, 0, EndReason::Loop)]);
}

#[test]
fn the_hop_limit_counts_the_nodes_between_the_ends() {
    let mut core = TestCore::new();
    let a = core.peer(1, "a");
    core.peer(2, "up");
    // Between `edge` and `origin`: seven, a, me, up.
    let crossed = ["edge", "s", "t", "u", "v", "w", "x", "y", "a"];
    core.peer_subscribes(a, 0, &["up", "origin"], &crossed);
    assert_eq!(core.ends(), [(1, 0, EndReason::TooManyHops)]);
    core.peer_subscribes(a, 1, &["up", "origin"], &["edge", "x", "y", "a"]);
    assert_eq!(core.ends(), []);
    // If the track is here already, its actual path counts, not the requested one.
    let (mut core, up) = with_upstream();
    let a = core.peer(2, "a");
    core.receive(
        up,
        Message::Update(longspan_proto::wire::Update {
            id: 0,
            chain: nodes(&["origin", "p", "q", "r", "s", "up"]),
        }),
    );
    core.peer_subscribes(a, 0, &["up"], &["edge", "w", "x", "y", "a"]);
    assert_eq!(core.ends(), [(2, 0, EndReason::TooManyHops)]);
    core.peer_subscribes(a, 1, &["up"], &["edge", "x", "y", "a"]);
    assert_eq!(core.ends(), []);
}

#[test]
fn refusals_name_the_limit() {
    let mut core = TestCore::with(|config| {
        config.limits.subscriptions_per_peer = 1;
        config.limits.tracks = 1;
    });
    let a = core.peer(1, "a");
    core.publish("video");
    core.peer_subscribes(a, 0, &[], &["a"]);
    core.outputs();
    core.peer_subscribes(a, 1, &[], &["a"]);
    let messages = core.messages();
    let (1, Message::End(end)) = &messages[0] else {
        panic!("{messages:?}");
    };
    assert_eq!(end.reason, EndReason::Limit);
    assert!(end.message.contains("1 subscriptions"), "{}", end.message);
    // The limit is one track.
    let mut core = TestCore::with(|config| config.limits.tracks = 1);
    let a = core.peer(1, "a");
    core.publish("audio");
    core.peer_subscribes(a, 0, &["a2"], &["a"]);
    assert_eq!(core.ends(), [(1, 0, EndReason::Limit)]);
}

#[test]
fn an_unknown_track_is_not_found_at_its_origin_and_unreachable_elsewhere() {
    let mut core = TestCore::new();
    let a = core.peer(1, "a");
    core.peer_subscribes(a, 0, &[], &["a"]);
    core.peer_subscribes(a, 1, &["up"], &["a"]);
    assert_eq!(
        core.ends(),
        [(1, 0, EndReason::NotFound), (1, 1, EndReason::Unreachable)]
    );
}

#[test]
fn an_edge_forwards_nothing() {
    let mut core = TestCore::with(|config| config.role = Role::Edge);
    let a = core.peer(1, "a");
    let up = core.peer(2, "up");
    core.peer_subscribes(a, 0, &["up"], &["a"]);
    assert_eq!(core.ends(), [(1, 0, EndReason::Unreachable)]);
    core.subscribe(1, "up");
    core.ok(up, 0, &["up"]);
    core.outputs();
    core.peer_subscribes(a, 1, &[], &["a"]);
    assert_eq!(core.ends(), [(1, 1, EndReason::NotFound)]);
}

#[test]
fn waiting_subscriptions_time_out() {
    let mut core = TestCore::new();
    let a = core.peer(1, "a");
    let b = core.peer(2, "b");
    core.peer(3, "up");
    core.peer_subscribes(a, 0, &["up", "origin"], &["a"]);
    core.advance(Duration::from_millis(400));
    core.peer_subscribes(b, 0, &["up", "origin"], &["b"]);
    // Both wait for the same request.
    assert_eq!(core.subscriptions().len(), 1);
    core.advance(Duration::from_millis(349));
    assert_eq!(core.ends(), []);
    core.advance(Duration::from_millis(1));
    assert_eq!(core.ends()[0], (1, 0, EndReason::Timeout));
}

#[test]
fn old_frames_refuse_a_small_budget() {
    let (mut core, up) = with_upstream();
    core.open(up, 0, 0, 0, 0);
    core.input(Input::Frame {
        peer: up,
        stream: StreamKey(0),
        frame: frame(Priority::VideoKey, 10),
        age_us: 300_000,
    });
    let a = core.peer(2, "a");
    core.peer_subscribes_from(a, 0, &["up"], &["a"], Start::Latest, 299);
    assert_eq!(core.ends(), [(2, 0, EndReason::OverBudget)]);
    core.peer_subscribes_from(a, 1, &["up"], &["a"], Start::Latest, 300);
    core.peer_subscribes_from(a, 2, &["up"], &["a"], Start::Latest, 0);
    assert_eq!(core.ends(), []);
}

#[test]
fn a_start_is_answered_with_the_first_held_position() {
    let mut core = TestCore::new();
    let a = core.peer(1, "a");
    core.publish("video");
    for group in [4, 6] {
        core.publish_group("video", group);
        core.publish_frame("video", Priority::VideoKey, 10);
        core.publish_frame("video", Priority::VideoDelta, 10);
    }
    let at = |group, frame| Position { group, frame };
    for (id, (asked, first)) in [
        (at(4, 1), Some(at(4, 1))),
        (at(2, 7), Some(at(4, 0))),
        (at(5, 1), Some(at(6, 0))),
        (at(6, 2), Some(at(6, 2))),
        // A start beyond the cache does not skip the rest of group 6.
        (at(7, 0), Some(at(6, 2))),
    ]
    .into_iter()
    .enumerate()
    {
        core.outputs();
        core.peer_subscribes_from(a, id as u64, &[], &["a"], Start::At(asked), 0);
        let messages = core.messages();
        let (1, Message::Ok(ok)) = &messages[0] else {
            panic!("{messages:?}");
        };
        assert_eq!(ok.first, first, "{asked:?}");
    }
}

#[test]
fn repeated_subscriptions_use_no_more_memory() {
    let mut core = TestCore::new();
    let a = core.peer(1, "a");
    core.publish("video");
    core.publish_group("video", 0);
    core.publish_frame("video", Priority::VideoKey, 10);
    for id in 0..100_000 {
        core.peer_subscribes(a, id, &[], &["a"]);
        core.peer_unsubscribes(a, id);
        core.outputs();
    }
    assert_eq!(core.forwarder.stats().subscriptions, 0);
    assert!(
        core.forwarder.queued(a) < 1_000,
        "{}",
        core.forwarder.queued(a)
    );
    assert_eq!(core.transmitted(a), Vec::<String>::new());
}

#[test]
fn a_link_at_its_capacity_refuses_subscriptions() {
    let (mut core, _) = with_upstream();
    let a = core.peer(2, "a");
    let load = |core: &mut TestCore, sent_bps| {
        core.input(Input::Load {
            peer: a,
            sent_bps,
            capacity_bps: 200_000_000,
        });
    };
    load(&mut core, 190_000_000);
    assert_eq!(gets(&mut core, a, 0..1, 0), 1);
    load(&mut core, 189_000_001);
    subscribe_at(&mut core, a, 1, "other", 1_000_000);
    let messages = core.messages();
    let [(2, Message::End(end))] = &messages[..] else {
        panic!("{messages:?}");
    };
    assert_eq!((end.id, end.reason), (1, EndReason::OverCapacity));
    assert_eq!(
        end.message,
        "the link from me to a would be at 190.0 of 200.0 Mbit/s"
    );
    assert_eq!(
        core.forwarder.stats().subscriptions,
        2,
        "what is there stays"
    );
    assert_eq!(
        gets(&mut core, a, 2..3, 128_000),
        1,
        "audio is refused last"
    );
    load(&mut core, 150_000_000);
    subscribe_at(&mut core, a, 3, "other", 1_000_000);
    assert_eq!(core.ends(), []);
}

fn subscribe_at(core: &mut TestCore, peer: PeerKey, id: u64, name: &str, rate: u64) {
    let subscribe = Subscribe {
        id,
        track: track(name),
        path: nodes(&["up"]),
        crossed: nodes(&["a"]),
        start: Start::Latest,
        rate,
        budget_ms: 0,
        ticket: bytes::Bytes::new(),
    };
    core.receive(peer, Message::Subscribe(subscribe));
}

/// How many of a peer's simultaneous subscriptions with this rate are accepted.
fn gets(core: &mut TestCore, peer: PeerKey, ids: std::ops::Range<u64>, rate: u64) -> usize {
    let asked = ids.end - ids.start;
    for id in ids {
        subscribe_at(core, peer, id, &format!("t{id}"), rate);
    }
    let ends = core.ends();
    assert!(ends.iter().all(|(.., why)| *why == EndReason::OverCapacity));
    asked as usize - ends.len()
}

#[test]
fn simultaneous_subscriptions_are_accepted_up_to_the_capacity() {
    let mut core = TestCore::new();
    let a = core.peer(1, "a");
    core.peer(2, "up");
    let load = |core: &mut TestCore, sent_bps| {
        core.input(Input::Load {
            peer: a,
            sent_bps,
            capacity_bps: 200_000_000,
        });
    };
    load(&mut core, 0);
    assert_eq!(gets(&mut core, a, 0..300, 1_500_000), 126);
    // The measurement contains only the beginning.
    load(&mut core, 19_000_000);
    assert_eq!(gets(&mut core, a, 300..400, 1_500_000), 0);
    core.peer_unsubscribes(a, 0);
    assert_eq!(gets(&mut core, a, 400..500, 1_500_000), 1);
    load(&mut core, 189_000_000);
    assert_eq!(gets(&mut core, a, 500..600, 1_500_000), 0);
    load(&mut core, 186_000_000);
    assert_eq!(gets(&mut core, a, 600..700, 1_500_000), 2);
}

#[test]
fn a_relay_that_is_short_of_cpu_refuses_new_streams_and_ends_the_newest() {
    let mut core = TestCore::new();
    let a = core.peer(1, "a");
    let subscribe = |core: &mut TestCore, id, stream: &str, name| {
        let mut track = track(name);
        track.stream = stream.parse().unwrap();
        core.input(Input::Publish {
            track: track.clone(),
        });
        let subscribe = Subscribe {
            id,
            track,
            path: Vec::new(),
            crossed: nodes(&["a"]),
            start: Start::Latest,
            rate: 0,
            budget_ms: 0,
            ticket: bytes::Bytes::new(),
        };
        core.receive(a, Message::Subscribe(subscribe));
    };
    let ended = |core: &mut TestCore| -> Vec<u64> {
        let ends = core.ends();
        assert!(ends.iter().all(|(.., why)| *why == EndReason::OverCapacity));
        ends.iter().map(|(_, id, _)| *id).collect()
    };
    subscribe(&mut core, 0, "old", "video");
    core.advance(Duration::from_secs(30));
    subscribe(&mut core, 1, "first", "video");
    subscribe(&mut core, 2, "second", "video");
    core.input(Input::Headroom(Headroom::Grow(0.0)));
    subscribe(&mut core, 3, "second", "audio");
    subscribe(&mut core, 4, "third", "audio");
    subscribe(&mut core, 5, "@room", "log");
    // Later tracks do not make their streams newer.
    subscribe(&mut core, 10, "first", "audio");
    subscribe(&mut core, 11, "old", "audio");
    assert_eq!(ended(&mut core), [4]);

    for expected in [&[2, 3][..], &[1, 10], &[]] {
        core.input(Input::Headroom(Headroom::Shed(0.1)));
        assert_eq!(ended(&mut core), expected);
    }
    core.input(Input::Headroom(Headroom::Grow(1.0)));
    subscribe(&mut core, 6, "second", "video");
    subscribe(&mut core, 7, "second", "audio");
    subscribe(&mut core, 8, "first", "video");
    core.input(Input::Headroom(Headroom::Unlimited));
    subscribe(&mut core, 9, "first", "video");
    assert_eq!(ended(&mut core), [8]);
}

#[test]
fn a_backfill_is_accepted_over_a_full_link() {
    let (mut core, _) = with_upstream();
    let a = core.peer(2, "a");
    core.peer_subscribes(a, 0, &["up"], &["a"]);
    core.input(Input::Load {
        peer: a,
        sent_bps: 200_000_000,
        capacity_bps: 200_000_000,
    });
    subscribe_at(&mut core, a, 1, "video", 1_000_000);
    assert_eq!(core.ends(), []);
    core.peer_unsubscribes(a, 0);
    core.peer_unsubscribes(a, 1);
    subscribe_at(&mut core, a, 2, "video", 1_000_000);
    assert_eq!(core.ends(), [(2, 2, EndReason::OverCapacity)]);
}

#[test]
fn the_measured_rate_is_sent_with_a_subscription() {
    let (mut core, x, _) = between();
    for group in 4..=6 {
        core.advance(Duration::from_secs(1));
        let header = GroupHeader {
            subscription: 0,
            group,
            first_frame: 0,
            timestamp: group * 1_000_000,
            origin_time: 0,
            replay: false,
        };
        let stream = StreamKey(group);
        core.input(Input::GroupOpened {
            peer: x,
            stream,
            header,
        });
        core.input(Input::Frame {
            peer: x,
            stream,
            frame: frame(Priority::VideoKey, 125_000),
            age_us: 0,
        });
    }
    // The rate is measured over the groups in the cache.
    core.advance(Duration::from_millis(8_500));
    core.outputs();
    link(&mut core, x, Event::Suspect(WHY));
    let messages = core.messages().into_iter();
    let mut rates = messages.filter_map(|(_, message)| match message {
        Message::Subscribe(subscribe) => Some(subscribe.rate),
        _ => None,
    });
    let rate = rates.next().expect("another is asked");
    assert!((1_000_000..1_010_000).contains(&rate), "{rate}");
}

#[test]
fn the_loosest_budget_is_sent_upstream() {
    let (mut core, up) = (TestCore::new(), 1);
    let [up, a, b] = [core.peer(up, "up"), core.peer(2, "a"), core.peer(3, "b")];
    core.peer_subscribes_from(a, 0, &["up"], &["a"], Start::Latest, 300);
    core.ok(up, 0, &["up"]);
    core.outputs();
    let budgets = |core: &mut TestCore, budget_ms, id| {
        core.peer_subscribes_from(b, id, &["up"], &["b"], Start::Latest, budget_ms);
        let messages = core
            .messages()
            .into_iter()
            .filter_map(|(_, message)| match message {
                Message::Budget(budget) => Some(budget),
                _ => None,
            });
        messages.map(|b| (b.id, b.budget_ms)).collect::<Vec<_>>()
    };
    assert_eq!(budgets(&mut core, 200, 0), []);
    assert_eq!(budgets(&mut core, 1_000, 1), [(0, 1_000)]);
    assert_eq!(budgets(&mut core, 0, 2), [(0, 0)]);
    assert_eq!(budgets(&mut core, 1_000, 3), []);
}

#[test]
fn a_peer_may_loosen_its_budget() {
    let mut core = TestCore::new();
    let a = core.peer(1, "a");
    core.publish("video");
    core.peer_subscribes_from(a, 0, &[], &["a"], Start::Latest, 300);
    let late = |core: &mut TestCore, group| {
        core.publish_group("video", group);
        core.publish_frame("video", Priority::VideoKey, 10);
        core.advance(Duration::from_millis(400));
        core.publish_group("video", group + 1);
        core.publish_frame("video", Priority::VideoKey, 10);
        core.transmitted(a)
            .iter()
            .filter(|s| s.starts_with("open"))
            .count()
    };
    assert_eq!(late(&mut core, 0), 1);
    let budget_ms = 0;
    core.receive(a, Message::Budget(Budget { id: 0, budget_ms }));
    assert_eq!(late(&mut core, 2), 2);
    // A BUDGET for a subscription that has ended is ignored.
    core.receive(a, Message::Budget(Budget { id: 9, budget_ms }));
    assert_eq!(core.forwarder.stats().ignored, 1);
}

#[test]
fn a_publisher_knows_whether_anybody_subscribes() {
    let mut core = TestCore::new();
    let a = core.peer(1, "a");
    let demand = |core: &mut TestCore| {
        let outputs = core.outputs().into_iter();
        let demand = outputs.filter_map(|output| match output {
            Output::Demand {
                track: of,
                subscribed,
            } => {
                assert_eq!(of, track("video"));
                Some(subscribed)
            }
            _ => None,
        });
        demand.collect::<Vec<_>>()
    };
    core.publish("video");
    assert!(demand(&mut core).is_empty());
    core.peer_subscribes(a, 0, &[], &["a"]);
    assert_eq!(demand(&mut core), [true]);
    core.subscribe(7, "me");
    core.peer_unsubscribes(a, 0);
    assert!(demand(&mut core).is_empty());
    core.input(Input::Unsubscribe { local: LocalKey(7) });
    assert_eq!(demand(&mut core), [false]);
    // The connection to the last subscriber breaks.
    core.peer_subscribes(a, 1, &[], &["a"]);
    core.input(Input::PeerDown { peer: a });
    assert_eq!(demand(&mut core), [true, false]);
}
