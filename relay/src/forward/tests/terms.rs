//! The terms of tickets: policy classes and countries.

use std::sync::Arc;

use bytes::Bytes;
use longspan_proto::{
    ids::Net,
    wire::{EndReason, Message, Policy, Role, Start, Subscribe, ticket::Terms},
};
use longspan_topology::routes::{Hop, Path, Routes};

use super::{super::RoomTickets, Input, PeerKey, TestCore, node, nodes, track};

const IN_CHINA: [[u8; 2]; 2] = [*b"CN", *b"HK"];

fn ticket(policy: u8) -> Bytes {
    let terms = Terms {
        policy,
        residency: IN_CHINA.to_vec(),
        ..Terms::default()
    };
    terms.ticket()
}

fn asks(core: &mut TestCore, peer: PeerKey, id: u64, ticket: Bytes) {
    let subscribe = Subscribe {
        id,
        track: track("video"),
        path: nodes(&["origin"]),
        crossed: nodes(&["a"]),
        start: Start::Latest,
        rate: 0,
        budget_ms: 0,
        ticket,
    };
    core.receive(peer, Message::Subscribe(subscribe));
}

fn at(country: Option<[u8; 2]>, role: Role) -> (TestCore, PeerKey) {
    let mut core = TestCore::with(|config| (config.country, config.role) = (country, role));
    let a = core.peer(1, "a");
    core.peer(2, "origin");
    (core, a)
}

#[test]
fn a_relay_in_another_country_refuses_with_the_reason() {
    for (country, here) in [(Some(*b"SG"), "SG"), (None, "an unknown country")] {
        let (mut core, a) = at(country, Role::Relay);
        asks(&mut core, a, 0, ticket(1));
        let messages = core.messages();
        let [(1, Message::End(end))] = &messages[..] else {
            panic!("{messages:?}");
        };
        assert_eq!(end.reason, EndReason::Forbidden);
        let why = format!("me is in {here}; the track may only cross CN, HK");
        assert_eq!(end.message, why);
        assert_eq!(core.forwarder.stats().tracks, 0);
    }
}

#[test]
fn an_unreadable_ticket_is_refused() {
    let (mut core, a) = at(Some(*b"CN"), Role::Relay);
    asks(&mut core, a, 0, Bytes::from_static(b"\x07"));
    assert_eq!(core.ends(), [(1, 0, EndReason::Forbidden)]);
}

#[test]
fn edges_in_any_country_may_subscribe() {
    let (mut core, _) = at(Some(*b"SG"), Role::Edge);
    core.input(Input::Subscribe {
        local: super::LocalKey(1),
        track: track("video"),
        origin: node("origin"),
        start: Start::Latest,
        budget_ms: 0,
        ticket: ticket(1),
    });
    let messages = core.messages();
    assert!(
        matches!(&messages[..], [(2, Message::Subscribe(_))]),
        "{messages:?}"
    );
}

#[test]
fn a_track_takes_the_paths_of_its_policy_class() {
    let (mut core, a) = at(Some(*b"HK"), Role::Relay);
    core.peer(3, "sg");
    core.peer(4, "cn");
    let over = |name: &str| {
        let hop = |name: &str| Hop {
            node: node(name),
            net: Net::internet(),
        };
        let path = Path {
            hops: [hop(name), hop("far")].into(),
            cost_us: 9,
        };
        [(node("far"), vec![path])].into()
    };
    core.input(Input::Routes(Arc::new(Routes {
        paths: over("sg"),
        classes: [(2, over("cn"))].into(),
        ..Routes::default()
    })));
    for (id, ticket, next) in [(0, Bytes::new(), 3), (1, ticket(2), 4)] {
        let subscribe = Subscribe {
            id,
            track: track(&format!("track-{id}")),
            path: nodes(&["far"]),
            crossed: nodes(&["a"]),
            start: Start::Latest,
            rate: 0,
            budget_ms: 0,
            ticket: ticket.clone(),
        };
        core.receive(a, Message::Subscribe(subscribe));
        // The requested neighbour is not connected, so the table decides.
        let messages = core.messages();
        let [(asked, Message::Subscribe(on))] = &messages[..] else {
            panic!("{messages:?}");
        };
        assert_eq!((*asked, &on.ticket), (next, &ticket));
    }
}

/// The ticket of a policy that applies to running tracks.
fn current(version: u64, residency: &[[u8; 2]]) -> Bytes {
    let terms = Terms {
        residency: residency.to_vec(),
        version,
        ..Terms::default()
    };
    terms.ticket()
}

fn policy(ticket: Bytes) -> Message {
    let track = track("video");
    Message::Policy(Policy { track, ticket })
}

/// A relay in Hong Kong that forwards a track from `origin` to `a` in Singapore.
fn forwarding() -> (TestCore, PeerKey) {
    let (mut core, a) = at(Some(*b"HK"), Role::Relay);
    core.input(Input::Routes(Arc::new(Routes {
        countries: [(node("a"), *b"SG")].into(),
        ..Routes::default()
    })));
    asks(&mut core, a, 0, Bytes::new());
    core.ok(PeerKey(2), 0, &["origin"]);
    core.outputs();
    (core, a)
}

#[test]
fn newer_terms_are_passed_on_once_and_older_ones_are_ignored() {
    let (mut core, a) = forwarding();
    core.receive(a, policy(current(5, &[])));
    let passed_on = [1, 2].map(|peer| (peer, policy(current(5, &[]))));
    assert_eq!(core.messages(), passed_on);
    for version in [4, 5] {
        core.receive(a, policy(current(version, &IN_CHINA)));
        assert_eq!(core.messages(), []);
    }
}

#[test]
fn an_excluded_receiver_loses_the_track_and_cannot_return_with_its_old_ticket() {
    let (mut core, a) = forwarding();
    let tickets = RoomTickets {
        media: current(5, &IN_CHINA),
        messages: Bytes::new(),
    };
    let room = track("video").room;
    core.input(Input::Policy { room, tickets });
    assert_eq!(core.ends(), [(1, 0, EndReason::Forbidden)]);
    asks(&mut core, a, 1, Bytes::new());
    let messages = core.messages();
    assert_eq!(messages[0], (1, policy(current(5, &IN_CHINA))));
    assert!(matches!(&messages[1..], [(1, Message::End(_))]));
}

#[test]
fn an_excluded_relay_drops_the_track() {
    let (mut core, a) = forwarding();
    core.receive(a, policy(current(5, &[*b"SG"])));
    assert_eq!(core.ends(), [(1, 0, EndReason::Forbidden)]);
    assert_eq!(core.forwarder.stats().tracks, 0);
}
