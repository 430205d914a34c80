//! Subscriptions to neighbours: search, loss, replacement, end.

use std::time::Duration;

use longspan_proto::{
    ids::Position,
    wire::{End, EndReason, Message, Start, Unsubscribe, Update},
};

use super::{Input, LocalEvent, LocalKey, PeerKey, TestCore, node, nodes, with_upstream};

fn end(core: &mut TestCore, peer: PeerKey, id: u64, reason: EndReason) {
    let message = String::new();
    core.receive(
        peer,
        Message::End(End {
            id,
            reason,
            streams: 0,
            message,
        }),
    );
}

#[test]
fn the_requested_path_is_tried_first_then_the_tables() {
    let mut core = TestCore::new();
    let a = core.peer(1, "a");
    let [x, y] = [core.peer(2, "x"), core.peer(3, "y")];
    core.routes(&[&["y", "origin"]]);
    core.peer_subscribes(a, 0, &["x", "origin"], &["a"]);
    assert_eq!(
        core.subscriptions(),
        [(2, 0, vec!["origin".into()], Start::Latest)]
    );
    end(&mut core, x, 0, EndReason::Unreachable);
    assert_eq!(
        core.subscriptions(),
        [(3, 0, vec!["origin".into()], Start::Latest)]
    );
    end(&mut core, y, 0, EndReason::OverCapacity);
    assert_eq!(core.ends(), [(1, 0, EndReason::OverCapacity)]);
}

#[test]
fn a_track_that_the_origin_lacks_is_not_searched_elsewhere() {
    let mut core = TestCore::new();
    let a = core.peer(1, "a");
    let x = core.peer(2, "x");
    core.peer(3, "y");
    core.routes(&[&["x", "origin"], &["y", "origin"]]);
    core.peer_subscribes(a, 0, &["x", "origin"], &["a"]);
    core.outputs();
    end(&mut core, x, 0, EndReason::NotFound);
    assert_eq!(core.ends(), [(1, 0, EndReason::NotFound)]);
    assert_eq!(core.subscriptions(), []);
}

#[test]
fn a_silent_neighbour_is_given_up_after_a_round_trip_and_250_ms() {
    let mut core = TestCore::new();
    let up = core.peer(1, "up");
    core.input(Input::Rtt {
        peer: up,
        rtt: Duration::from_millis(40),
    });
    core.subscribe(1, "up");
    core.outputs();
    core.advance(Duration::from_millis(289));
    assert_eq!(core.messages(), []);
    core.advance(Duration::from_millis(1));
    let messages = core.messages();
    assert!(
        matches!(messages[0], (1, Message::Unsubscribe(_))),
        "{messages:?}"
    );
}

#[test]
fn answers_over_long_paths_have_more_time_up_to_two_seconds() {
    for (cost_ms, waits_ms) in [(0, 750), (400, 1_050), (60_000, 2_250)] {
        let mut core = TestCore::new();
        core.peer(1, "x");
        core.routes_costing(&[(cost_ms * 1_000, &["x", "y", "origin"])], &[]);
        core.subscribe(1, "origin");
        core.outputs();
        core.advance(Duration::from_millis(waits_ms - 1));
        assert_eq!(core.messages(), [], "{cost_ms} ms");
        core.advance(Duration::from_millis(1));
        assert!(matches!(core.messages()[0], (1, Message::Unsubscribe(_))));
    }
}

#[test]
fn no_path_is_requested_that_is_too_long_for_the_subscriber() {
    let mut core = TestCore::new();
    let (a, _) = (core.peer(1, "a"), core.peer(2, "x"));
    core.peer(3, "y");
    core.routes(&[&["x", "p", "q", "origin"], &["y", "p", "origin"]]);
    // Five nodes are allowed between the ends: b, a, me, and two more.
    core.peer_subscribes(a, 0, &["origin"], &["edge", "b", "a"]);
    let path = vec!["p".into(), "origin".into()];
    assert_eq!(core.subscriptions(), [(3, 0, path, Start::Latest)]);
}

#[test]
fn the_subscriber_with_the_fewest_nodes_behind_it_counts() {
    let mut core = TestCore::new();
    let [x, y, a, b] = [(1, "x"), (2, "y"), (3, "a"), (4, "b")].map(|(n, name)| core.peer(n, name));
    core.routes(&[&["x", "origin"], &["y", "origin"]]);
    core.peer_subscribes(a, 0, &["origin"], &["edge-1", "c", "a"]);
    core.peer_subscribes(b, 0, &["origin"], &["edge-2", "b"]);
    core.outputs();
    end(&mut core, x, 0, EndReason::TooManyHops);
    let asked = core
        .messages()
        .into_iter()
        .find_map(|(to, message)| match message {
            Message::Subscribe(subscribe) => Some((to, subscribe.crossed)),
            _ => None,
        });
    assert_eq!(asked, Some((2, nodes(&["edge-2", "b", "me"]))));
    // The path is too long for the other subscriber.
    core.ok(y, 0, &["origin", "n", "o", "p", "q", "r", "s", "y"]);
    assert_eq!(core.ends(), [(3, 0, EndReason::TooManyHops)]);
}

#[test]
fn the_search_for_a_local_consumer_is_bounded_and_pauses_grow() {
    let asked = requests_refused_with(EndReason::Unreachable);
    assert_eq!(asked[..6], [0, 50, 150, 350, 750, 1_550]);
    assert_eq!((asked.len(), asked.last()), (15, Some(&10_550)));
    let asked = requests_refused_with(EndReason::OverCapacity);
    assert_eq!(asked.last(), Some(&2_550));
}

/// The times of the requests in ms.
fn requests_refused_with(reason: EndReason) -> Vec<u128> {
    let mut core = TestCore::new();
    let up = core.peer(1, "up");
    core.subscribe(1, "up");
    let mut asked = Vec::new();
    let begin = core.now;
    loop {
        for (_, id, ..) in core.subscriptions() {
            asked.push(core.now.saturating_since(begin).as_millis());
            end(&mut core, up, id, reason);
        }
        if core.forwarder.stats().subscriptions == 0 {
            break;
        }
        let due = core.forwarder.poll_timeout().expect("it goes on or ends");
        let pause = due.saturating_since(core.now);
        core.advance(pause);
    }
    asked
}

#[test]
fn a_failed_search_ends_the_local_subscription() {
    let mut core = TestCore::new();
    core.subscribe(1, "up");
    core.advance(Duration::from_secs(12));
    let events = core.events();
    let [LocalEvent::End { reason, .. }] = &events[..] else {
        panic!("{events:?}");
    };
    assert_eq!(*reason, EndReason::Unreachable);
}

#[test]
fn a_new_upstream_starts_at_the_first_missing_position() {
    let mut core = TestCore::new();
    let [x, _] = [core.peer(1, "x"), core.peer(2, "y")];
    core.routes(&[&["x", "origin"], &["y", "origin"]]);
    core.subscribe(1, "origin");
    core.ok(x, 0, &["origin", "x"]);
    // Group 3 is complete, 4 and 5 are not.
    for (stream, group, frames) in [(0, 3, 2), (1, 4, 3), (2, 5, 1)] {
        core.open(x, stream, 0, group, 0);
        for _ in 0..frames {
            core.frame(x, stream);
        }
    }
    core.finish(x, 0);
    core.outputs();
    core.input(Input::PeerDown { peer: x });
    let at = Start::At(Position { group: 4, frame: 3 });
    assert_eq!(core.subscriptions(), [(2, 0, vec!["origin".into()], at)]);
}

#[test]
fn a_reset_before_the_connection_is_lost_skips_no_position() {
    let (mut core, up) = with_upstream();
    core.open(up, 0, 0, 3, 0);
    core.frame(up, 0);
    core.input(Input::GroupReset {
        peer: up,
        stream: super::StreamKey(0),
    });
    core.input(Input::PeerDown { peer: up });
    core.outputs();
    core.peer(2, "up");
    let at = Start::At(Position { group: 3, frame: 1 });
    assert_eq!(core.subscriptions(), [(2, 0, vec![], at)]);
}

#[test]
fn a_confirmation_with_a_loop_is_refused() {
    let mut core = TestCore::new();
    let [x, _] = [core.peer(1, "x"), core.peer(2, "y")];
    core.routes(&[&["x", "origin"], &["y", "origin"]]);
    core.subscribe(1, "origin");
    core.outputs();
    core.ok(x, 0, &["origin", "me", "x"]);
    let messages = core.messages();
    assert!(
        matches!(messages[0], (1, Message::Unsubscribe(_))),
        "{messages:?}"
    );
    assert!(
        matches!(messages[1], (2, Message::Subscribe(_))),
        "{messages:?}"
    );
    assert_eq!(core.events(), []);
}

#[test]
fn an_upstream_whose_path_becomes_a_loop_is_left() {
    let mut core = TestCore::new();
    let [x, _] = [core.peer(1, "x"), core.peer(2, "y")];
    core.routes(&[&["x", "origin"], &["y", "origin"]]);
    core.subscribe(1, "origin");
    core.ok(x, 0, &["origin", "x"]);
    core.outputs();
    let chain = nodes(&["origin", "me", "z", "x"]);
    core.receive(x, Message::Update(Update { id: 0, chain }));
    let messages = core.messages();
    assert!(
        matches!(messages[0], (1, Message::Unsubscribe(_))),
        "{messages:?}"
    );
    assert!(
        matches!(messages[1], (2, Message::Subscribe(_))),
        "{messages:?}"
    );
}

#[test]
fn receivers_get_a_new_path_before_its_first_frame() {
    let mut core = TestCore::new();
    let [x, y, a] = [core.peer(1, "x"), core.peer(2, "y"), core.peer(3, "a")];
    core.routes(&[&["x", "origin"], &["y", "origin"]]);
    core.peer_subscribes(a, 9, &["x", "origin"], &["a"]);
    core.ok(x, 0, &["origin", "x"]);
    core.open(x, 0, 0, 0, 0);
    core.frame(x, 0);
    core.transmitted(a);
    core.routes(&[&["y", "origin"], &["x", "origin"]]);
    core.outputs();
    core.ok(y, 0, &["origin", "y"]);
    // Confirmed, but nothing delivered yet: the old upstream stays.
    assert_eq!(core.messages(), []);
    core.open(y, 7, 0, 0, 1);
    assert_eq!(core.transmitted(a), Vec::<String>::new());
    core.frame(y, 7);
    let messages = core.messages();
    assert!(
        matches!(messages[0], (1, Message::Unsubscribe(_))),
        "{messages:?}"
    );
    let (3, Message::Update(update)) = &messages[1] else {
        panic!("{messages:?}");
    };
    assert_eq!(
        (update.id, &update.chain),
        (9, &nodes(&["origin", "y", "me"]))
    );
    assert_eq!(core.transmitted(a), ["frame 0"]);
    // Further frames of the old upstream are ignored.
    core.frame(x, 0);
    assert_eq!(core.transmitted(a), Vec::<String>::new());
}

#[test]
fn a_refused_move_is_repeated_five_times() {
    let mut core = TestCore::new();
    let [x, y] = [core.peer(1, "x"), core.peer(2, "y")];
    core.routes(&[&["x", "origin"], &["y", "origin"]]);
    core.subscribe(1, "origin");
    core.ok(x, 0, &["origin", "x"]);
    core.outputs();
    core.routes(&[&["y", "origin"], &["x", "origin"]]);
    let mut attempts = 0;
    for _ in 0..20 {
        for (_, id, ..) in core.subscriptions() {
            attempts += 1;
            end(&mut core, y, id, EndReason::Loop);
        }
        core.advance(Duration::from_secs(1));
    }
    let stats = core.forwarder.stats();
    assert_eq!((attempts, stats.moves_failed, stats.moves), (5, 5, 0));
    assert_eq!(
        core.forwarder.tracks()[0].chain,
        nodes(&["origin", "x", "me"])
    );
}

/// The upstream announces the end, and how many streams it has opened.
fn finished(streams: u64) -> (TestCore, PeerKey) {
    let (mut core, up) = with_upstream();
    core.open(up, 0, 0, 0, 0);
    core.frame(up, 0);
    let message = String::new();
    let end = End {
        id: 0,
        reason: EndReason::Finished,
        streams,
        message,
    };
    core.receive(up, Message::End(end));
    (core, up)
}

fn has_finished(core: &mut TestCore) -> bool {
    let events = core.events();
    events.iter().any(
        |event| matches!(event, LocalEvent::End { reason, .. } if *reason == EndReason::Finished),
    )
}

#[test]
fn a_finished_track_ends_when_its_last_groups_have_arrived() {
    let (mut core, up) = finished(2);
    core.advance(Duration::from_secs(2));
    core.frame(up, 0);
    core.finish(up, 0);
    assert!(!has_finished(&mut core), "another stream is on its way");
    core.advance(Duration::from_secs(2));
    core.open(up, 1, 0, 1, 0);
    core.frame(up, 1);
    assert!(!has_finished(&mut core));
    core.finish(up, 1);
    assert!(has_finished(&mut core));
    assert_eq!(core.forwarder.stats().tracks, 0);
}

#[test]
fn a_finished_track_waits_five_seconds_for_missing_streams() {
    let (mut core, up) = finished(2);
    core.finish(up, 0);
    core.advance(Duration::from_millis(4_999));
    assert!(!has_finished(&mut core));
    core.advance(Duration::from_millis(1));
    assert!(has_finished(&mut core));
}

#[test]
fn streams_without_anything_new_count_for_the_end_of_a_track() {
    let (mut core, up) = finished(2);
    core.finish(up, 0);
    // For a group that is complete.
    core.open(up, 1, 0, 0, 0);
    assert!(has_finished(&mut core));
}

#[test]
fn a_track_without_receivers_is_unsubscribed_then_forgotten() {
    let (mut core, up) = with_upstream();
    core.open(up, 0, 0, 0, 0);
    core.frame(up, 0);
    core.outputs();
    core.input(Input::Unsubscribe { local: LocalKey(1) });
    core.advance(Duration::from_millis(1_999));
    assert_eq!(core.messages(), []);
    core.advance(Duration::from_millis(1));
    assert!(matches!(
        core.messages()[..],
        [(1, Message::Unsubscribe(_))]
    ));
    // The cache stays for a while.
    assert!(core.forwarder.stats().cache_bytes > 0);
    core.advance(Duration::from_secs(10));
    let stats = core.forwarder.stats();
    assert_eq!((stats.tracks, stats.cache_bytes), (0, 0));
    assert_eq!(core.forwarder.poll_timeout(), None);
}

/// A relay with a track from x, and the receiver a.
fn between() -> (TestCore, PeerKey) {
    let mut core = TestCore::new();
    let (a, x) = (core.peer(1, "a"), core.peer(2, "x"));
    core.peer_subscribes(a, 0, &["x", "origin"], &["a"]);
    core.ok(x, 0, &["origin", "x"]);
    core.open(x, 0, 0, 3, 0);
    core.frame(x, 0);
    core.outputs();
    (core, a)
}

#[test]
fn after_an_unsubscribe_the_upstream_is_left_at_once() {
    let (mut core, a) = between();
    core.peer_unsubscribes(a, 0);
    let over = Message::Unsubscribe(Unsubscribe { id: 0 });
    assert_eq!(core.messages(), [(2, over)]);
    assert!(core.forwarder.stats().cache_bytes > 0);
    core.advance(Duration::from_secs(10));
    assert_eq!(core.forwarder.stats().tracks, 0);
}

#[test]
fn after_a_lost_connection_the_upstream_is_kept_for_a_while() {
    let (mut core, a) = between();
    core.input(Input::PeerDown { peer: a });
    core.advance(Duration::from_millis(1_999));
    assert_eq!(core.messages(), []);
    core.advance(Duration::from_millis(1));
    assert!(matches!(
        core.messages()[..],
        [(2, Message::Unsubscribe(_))]
    ));
}

#[test]
fn a_track_with_other_receivers_stays() {
    let (mut core, _) = with_upstream();
    let a = core.peer(2, "a");
    core.peer_subscribes(a, 0, &["up"], &["a"]);
    core.outputs();
    core.peer_unsubscribes(a, 0);
    // The same holds at the origin.
    core.publish("screen");
    core.advance(Duration::from_secs(30));
    assert_eq!(core.messages(), []);
    assert_eq!(core.forwarder.stats().tracks, 2);
}

#[test]
fn cached_groups_of_an_abandoned_track_are_not_its_latest() {
    let (mut core, up) = with_upstream();
    core.open(up, 0, 0, 0, 0);
    core.frame(up, 0);
    core.input(Input::Unsubscribe { local: LocalKey(1) });
    core.advance(Duration::from_secs(5));
    core.outputs();
    core.subscribe(2, "up");
    assert_eq!(core.subscriptions(), [(1, 1, vec![], Start::Latest)]);
    core.ok(up, 1, &["up"]);
    let events = core.events();
    assert!(matches!(events[..], [LocalEvent::Path(_)]), "{events:?}");
}

#[test]
fn a_move_to_a_neighbour_that_gets_the_track_from_here_is_given_up() {
    let mut core = TestCore::new();
    let [x, y] = [core.peer(1, "x"), core.peer(2, "y")];
    core.routes(&[&["x", "origin"], &["y", "origin"]]);
    core.subscribe(1, "origin");
    core.ok(x, 0, &["origin", "x"]);
    core.open(x, 0, 0, 0, 0);
    core.frame(x, 0);
    core.routes(&[&["y", "origin"], &["x", "origin"]]);
    // Both move to each other at once, and confirm with their old paths.
    core.peer_subscribes(y, 0, &["x", "origin"], &["y"]);
    core.ok(y, 0, &["origin", "z", "y"]);
    core.outputs();
    core.open(y, 0, 0, 0, 1);
    core.frame(y, 0);
    let messages = core.messages();
    assert!(
        matches!(messages[..], [(2, Message::Unsubscribe(_))]),
        "{messages:?}"
    );
    assert_eq!(
        core.forwarder.tracks()[0].chain,
        nodes(&["origin", "x", "me"])
    );
}

#[test]
fn a_neighbour_that_sends_goaway_is_left() {
    let mut core = TestCore::new();
    let [x, y] = [core.peer(1, "x"), core.peer(2, "y")];
    core.routes(&[&["x", "origin"], &["y", "origin"]]);
    core.subscribe(1, "origin");
    core.ok(x, 0, &["origin", "x"]);
    core.outputs();
    core.receive(x, Message::GoAway { deadline_ms: 5_000 });
    assert_eq!(core.subscriptions().len(), 1);
    core.ok(y, 0, &["origin", "y"]);
    // Nothing is sent on the track, but it moves.
    core.advance(Duration::from_millis(500));
    assert_eq!(core.forwarder.tracks()[0].chain[1], node("y"));
}

#[test]
fn new_tracks_avoid_full_links_and_present_ones_stay() {
    let paths: &[&[&str]] = &[&["x", "origin"], &["y", "origin"]];
    let full = &[("origin", "x")];
    let mut core = TestCore::new();
    let a = core.peer(1, "a");
    let x = core.peer(2, "x");
    core.routes(paths);
    core.peer_subscribes(a, 0, &["x", "origin"], &["a"]);
    core.ok(x, 0, &["origin", "x"]);
    let y = core.peer(3, "y");
    core.outputs();
    // Present tracks stay.
    core.routes_with(paths, full);
    core.advance(Duration::from_secs(60));
    assert_eq!(core.subscriptions(), []);
    // A new track takes the other path, though it costs more, and stays there.
    let mut core = TestCore::new();
    let a = core.peer(1, "a");
    let x = core.peer(2, "x");
    core.peer(3, "y");
    core.routes_with(paths, full);
    let origin = || vec!["origin".to_owned()];
    core.peer_subscribes(a, 0, &["origin"], &["a"]);
    assert_eq!(core.subscriptions(), [(3, 0, origin(), Start::Latest)]);
    core.ok(y, 0, &["origin", "y"]);
    core.outputs();
    core.routes_with(paths, full);
    core.advance(Duration::from_secs(60));
    assert_eq!(core.subscriptions(), []);
    // Once the link is not full any more, the track moves to the better path.
    core.routes(paths);
    assert_eq!(core.subscriptions(), [(2, 0, origin(), Start::Latest)]);
    // Without another path, a full link takes new tracks as well.
    core.routes_with(paths, full);
    core.input(Input::PeerDown { peer: y });
    core.input(Input::PeerDown { peer: x });
    core.peer(4, "x");
    core.outputs();
    core.peer_subscribes(a, 1, &["origin"], &["a"]);
    assert_eq!(core.subscriptions(), [(4, 0, origin(), Start::Latest)]);
}

#[test]
fn no_track_moves_before_its_upstream_has_begun_to_serve() {
    let mut core = TestCore::new();
    let x = core.peer(1, "x");
    core.peer(2, "y");
    core.routes(&[&["x", "origin"], &["y", "origin"]]);
    core.subscribe(1, "origin");
    core.ok(x, 0, &["origin", "x"]);
    core.outputs();
    // y might begin with another group than x.
    core.routes(&[&["y", "origin"], &["x", "origin"]]);
    assert_eq!(core.subscriptions(), []);
    core.open(x, 0, 0, 3, 0);
    core.frame(x, 0);
    core.advance(Duration::from_millis(500));
    let from = Start::At(Position { group: 3, frame: 1 });
    assert_eq!(core.subscriptions(), [(2, 0, vec!["origin".into()], from)]);
}

#[test]
fn a_cached_track_without_receivers_takes_the_requested_path() {
    let mut core = TestCore::new();
    let (a, x) = (core.peer(1, "a"), core.peer(2, "x"));
    core.peer(3, "y");
    core.routes(&[&["x", "origin"]]);
    core.peer_subscribes(a, 0, &["x", "origin"], &["a"]);
    core.ok(x, 0, &["origin", "x"]);
    core.open(x, 0, 0, 3, 0);
    core.frame(x, 0);
    core.peer_unsubscribes(a, 0);
    core.advance(Duration::from_secs(3));
    core.outputs();
    core.peer_subscribes(a, 1, &["y", "origin"], &["a"]);
    assert_eq!(core.subscriptions()[0].0, 3, "whoever asks knows why");
}

#[test]
fn idle_video_resumes_where_its_next_subscriber_is() {
    let at = |group, frame| Start::At(Position { group, frame });
    for (wanted, asked) in [(at(0, 0), at(0, 1)), (at(3, 20), at(3, 20))] {
        let mut core = TestCore::new();
        let [up, a] = [core.peer(1, "up"), core.peer(2, "a")];
        core.peer_subscribes(a, 0, &["up"], &["a"]);
        core.ok(up, 0, &["up"]);
        core.open(up, 0, 0, 0, 0);
        core.frame(up, 0);
        core.peer_unsubscribes(a, 0);
        core.advance(Duration::from_secs(7));
        core.outputs();
        core.peer_subscribes_from(a, 1, &["up"], &["a"], wanted, 4_000);
        assert_eq!(core.subscriptions(), [(1, 1, vec![], asked)]);
    }
}
