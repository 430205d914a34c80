//! Sending: priorities, dropped groups, and notifications.

use std::time::Duration;

use bytes::Bytes;
use longspan_proto::{
    ids::Position,
    wire::{Message, Priority, Start, Subscribe},
};

use super::{Input, Output, PeerKey, TestCore, Transmit, node, track};

fn subscribe(core: &mut TestCore, peer: PeerKey, id: u64, name: &str, budget_ms: u32) {
    let subscribe = Subscribe {
        id,
        track: track(name),
        path: Vec::new(),
        crossed: vec![node("a")],
        start: Start::Latest,
        rate: 0,
        budget_ms,
        ticket: Bytes::new(),
    };
    core.receive(peer, Message::Subscribe(subscribe));
}

fn busy() -> (TestCore, PeerKey) {
    let mut core = TestCore::new();
    let a = core.peer(1, "a");
    for (id, name) in ["audio", "state", "video"].into_iter().enumerate() {
        core.publish(name);
        subscribe(&mut core, a, id as u64, name, 400);
    }
    core.outputs();
    (core, a)
}

/// The frames sent, as track numbers and groups.
fn order(core: &mut TestCore, peer: PeerKey) -> Vec<(u64, u64)> {
    let mut streams = std::collections::HashMap::new();
    let mut order = Vec::new();
    let now = core.now;
    while let Some(transmit) = core.forwarder.poll_transmit(now, peer) {
        match transmit {
            Transmit::Open { stream, header, .. } => {
                streams.insert(stream, (header.subscription, header.group));
            }
            Transmit::Frame { stream, .. } => order.push(streams[&stream]),
            _ => {}
        }
    }
    order
}

#[test]
fn frames_are_sent_by_priority() {
    let (mut core, a) = busy();
    for name in ["video", "state", "audio"] {
        core.publish_group(name, 0);
    }
    core.publish_frame("video", Priority::VideoKey, 10);
    core.publish_frame("video", Priority::VideoDelta, 10);
    core.publish_frame("state", Priority::State, 10);
    core.publish_frame("audio", Priority::Realtime, 10);
    core.publish_frame("audio", Priority::Realtime, 10);
    assert_eq!(
        order(&mut core, a),
        [(0, 0), (0, 0), (1, 0), (2, 0), (2, 0)]
    );
}

#[test]
fn newer_video_goes_first_and_audio_in_order() {
    let (mut core, a) = busy();
    for group in 0..2 {
        for (name, class) in [("video", Priority::VideoKey), ("audio", Priority::Realtime)] {
            core.publish_group(name, group);
            core.publish_frame(name, class, 10);
            core.publish_frame(name, class, 10);
        }
    }
    let expected = [
        (0, 0),
        (0, 0),
        (0, 1),
        (0, 1),
        (2, 1),
        (2, 1),
        (2, 0),
        (2, 0),
    ];
    assert_eq!(order(&mut core, a), expected);
}

#[test]
fn subscriptions_of_one_priority_alternate() {
    let mut core = TestCore::new();
    let a = core.peer(1, "a");
    for (id, name) in ["one", "two", "three"].into_iter().enumerate() {
        core.publish(name);
        subscribe(&mut core, a, id as u64, name, 0);
        core.publish_group(name, 0);
        for _ in 0..2 {
            core.publish_frame(name, Priority::VideoDelta, 10);
        }
    }
    let order: Vec<_> = order(&mut core, a).into_iter().map(|(id, _)| id).collect();
    assert_eq!(order, [0, 1, 2, 0, 1, 2]);
}

#[test]
fn ready_is_output_once_until_drained() {
    let (mut core, a) = busy();
    let ready = |core: &mut TestCore| {
        let outputs = core.outputs().into_iter();
        outputs
            .filter(|o| matches!(o, Output::Ready { .. }))
            .count()
    };
    core.publish_group("video", 0);
    for _ in 0..3 {
        core.publish_frame("video", Priority::VideoDelta, 10);
    }
    assert_eq!(ready(&mut core), 1);
    let now = core.now;
    assert!(core.forwarder.poll_transmit(now, a).is_some());
    core.publish_frame("video", Priority::VideoDelta, 10);
    assert_eq!(ready(&mut core), 0);
    while core.forwarder.poll_transmit(now, a).is_some() {}
    core.publish_frame("video", Priority::VideoDelta, 10);
    assert_eq!(ready(&mut core), 1);
}

#[test]
fn video_beyond_its_budget_is_dropped_until_the_next_group() {
    let (mut core, a) = busy();
    core.publish_group("video", 0);
    core.publish_frame("video", Priority::VideoKey, 10);
    assert_eq!(order(&mut core, a).len(), 1);
    core.publish_frame("video", Priority::VideoDelta, 10);
    core.advance(Duration::from_millis(400));
    // Still within the budget.
    assert_eq!(core.transmitted(a), ["frame 0"]);
    core.publish_frame("video", Priority::VideoDelta, 10);
    core.advance(Duration::from_micros(400_001));
    core.outputs();
    assert_eq!(core.transmitted(a), ["reset 0"]);
    let messages = core.messages();
    assert!(
        matches!(&messages[..], [(1, Message::GroupDropped(d))] if (d.id, d.group, d.from_frame) == (2, 0, 2)),
        "{messages:?}"
    );
    // The rest of the group is dropped; the next group is sent.
    core.publish_frame("video", Priority::VideoDelta, 10);
    assert_eq!(core.transmitted(a), Vec::<String>::new());
    core.publish_group("video", 1);
    core.publish_frame("video", Priority::VideoKey, 10);
    assert_eq!(core.transmitted(a), ["open 1 as 1 from 0", "frame 1"]);
    assert_eq!(core.forwarder.stats().groups_stale, 1);
}

#[test]
fn audio_state_and_tracks_without_a_budget_are_never_stale() {
    let (mut core, a) = busy();
    core.publish("late");
    subscribe(&mut core, a, 9, "late", 0);
    for (name, class) in [
        ("audio", Priority::Realtime),
        ("state", Priority::State),
        ("late", Priority::VideoDelta),
    ] {
        core.publish_group(name, 0);
        core.publish_frame(name, class, 10);
    }
    core.advance(Duration::from_secs(60));
    assert_eq!(order(&mut core, a).len(), 3);
}

#[test]
fn replayed_video_is_sent_until_there_is_a_newer_group() {
    let (mut core, _) = busy();
    core.publish_group("video", 0);
    core.publish_frame("video", Priority::VideoKey, 10);
    core.publish_frame("video", Priority::VideoDelta, 10);
    core.advance(Duration::from_secs(2));
    let b = core.peer(2, "b");
    core.peer_subscribes_from(b, 0, &[], &["b"], Start::Latest, 400);
    let now = core.now;
    assert!(core.forwarder.poll_transmit(now, b).is_some());
    assert!(core.forwarder.poll_transmit(now, b).is_some());
    core.publish_group("video", 1);
    core.publish_frame("video", Priority::VideoKey, 10);
    assert_eq!(
        core.transmitted(b),
        ["open 1 as 1 from 0", "frame 1", "reset 0"]
    );
}

#[test]
fn what_was_missed_in_an_outage_is_sent_in_order() {
    let (mut core, _) = busy();
    for group in 0..3 {
        core.publish_group("video", group);
        core.publish_frame("video", Priority::VideoKey, 10);
    }
    let b = core.peer(2, "b");
    core.peer_subscribes_from(b, 0, &[], &["b"], Start::At(Position::default()), 4_000);
    assert_eq!(order(&mut core, b), [(0, 0), (0, 1), (0, 2)]);
}

#[test]
fn the_whole_cache_is_sent_on_request_however_old() {
    let (mut core, _) = busy();
    for group in 0..3 {
        core.publish_group("video", group);
        core.publish_frame("video", Priority::VideoKey, 10);
    }
    core.advance(Duration::from_secs(2));
    let b = core.peer(2, "b");
    core.peer_subscribes_from(b, 0, &[], &["b"], Start::At(Position::default()), 400);
    assert_eq!(order(&mut core, b), [(0, 0), (0, 1), (0, 2)]);
}

#[test]
fn the_age_includes_the_time_in_the_cache() {
    let (mut core, a) = super::with_upstream();
    let b = core.peer(2, "b");
    core.peer_subscribes(b, 0, &["up"], &["b"]);
    core.open(a, 0, 0, 0, 0);
    core.frame(a, 0);
    core.advance(Duration::from_millis(30));
    let now = core.now;
    core.forwarder.poll_transmit(now, b);
    let Some(Transmit::Frame { age_us, .. }) = core.forwarder.poll_transmit(now, b) else {
        panic!("a frame");
    };
    assert_eq!(age_us, 31_000);
}

#[test]
fn the_end_is_sent_last() {
    let (mut core, a) = busy();
    core.publish_group("video", 0);
    core.publish_frame("video", Priority::VideoKey, 10);
    core.input(Input::Unpublish {
        track: track("video"),
    });
    assert_eq!(core.ends(), []);
    assert_eq!(
        core.transmitted(a),
        ["open 0 as 0 from 0", "frame 0", "finish 0"]
    );
    assert_eq!(core.ends().len(), 1);
}
