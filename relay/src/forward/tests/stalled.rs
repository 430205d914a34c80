//! STALLED: an upstream has lost the track.

use std::time::Duration;

use longspan_proto::wire::{Message, Role, Stalled};
use longspan_topology::link::Event;

use super::{
    FailoverCause, Input, PeerKey, TestCore,
    link_events::{WHY, at, between, link, upstream},
    parallel_requests::unsubscribed,
};

/// The peers that got STALLED, with the subscription.
fn stalled(core: &mut TestCore) -> Vec<(u64, u64)> {
    let messages = core.messages().into_iter();
    messages
        .filter_map(|(peer, message)| match message {
            Message::Stalled(Stalled { id }) => Some((peer, id)),
            _ => None,
        })
        .collect()
}

fn stalls(core: &mut TestCore, peer: PeerKey, id: u64) {
    core.receive(peer, Message::Stalled(Stalled { id }));
}

/// An edge that gets a track from `home` along this path, and is connected to `near` as well.
fn edge(chain: &[&str]) -> (TestCore, PeerKey, PeerKey) {
    let mut core = TestCore::with(|config| config.role = Role::Edge);
    let (home, near) = (core.peer(1, "home"), core.peer(2, "near"));
    core.routes(&[&["home", "near", "origin"], &["near", "origin"]]);
    core.subscribe(1, "origin");
    core.ok(home, 0, chain);
    core.open(home, 0, 0, 3, 0);
    core.frame(home, 0);
    core.outputs();
    (core, home, near)
}

#[test]
fn edges_get_one_stalled_for_each_silence() {
    let (mut core, x, _) = between();
    let (below, beside) = (core.peer(5, "edge-1"), core.peer(6, "relay"));
    core.peer_subscribes(below, 7, &["origin"], &["edge-1"]);
    core.peer_subscribes(beside, 8, &["origin"], &["relay"]);
    core.outputs();
    for _ in 0..2 {
        link(&mut core, x, Event::Suspect(WHY));
        assert_eq!(stalled(&mut core), [(below.0, 7)]);
        link(&mut core, x, Event::Suspect(WHY));
        assert_eq!(stalled(&mut core), []);
        link(&mut core, x, Event::Up);
    }
    // A neighbour that will close still delivers.
    core.receive(x, Message::GoAway { deadline_ms: 9_000 });
    assert_eq!(stalled(&mut core), []);
}

#[test]
fn edges_get_stalled_when_the_connection_is_closed() {
    let (mut core, x, _) = between();
    let below = core.peer(5, "edge-1");
    core.peer_subscribes(below, 7, &["origin"], &["edge-1"]);
    core.outputs();
    core.input(Input::PeerDown { peer: x });
    assert_eq!(stalled(&mut core), [(below.0, 7)]);
}

#[test]
fn an_edge_asks_its_other_relay_that_has_the_track() {
    let (mut core, home, near) = edge(&["origin", "near", "home"]);
    stalls(&mut core, home, 0);
    assert_eq!(
        core.subscriptions(),
        [(near.0, 0, vec!["origin".into()], at(3, 1))]
    );
    // A repeated STALLED changes nothing.
    stalls(&mut core, home, 0);
    assert_eq!(core.subscriptions(), []);
    core.ok(near, 0, &["origin", "near"]);
    core.open(near, 9, 0, 3, 1);
    core.frame(near, 9);
    assert_eq!(upstream(&core), Some("near".into()));
    assert_eq!(unsubscribed(&mut core), [home.0]);
    let failovers: Vec<_> = core
        .forwarder
        .failovers()
        .map(|it| it.failover_cause)
        .collect();
    assert_eq!(failovers, [Some(FailoverCause::Upstream)]);
}

#[test]
fn a_stalled_upstream_that_recovers_first_is_not_left() {
    let (mut core, home, near) = edge(&["origin", "near", "home"]);
    stalls(&mut core, home, 0);
    core.ok(near, 0, &["origin", "near"]);
    core.outputs();
    // A receiver that comes and goes does not end the requests.
    core.subscribe(2, "origin");
    core.input(Input::Unsubscribe {
        local: super::LocalKey(2),
    });
    assert!(unsubscribed(&mut core).is_empty());
    core.frame(home, 0);
    assert_eq!(unsubscribed(&mut core), [near.0]);
    core.advance(Duration::from_secs(30));
    assert_eq!(upstream(&core), Some("home".into()));
    let stats = core.forwarder.stats();
    assert_eq!((stats.rescues, stats.rescues_spared), (0, 1));
}

#[test]
fn a_relay_that_lacks_the_track_is_not_asked() {
    let (mut core, home, _) = edge(&["origin", "far", "home"]);
    stalls(&mut core, home, 0);
    assert_eq!(core.subscriptions(), []);
    assert_eq!(upstream(&core), Some("home".into()));
}

#[test]
fn only_relays_that_have_the_track_are_asked() {
    let (mut core, home, near) = edge(&["origin", "near", "home"]);
    core.peer(3, "far");
    core.routes(&[
        &["home", "near", "origin"],
        &["far", "origin"],
        &["near", "origin"],
    ]);
    core.outputs();
    stalls(&mut core, home, 0);
    assert_eq!(core.subscriptions()[0].0, near.0);
    // Not even if the first one does not answer.
    core.advance(Duration::from_millis(200));
    assert_eq!(core.subscriptions(), []);
}

#[test]
fn stalled_for_an_unknown_subscription_closes_the_connection() {
    let (mut core, home, _) = edge(&["origin", "near", "home"]);
    stalls(&mut core, home, 1);
    let answer = "a response to an unknown subscription";
    assert_eq!(core.disconnects(), [answer]);
}

#[test]
fn after_the_loss_of_a_stalled_upstream_every_relay_is_asked() {
    let (mut core, home, near) = edge(&["origin", "far", "home"]);
    stalls(&mut core, home, 0);
    core.input(Input::PeerDown { peer: home });
    assert_eq!(core.subscriptions()[0].0, near.0);
}
