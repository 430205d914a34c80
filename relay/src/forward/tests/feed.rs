//! The caches: bounded, and losses are announced.

use std::time::Duration;

use longspan_proto::{
    ids::Position,
    wire::{End, EndReason, GroupDropped, Message, Ok, Priority, Start},
};

use super::{
    Input, LocalEvent, LocalKey, PeerKey, StreamKey, TestCore, dropped, nodes, with_upstream,
};

#[test]
fn the_oldest_groups_are_evicted_first_and_slow_receivers_notified() {
    let mut core = TestCore::with(|config| config.cache.track_bytes = 10_000);
    let a = core.peer(1, "a");
    core.publish("video");
    core.peer_subscribes(a, 5, &[], &["a"]);
    core.publish_group("video", 0);
    core.publish_frame("video", Priority::VideoKey, 1_000);
    assert_eq!(core.transmitted(a), ["open 0 as 0 from 0", "frame 0"]);
    core.outputs();
    for group in 1..12 {
        core.publish_group("video", group);
        core.publish_frame("video", Priority::VideoKey, 1_000);
        assert!(core.forwarder.stats().cache_bytes <= 10_000);
    }
    let messages = core.messages();
    assert!(
        matches!(&messages[0], (1, Message::GroupDropped(d)) if (d.id, d.group, d.from_frame) == (5, 0, 1)),
        "{messages:?}"
    );
    let sent = core.transmitted(a);
    assert_eq!(sent[0], "reset 0");
    // 10,000 bytes hold six groups of a frame and its overhead.
    assert_eq!(sent.iter().filter(|s| s.starts_with("frame")).count(), 6);
    assert_eq!(core.forwarder.stats().groups_evicted, 6);
}

#[test]
fn a_group_that_is_too_large_is_truncated() {
    let mut core = TestCore::with(|config| config.cache.track_bytes = 5_000);
    core.publish("video");
    core.subscribe(1, "me");
    core.publish_group("video", 0);
    for _ in 0..10 {
        core.publish_frame("video", Priority::VideoDelta, 1_000);
        assert!(core.forwarder.stats().cache_bytes <= 5_000);
    }
    assert_eq!(dropped(core.events()), [(0, 3)]);
    core.publish_group("video", 1);
    core.publish_frame("video", Priority::VideoKey, 1_000);
    let events = core.events();
    assert!(
        matches!(events[..], [LocalEvent::Group(_), LocalEvent::Frame { .. }]),
        "{events:?}"
    );
}

#[test]
fn the_memory_of_all_tracks_is_bounded() {
    let mut core = TestCore::with(|config| config.cache.node_bytes = 20_000);
    for n in 0..10 {
        let name = format!("t{n}");
        core.publish(&name);
        for group in 0..5 {
            core.publish_group(&name, group);
            for _ in 0..3 {
                core.publish_frame(&name, Priority::VideoDelta, 500);
                assert!(core.forwarder.stats().cache_bytes <= 20_000);
            }
        }
    }
    let groups = core.forwarder.tracks().iter().map(|t| t.groups).max();
    // Only newest groups are left.
    assert_eq!(groups, Some(1));
}

#[test]
fn endless_groups_leave_memory_to_other_tracks() {
    let mut core = TestCore::with(|config| {
        (config.cache.track_bytes, config.cache.node_bytes) = (10_000, 20_000);
    });
    for name in ["a", "b"] {
        core.publish(name);
        core.publish_group(name, 0);
        for _ in 0..20 {
            core.publish_frame(name, Priority::VideoDelta, 1_000);
        }
    }
    core.publish("video");
    core.subscribe(1, "me");
    for group in 0..3 {
        core.publish_group("video", group);
        for _ in 0..5 {
            core.publish_frame("video", Priority::VideoDelta, 500);
            assert!(core.forwarder.stats().cache_bytes <= 20_000);
        }
    }
    let events = core.events();
    let frames = events
        .iter()
        .filter(|e| matches!(e, LocalEvent::Frame { .. }));
    assert_eq!(frames.count(), 15, "{events:?}");
    // The truncated track continues with its next group.
    for name in ["a", "b"] {
        core.publish_group(name, 1);
        core.publish_frame(name, Priority::VideoKey, 1_000);
        let held = core
            .forwarder
            .track(&super::track(name))
            .and_then(|t| t.last);
        assert_eq!(held, Some(Position { group: 1, frame: 0 }));
    }
}

#[test]
fn old_groups_are_evicted_but_not_the_newest() {
    let mut core = TestCore::new();
    core.publish("video");
    for group in 0..3 {
        core.publish_group("video", group);
        core.publish_frame("video", Priority::State, 10);
        core.advance(Duration::from_secs(1));
    }
    let groups = |core: &TestCore| core.forwarder.stats().cache_groups;
    core.advance(Duration::from_millis(7_999));
    assert_eq!(groups(&core), 3);
    core.advance(Duration::from_millis(1));
    assert_eq!(groups(&core), 2);
    core.advance(Duration::from_secs(3_600));
    assert_eq!(groups(&core), 1);
    assert_eq!(core.forwarder.poll_timeout(), None);
    core.subscribe(1, "me");
    assert!(
        core.events()
            .iter()
            .any(|e| matches!(e, LocalEvent::Frame { group: 2, .. }))
    );
}

#[test]
fn frames_from_before_a_subscription_are_flagged_as_replay() {
    let mut core = TestCore::new();
    let a = core.peer(1, "a");
    core.publish("video");
    for group in 0..2 {
        core.publish_group("video", group);
        core.publish_frame("video", Priority::VideoKey, 10);
        core.publish_frame("video", Priority::VideoDelta, 10);
    }
    core.peer_subscribes(a, 0, &[], &["a"]);
    core.publish_frame("video", Priority::VideoDelta, 10);
    assert_eq!(
        core.transmitted(a),
        [
            "open 1 as 0 from 0 replay",
            "frame 0 replay",
            "frame 0 replay",
            "frame 0"
        ]
    );
}

#[test]
fn a_dropped_group_is_announced_with_or_without_a_stream() {
    let (mut core, up) = with_upstream();
    core.open(up, 0, 0, 0, 0);
    core.frame(up, 0);
    core.outputs();
    let mut drop = |group, from_frame| {
        let id = 0;
        core.receive(
            up,
            Message::GroupDropped(GroupDropped {
                id,
                group,
                from_frame,
            }),
        );
        dropped(core.events())
    };
    // Frames before the drop are still in flight.
    assert_eq!(drop(0, 2), []);
    // A group whose stream never appeared.
    assert_eq!(drop(1, 0), [(1, 0)]);
    core.frame(up, 0);
    assert_eq!(dropped(core.events()), [(0, 2)]);
}

#[test]
fn a_reset_group_is_given_up_after_four_seconds() {
    let (mut core, up) = with_upstream();
    core.open(up, 0, 0, 0, 0);
    core.frame(up, 0);
    let stream = StreamKey(0);
    core.input(Input::GroupReset { peer: up, stream });
    core.advance(Duration::from_millis(3_999));
    assert_eq!(dropped(core.events()), []);
    core.advance(Duration::from_millis(1));
    assert_eq!(dropped(core.events()), [(0, 1)]);
}

#[test]
fn a_track_published_here_is_served_here() {
    let mut core = TestCore::new();
    core.subscribe(1, "me");
    let events = core.events();
    assert!(matches!(events[..], [LocalEvent::End { .. }]), "{events:?}");
    core.publish("video");
    core.subscribe(2, "me");
    core.publish_group("video", 7);
    core.publish_frame("video", Priority::VideoKey, 10);
    core.publish_group("video", 8);
    core.input(Input::Unpublish {
        track: super::track("video"),
    });
    let kinds: Vec<String> = core.events().iter().map(|e| format!("{e:?}")).collect();
    let kinds: Vec<&str> = kinds
        .iter()
        .map(|e| e.split([' ', '(']).next().unwrap_or(""))
        .collect();
    assert_eq!(
        kinds,
        [
            "Path", "Group", "Frame", "GroupEnd", "Group", "GroupEnd", "End"
        ]
    );
    assert_eq!(core.forwarder.stats().tracks, 0);
    core.input(Input::Unsubscribe { local: LocalKey(2) });
}

/// Group 3 has one frame when its upstream is lost, and continues over another connection.
fn resumed() -> (TestCore, PeerKey) {
    let (mut core, up) = with_upstream();
    core.open(up, 0, 0, 3, 0);
    core.frame(up, 0);
    core.input(Input::PeerDown { peer: up });
    let again = core.peer(2, "up");
    core.ok(again, 0, &["up"]);
    core.outputs();
    (core, again)
}

#[test]
fn groups_wait_for_an_upstream_that_has_not_begun_to_serve() {
    let (mut core, up) = resumed();
    // The upstream still has more urgent frames to send.
    core.advance(Duration::from_secs(8));
    assert_eq!(dropped(core.events()), []);
    core.open(up, 0, 0, 3, 1);
    core.frame(up, 0);
    let events = core.events();
    assert!(
        matches!(
            events[..],
            [LocalEvent::Frame {
                group: 3,
                index: 1,
                ..
            }]
        ),
        "{events:?}"
    );
}

/// The upstream announces that it drops the rest of a group.
fn drop_from(core: &mut TestCore, up: PeerKey, group: u64, from_frame: u64) {
    let dropped = GroupDropped {
        id: 0,
        group,
        from_frame,
    };
    core.receive(up, Message::GroupDropped(dropped));
}

#[test]
fn frames_overtaken_by_the_announcement_of_a_drop_are_kept() {
    // For a resumed group, and for a new one.
    for (group, first) in [(3, 1), (4, 0)] {
        let (mut core, up) = resumed();
        drop_from(&mut core, up, group, first + 2);
        assert_eq!(dropped(core.events()), []);
        core.open(up, 0, 0, group, first);
        core.frame(up, 0);
        core.frame(up, 0);
        let events = core.events();
        let frames = events
            .iter()
            .filter(|e| matches!(e, LocalEvent::Frame { .. }));
        assert_eq!(frames.count(), 2, "{events:?}");
        assert_eq!(dropped(events), [(group, first + 2)]);
    }
}

#[test]
fn frames_missing_before_a_drop_are_given_up_after_four_seconds() {
    let (mut core, up) = resumed();
    drop_from(&mut core, up, 3, 3);
    core.advance(Duration::from_millis(3_999));
    assert_eq!(dropped(core.events()), []);
    core.advance(Duration::from_millis(1));
    assert_eq!(dropped(core.events()), [(3, 1)]);
}

#[test]
fn a_drop_after_a_reset_is_announced_at_once() {
    let (mut core, up) = resumed();
    core.open(up, 0, 0, 3, 1);
    core.frame(up, 0);
    let stream = StreamKey(0);
    core.input(Input::GroupReset { peer: up, stream });
    drop_from(&mut core, up, 3, 5);
    assert_eq!(dropped(core.events()), [(3, 2)]);
}

#[test]
fn a_group_that_a_serving_upstream_omits_is_given_up() {
    let (mut core, up) = resumed();
    core.open(up, 0, 0, 4, 0);
    core.advance(Duration::from_millis(3_999));
    assert_eq!(dropped(core.events()), []);
    core.advance(Duration::from_millis(1));
    assert_eq!(dropped(core.events()), [(3, 1)]);
}

#[test]
fn a_gap_that_another_stream_is_filling_does_not_end_the_group() {
    let mut core = TestCore::new();
    let (up, a) = (core.peer(1, "up"), core.peer(2, "a"));
    let start = |frame| Start::At(Position { group: 5, frame });
    core.peer_subscribes_from(a, 0, &["up"], &["a"], start(29), 0);
    core.ok(up, 0, &["up"]);
    // Group 5 continues late; a backfill is requested meanwhile.
    core.open(up, 1, 0, 6, 0);
    assert_eq!(core.subscriptions().last().map(|s| s.3), Some(start(0)));
    core.ok(up, 1, &["up"]);
    core.open(up, 2, 1, 5, 0);
    for _ in 0..27 {
        core.frame(up, 2);
    }
    // It arrives after all.
    core.open(up, 0, 0, 5, 29);
    for _ in 29..50 {
        core.frame(up, 0);
    }
    core.finish(up, 0);
    for _ in 27..50 {
        core.frame(up, 2);
    }
    core.finish(up, 2);
    let messages = core.messages();
    let dropped = |m: &(u64, Message)| matches!(m.1, Message::GroupDropped(_));
    assert!(!messages.iter().any(dropped), "{messages:?}");
    let sent = core.transmitted(a);
    assert_eq!(sent.iter().filter(|s| s.starts_with("frame")).count(), 21);
}

/// This node has the track from the middle of group 6 on; a peer subscribes from an earlier position.
fn asked_for_before() -> (TestCore, [PeerKey; 2]) {
    asked_for_before_from(5)
}

/// The same, from the second frame of this group on.
fn asked_for_before_from(group: u64) -> (TestCore, [PeerKey; 2]) {
    let mut core = TestCore::new();
    let [up, b, a] = [core.peer(1, "up"), core.peer(2, "b"), core.peer(3, "a")];
    let start = |group, frame| Start::At(Position { group, frame });
    core.peer_subscribes_from(b, 0, &["up"], &["b"], start(6, 1), 0);
    core.ok(up, 0, &["up"]);
    core.open(up, 0, 0, 6, 1);
    core.frame(up, 0);
    core.finish(up, 0);
    core.peer_subscribes_from(a, 0, &["up"], &["a"], start(group, 1), 0);
    assert_eq!(
        core.subscriptions().last().map(|s| s.3),
        Some(start(group, 0))
    );
    (core, [up, a])
}

#[test]
fn a_group_waits_for_its_beginning() {
    let (mut core, [up, a]) = asked_for_before();
    assert_eq!(core.transmitted(a), Vec::<String>::new());
    // The next one does not wait.
    core.open(up, 1, 0, 7, 0);
    assert_eq!(core.transmitted(a), Vec::<String>::new());
    core.frame(up, 1);
    assert_eq!(core.transmitted(a), ["open 7 as 0 from 0", "frame 0"]);
    core.ok(up, 1, &["up"]);
    // A later group of the backfill that arrives first does not end it.
    core.open(up, 17, 1, 7, 0);
    core.frame(up, 17);
    for group in [5, 6] {
        let stream = group + 10;
        core.open(up, stream, 1, group, 0);
        core.frame(up, stream);
        core.frame(up, stream);
        core.finish(up, stream);
    }
    let sent = core.transmitted(a);
    let opened: Vec<_> = sent.iter().filter(|s| s.starts_with("open")).collect();
    assert_eq!(
        opened,
        ["open 5 as 1 from 1 replay", "open 6 as 2 from 0 replay"]
    );
    let messages = core.messages();
    let over = |m: &(u64, Message)| matches!(&m.1, Message::Unsubscribe(over) if over.id == 1);
    assert!(messages.iter().any(over), "all is there: {messages:?}");
}

#[test]
fn a_backfill_may_consist_of_several_groups() {
    for first in [5, 3] {
        let (mut core, [up, a]) = asked_for_before_from(first);
        core.ok(up, 1, &["up"]);
        let mut sent = Vec::new();
        for group in first..=6 {
            core.open(up, group, 1, group, 0);
            for _ in 0..2 {
                sent.extend(core.transmitted(a));
                core.frame(up, group);
            }
            core.finish(up, group);
            sent.extend(core.transmitted(a));
        }
        let frames = sent.iter().filter(|s| s.starts_with("frame")).count();
        let all = 2 * (first..=6).count() - 1;
        assert_eq!(frames, all, "{sent:?}");
    }
}

#[test]
fn a_receiver_that_has_caught_up_fetches_nothing_more() {
    let mut core = TestCore::new();
    let [up, a] = [core.peer(1, "up"), core.peer(2, "a")];
    let start = Start::At(Position { group: 5, frame: 0 });
    core.peer_subscribes_from(a, 0, &["up"], &["a"], start, 0);
    core.ok(up, 0, &["up"]);
    for group in 5..8 {
        core.open(up, group, 0, group, 0);
        core.frame(up, group);
        core.finish(up, group);
        core.transmitted(a);
    }
    core.subscriptions();
    core.open(up, 8, 0, 8, 3);
    core.frame(up, 8);
    assert_eq!(core.subscriptions(), []);
    assert_eq!(core.transmitted(a), ["open 8 as 3 from 3", "frame 3"]);
}

#[test]
fn a_group_that_a_newer_one_overtook_is_not_announced_as_missing() {
    let (mut core, up) = with_upstream();
    core.open(up, 0, 0, 4, 0);
    core.frame(up, 0);
    core.open(up, 2, 0, 6, 0);
    core.frame(up, 2);
    let a = core.peer(2, "a");
    let start = Start::At(Position { group: 5, frame: 7 });
    core.peer_subscribes_from(a, 0, &["up"], &["a"], start, 0);
    let messages = core.messages();
    let ok = messages.iter().find_map(|(_, message)| match message {
        Message::Ok(ok) => Some(ok.first),
        _ => None,
    });
    assert_eq!(ok, Some(None), "{messages:?}");
}

#[test]
fn a_backfill_may_be_late() {
    let (mut core, [up, a]) = asked_for_before();
    // The request or its answer was lost, and retransmitted.
    core.advance(Duration::from_millis(2_900));
    assert_eq!(core.transmitted(a), Vec::<String>::new());
    core.ok(up, 1, &["up"]);
    for group in [5, 6] {
        core.open(up, group, 1, group, 0);
        core.frame(up, group);
        core.frame(up, group);
        core.finish(up, group);
    }
    let sent = core.transmitted(a);
    let opened: Vec<_> = sent.iter().filter(|s| s.starts_with("open")).collect();
    assert_eq!(
        opened,
        ["open 5 as 0 from 1 replay", "open 6 as 1 from 0 replay"]
    );
}

#[test]
fn frames_that_the_upstream_lacks_too_are_not_waited_for() {
    let (mut core, [up, a]) = asked_for_before();
    let first = Some(Position { group: 6, frame: 1 });
    let (id, chain) = (1, nodes(&["up"]));
    core.receive(up, Message::Ok(Ok { id, chain, first }));
    core.open(up, 16, 1, 6, 1);
    assert_eq!(core.transmitted(a)[0], "open 6 as 0 from 1 replay");
}

#[test]
fn a_failed_backfill_delays_nothing() {
    // Once for the backfill, once for the track.
    for (id, reason) in [(1, EndReason::Unreachable), (0, EndReason::Superseded)] {
        let (mut core, [up, a]) = asked_for_before();
        let (streams, message) = (1, String::new());
        core.receive(
            up,
            Message::End(End {
                id,
                reason,
                streams,
                message,
            }),
        );
        assert_eq!(core.transmitted(a)[0], "open 6 as 0 from 1 replay");
    }
}

/// A group has arrived, and the one after the next.
fn overtaken() -> (TestCore, PeerKey) {
    let (mut core, up) = with_upstream();
    for (stream, group) in [(0, 4), (1, 6)] {
        core.open(up, stream, 0, group, 0);
        core.frame(up, stream);
        core.finish(up, stream);
    }
    core.outputs();
    (core, up)
}

#[test]
fn an_overtaken_group_is_announced_as_lost_after_a_while() {
    let (mut core, _) = overtaken();
    core.advance(Duration::from_millis(3_999));
    assert_eq!(dropped(core.events()), []);
    core.advance(Duration::from_millis(1));
    assert_eq!(dropped(core.events()), [(5, 0)]);
}

#[test]
fn an_overtaken_group_may_arrive_late() {
    let (mut core, up) = overtaken();
    core.advance(Duration::from_secs(3));
    core.open(up, 2, 0, 5, 0);
    core.frame(up, 2);
    core.finish(up, 2);
    core.advance(Duration::from_secs(3));
    let events = core.events();
    assert!(
        matches!(
            &events[..],
            [
                LocalEvent::Group(header),
                LocalEvent::Frame { group: 5, .. },
                LocalEvent::GroupEnd { group: 5 }
            ] if header.group == 5
        ),
        "{events:?}"
    );
}

#[test]
fn a_new_upstream_is_asked_for_an_overtaken_group() {
    let (mut core, _) = overtaken();
    core.peer(2, "b");
    core.routes(&[&["b", "up"]]);
    let start = Start::At(Position { group: 5, frame: 0 });
    let path = vec!["up".to_owned()];
    assert_eq!(core.subscriptions(), [(2, 0, path, start)]);
}

#[test]
fn a_jump_beyond_the_cache_drops_nothing() {
    let (mut core, up) = with_upstream();
    for (stream, group) in [(0, 4), (1, 1 << 61), (2, 7)] {
        core.open(up, stream, 0, group, 0);
        core.frame(up, stream);
    }
    // 4, 5, 6, 7 and the far one.
    assert_eq!(core.forwarder.stats().cache_groups, 5);
}

#[test]
fn a_relay_keeps_video_only_while_a_subscriber_would_accept_it() {
    for (priority, budget_ms, groups) in [
        (Priority::VideoKey, 100, 5),
        (Priority::VideoKey, 4_000, 5),
        (Priority::VideoKey, 4_001, 6),
        (Priority::VideoKey, 0, 11),
        (Priority::Realtime, 4_000, 11),
    ] {
        let mut core = TestCore::new();
        let (up, a) = (core.peer(1, "up"), core.peer(2, "a"));
        core.peer_subscribes_from(a, 0, &["up"], &["a"], Start::Latest, budget_ms);
        core.ok(up, 0, &["up"]);
        for group in 0..20 {
            core.advance(Duration::from_secs(1));
            core.open(up, group, 0, group, 0);
            core.input(Input::Frame {
                peer: up,
                stream: StreamKey(group),
                frame: super::frame(priority, 10),
                age_us: 0,
            });
            core.finish(up, group);
            core.transmitted(a);
        }
        let stats = core.forwarder.stats();
        let kept = (stats.cache_groups, stats.groups_evicted);
        assert_eq!(kept, (groups, 0), "{priority:?} {budget_ms}");
    }
}
