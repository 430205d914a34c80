//! Moves to better paths.

use std::time::Duration;

use longspan_proto::wire::{End, EndReason, MAX_PATH, Message, Stalled, Start, Update};
use longspan_topology::link::Event;

use super::{
    Input, LocalKey, PeerKey, TestCore,
    link_events::{WHY, at, between, link, upstream},
    node, nodes,
    parallel_requests::unsubscribed,
    track,
};

/// The relays that were asked for the track, repeated requests left out.
fn asked(core: &mut TestCore) -> Vec<u64> {
    let subscribed = core.subscriptions().into_iter();
    let mut asked: Vec<u64> = subscribed.map(|(peer, ..)| peer).collect();
    asked.dedup();
    asked
}

/// This peer confirms a subscription and delivers a frame.
fn feeds(core: &mut TestCore, peer: PeerKey, id: u64, chain: &[&str]) {
    core.ok(peer, id, chain);
    core.open(peer, 10 * peer.0 + id, id, 1, 0);
    core.frame(peer, 10 * peer.0 + id);
}

#[test]
fn a_relay_moves_to_no_path_that_is_too_long_for_its_subscribers() {
    // Seven nodes are allowed. The best path of the table has four, and this node is one.
    for (below, moves) in [
        (&["edge-1", "a"][..], vec![3]),
        (&["edge-1", "x", "a"], vec![]),
    ] {
        let mut core = TestCore::new();
        let [a, up] = [core.peer(1, "a"), core.peer(2, "up")];
        core.peer(3, "best");
        core.routes(&[&["best", "p", "q", "origin"], &["up", "origin"]]);
        core.peer_subscribes(a, 0, &["up", "origin"], below);
        assert_eq!(asked(&mut core), [2]);
        feeds(&mut core, up, 0, &["origin", "up"]);
        core.advance(Duration::from_secs(10));
        assert_eq!(asked(&mut core), moves, "{below:?}");
    }
}

#[test]
fn if_the_best_path_is_too_long_for_subscribers_the_next_is_taken() {
    let mut core = TestCore::new();
    let [a, up] = [core.peer(1, "a"), core.peer(2, "up")];
    core.peer(3, "best");
    core.peer(4, "next");
    core.routes(&[&["up", "origin"]]);
    core.peer_subscribes(a, 0, &["up", "origin"], &["edge-1", "x", "a"]);
    feeds(&mut core, up, 0, &["origin", "up"]);
    core.advance(Duration::from_secs(10));
    core.outputs();
    // `up` is being drained, so it is last in the table.
    core.routes(&[
        &["best", "p", "q", "origin"],
        &["next", "origin"],
        &["up", "origin"],
    ]);
    assert_eq!(asked(&mut core), [4]);
}

#[test]
fn a_move_names_the_nodes_behind_this_one() {
    let mut core = TestCore::new();
    let [a, up] = [core.peer(1, "a"), core.peer(2, "up")];
    core.peer(3, "best");
    core.routes(&[&["best", "origin"], &["up", "origin"]]);
    core.peer_subscribes(a, 0, &["up", "origin"], &["edge-1", "x", "a"]);
    feeds(&mut core, up, 0, &["origin", "up"]);
    core.outputs();
    core.advance(Duration::from_secs(10));
    let messages = core.messages().into_iter();
    let crossed = messages.filter_map(|(_, message)| match message {
        Message::Subscribe(subscribe) => Some(subscribe.crossed),
        _ => None,
    });
    let mut crossed: Vec<_> = crossed.collect();
    crossed.dedup();
    assert_eq!(crossed, [nodes(&["edge-1", "x", "a", "me"])]);
}

/// A core with this many tracks from `x`; `y` is the only other neighbour.
fn over_x(tracks: u64) -> (TestCore, PeerKey, PeerKey) {
    let mut core = TestCore::new();
    let [x, y] = [core.peer(1, "x"), core.peer(2, "y")];
    core.routes(&[&["x", "origin"], &["y", "origin"]]);
    for n in 0..tracks {
        core.input(Input::Subscribe {
            local: LocalKey(n),
            track: track(&format!("t{n}")),
            origin: node("origin"),
            start: Start::Latest,
            budget_ms: 0,
            ticket: bytes::Bytes::new(),
        });
        feeds(&mut core, x, n, &["origin", "x"]);
    }
    core.advance(Duration::from_secs(10));
    core.outputs();
    (core, x, y)
}

#[test]
fn one_track_in_sixteen_moves_at_once() {
    for (tracks, at_once) in [(2, 2), (40, 3), (160, 10)] {
        let (mut core, _, y) = over_x(tracks);
        core.routes(&[&["y", "origin"]]);
        let mut under_way = core.subscriptions();
        for left in (1..=tracks).rev() {
            assert_eq!(under_way.len() as u64, left.min(at_once), "{tracks}");
            // One move is completed, and the next one starts.
            let (_, id, ..) = under_way.remove(0);
            core.ok(y, id, &["origin", "y"]);
            core.open(y, id, id, 2, 0);
            core.frame(y, id);
            under_way.extend(core.subscriptions());
        }
    }
}

#[test]
fn three_times_as_many_tracks_leave_a_degraded_link_at_once() {
    for (tracks, at_once) in [(4, 4), (40, 9), (160, 30)] {
        let (mut core, x, _) = over_x(tracks);
        core.input(Input::Cost {
            peer: x,
            extra_us: 500_000,
        });
        assert_eq!(core.subscriptions().len(), at_once, "{tracks}");
    }
}

#[test]
fn after_a_brief_fault_only_tracks_on_a_degraded_link_all_keep_moving() {
    for (is_degraded, moves, urgent) in [(false, 3, 0), (true, 40, 40)] {
        let (mut core, x, _) = over_x(40);
        link(&mut core, x, Event::Suspect(WHY));
        match is_degraded {
            true => core.input(Input::Cost {
                peer: x,
                extra_us: 500_000,
            }),
            false => core.routes(&[&["y", "origin"]]),
        }
        assert_eq!(core.forwarder.stats().rescues, 40);
        link(&mut core, x, Event::Up);
        let (stats, tracks) = (core.forwarder.stats(), core.forwarder.tracks());
        assert_eq!((stats.moves, stats.rescues), (moves, 0));
        assert_eq!(tracks.iter().filter(|it| it.urgent).count(), urgent);
    }
}

/// Three tracks come from `z`, and this many from `x`. A new table prefers `y` for all: the three are requested there, and the
/// others wait in the queue.
fn queued(x_tracks: u64) -> (TestCore, PeerKey) {
    let mut core = TestCore::new();
    let [x, z] = [core.peer(1, "x"), core.peer(3, "z")];
    core.peer(2, "y");
    core.routes(&[&["x", "of-x"], &["z", "of-z"]]);
    for n in 0..3 + x_tracks {
        let (peer, id, over) = if n < 3 { (z, n, "z") } else { (x, n - 3, "x") };
        let origin = format!("of-{over}");
        core.input(Input::Subscribe {
            local: LocalKey(n),
            track: track(&format!("t{n}")),
            origin: node(&origin),
            start: Start::Latest,
            budget_ms: 0,
            ticket: bytes::Bytes::new(),
        });
        feeds(&mut core, peer, id, &[&origin, over]);
    }
    core.advance(Duration::from_secs(10));
    core.outputs();
    core.routes(&[&["y", "of-x"], &["y", "of-z"]]);
    let asked = core.subscriptions();
    assert_eq!(asked.len(), 3);
    assert!(asked.iter().all(|(_, _, path, _)| path == &["of-z"]));
    (core, x)
}

#[test]
fn queued_tracks_leave_a_failing_upstream_at_once() {
    for leaves in [false, true] {
        let (mut core, x) = queued(20);
        match leaves {
            true => core.receive(x, Message::GoAway { deadline_ms: 5_000 }),
            false => link(&mut core, x, Event::Suspect(WHY)),
        }
        let asked = core.subscriptions();
        let of_x = asked.iter().filter(|(_, _, path, _)| path == &["of-x"]);
        assert_eq!((of_x.count(), asked.len()), (20, 20), "{leaves}");
        assert_eq!(
            (core.forwarder.stats().moves, core.forwarder.stats().rescues),
            (3, 20)
        );
    }
}

#[test]
fn queued_tracks_leave_a_stalled_upstream_at_once() {
    let (mut core, x) = queued(1);
    // The origin itself is a neighbour, too.
    core.peer(4, "of-x");
    assert_eq!(asked(&mut core), [0; 0]);
    core.receive(x, Message::Stalled(Stalled { id: 0 }));
    assert_eq!(asked(&mut core), [4]);
}

/// Sets the table's costs of the paths over x, y and z, in ms.
fn cost_ms(core: &mut TestCore, costs: [u64; 3]) {
    let paths: [&[&str]; 3] = [&["x", "origin"], &["y", "origin"], &["z", "origin"]];
    let costing: Vec<_> = costs.map(|ms| 1_000 * ms).into_iter().zip(paths).collect();
    core.routes_costing(&costing, &[]);
}

#[test]
fn if_the_best_path_refuses_a_move_the_next_is_asked_at_once() {
    let (mut core, x, y) = between();
    core.peer(3, "z");
    cost_ms(&mut core, [20, 30, 40]);
    core.outputs();
    let extra_us = 80_000;
    core.input(Input::Cost { peer: x, extra_us });
    assert_eq!(asked(&mut core), [2]);
    // y gets the track from here.
    let refusal = End {
        id: 0,
        reason: EndReason::Loop,
        streams: 0,
        message: String::new(),
    };
    core.receive(y, Message::End(refusal));
    assert_eq!(asked(&mut core), [3]);
}

/// A new table in which the path over y is the best.
fn prefer_y(core: &mut TestCore) {
    core.routes(&[&["y", "origin"], &["x", "origin"]]);
}

#[test]
fn a_move_continues_after_a_short_suspicion_of_the_old_upstream() {
    let (mut core, x, _) = between();
    prefer_y(&mut core);
    assert_eq!(asked(&mut core), [2]);
    link(&mut core, x, Event::Suspect(WHY));
    link(&mut core, x, Event::Up);
    assert_eq!(core.messages(), [], "y stays asked");
    assert_eq!(
        (core.forwarder.stats().moves, core.forwarder.stats().rescues),
        (1, 0)
    );
}

#[test]
fn a_move_succeeds_after_a_short_suspicion_of_the_new_upstream() {
    for suspected_before in [true, false] {
        let (mut core, _, y) = between();
        if suspected_before {
            link(&mut core, y, Event::Suspect(WHY));
        }
        prefer_y(&mut core);
        link(&mut core, y, Event::Suspect(WHY));
        link(&mut core, y, Event::Up);
        core.outputs();
        core.advance(Duration::from_secs(5));
        assert_eq!(asked(&mut core), [2], "{suspected_before}");
    }
}

#[test]
fn a_new_table_is_followed_after_a_backfill() {
    let mut core = TestCore::new();
    let x = core.peer(1, "x");
    core.peer(2, "y");
    core.routes(&[&["x", "origin"], &["y", "origin"]]);
    core.subscribe_from(1, "origin", at(3, 2));
    core.ok(x, 0, &["origin", "x"]);
    core.open(x, 0, 0, 3, 2);
    core.frame(x, 0);
    core.outputs();
    core.subscribe(2, "origin");
    assert_eq!(asked(&mut core), [1]);
    prefer_y(&mut core);
    assert_eq!(asked(&mut core), [0; 0]);
    core.advance(Duration::from_secs(3));
    assert_eq!(asked(&mut core), [2]);
}

#[test]
fn a_track_returns_after_the_hold_time_despite_a_suspicion() {
    let (mut core, x, y) = between();
    link(&mut core, x, Event::Suspect(WHY));
    core.ok(y, 0, &["origin", "y"]);
    core.open(y, 9, 0, 3, 2);
    core.frame(y, 9);
    assert_eq!(upstream(&core), Some("y".into()));
    link(&mut core, x, Event::Up);
    link(&mut core, y, Event::Suspect(WHY));
    link(&mut core, y, Event::Up);
    core.outputs();
    core.advance(Duration::from_secs(5));
    assert_eq!(asked(&mut core), [1]);
}

#[test]
fn a_neighbour_that_closes_is_left_despite_a_suspicion() {
    let (mut core, x, _) = between();
    core.receive(x, Message::GoAway { deadline_ms: 5_000 });
    assert_eq!(asked(&mut core), [2]);
    link(&mut core, x, Event::Suspect(WHY));
    link(&mut core, x, Event::Up);
    assert_eq!(unsubscribed(&mut core), [0; 0]);
}

/// A track from x, with an edge as receiver.
fn served() -> (TestCore, PeerKey, PeerKey) {
    let (mut core, x, _) = between();
    let edge = core.peer(3, "edge");
    core.peer_subscribes(edge, 0, &["origin"], &["edge"]);
    core.outputs();
    (core, x, edge)
}

#[test]
fn a_path_that_could_not_be_passed_on_is_left() {
    let names: Vec<String> = (0..MAX_PATH).map(|n| format!("n{n}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    for (between, leaves) in [(MAX_PATH - 2, false), (MAX_PATH - 1, true)] {
        let (mut core, x, _) = served();
        let chain = nodes(&[&names[..between], &["x"]].concat());
        core.receive(x, Message::Update(Update { id: 0, chain }));
        let messages = core.messages();
        let lengths = messages.iter().filter_map(|(_, message)| match message {
            Message::Update(update) => Some(update.chain.len()),
            _ => None,
        });
        let lengths: Vec<usize> = lengths.collect();
        let expected = if leaves { vec![] } else { vec![MAX_PATH] };
        assert_eq!(lengths, expected);
        let unsubscribe =
            |(to, m): &(u64, Message)| *to == 1 && matches!(m, Message::Unsubscribe(_));
        assert_eq!(messages.iter().any(unsubscribe), leaves);
    }
}
