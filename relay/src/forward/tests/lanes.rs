//! A link with several connections.

use std::collections::BTreeMap;

use bytes::Bytes;
use longspan_proto::wire::{Message, Priority, Start};
use longspan_topology::link::Event;

use super::{Input, LocalKey, PeerKey, TestCore, link_events::WHY, node, track};

const PRIMARY: PeerKey = PeerKey(1);
const TRACKS: u64 = 300;

fn add_lane(core: &mut TestCore, key: u64) {
    core.input(Input::LaneUp {
        peer: PeerKey(key),
        primary: PRIMARY,
    });
}

/// Confirms subscriptions and delivers a frame for each, until no more come. Returns their number by connection.
fn serve(core: &mut TestCore) -> BTreeMap<u64, u64> {
    let mut counts = BTreeMap::new();
    loop {
        let asked = core.subscriptions();
        if asked.is_empty() {
            return counts;
        }
        for (key, id, _, start) in asked {
            *counts.entry(key).or_default() += 1;
            let first = match start {
                Start::Latest => 0,
                Start::At(position) => position.frame,
            };
            core.ok(PeerKey(key), id, &["origin"]);
            core.open(PeerKey(key), id, id, 0, first);
            core.frame(PeerKey(key), id);
        }
    }
}

/// A core that gets all tracks from `origin` over one connection.
fn busy() -> TestCore {
    let mut core = TestCore::new();
    core.peer(PRIMARY.0, "origin");
    core.routes(&[&["origin"]]);
    for n in 0..TRACKS {
        core.input(Input::Subscribe {
            local: LocalKey(n),
            track: track(&format!("video-{n}")),
            origin: node("origin"),
            start: Start::Latest,
            budget_ms: 0,
            ticket: Bytes::new(),
        });
    }
    assert_eq!(serve(&mut core), [(PRIMARY.0, TRACKS)].into());
    core
}

#[test]
fn a_new_lane_takes_an_equal_share_and_no_other_track_moves() {
    let mut core = busy();
    for (lane, share) in [(2, TRACKS / 2), (3, TRACKS / 3)] {
        add_lane(&mut core, lane);
        let moved = serve(&mut core);
        assert_eq!(moved.len(), 1, "{moved:?}");
        assert!(moved[&lane].abs_diff(share) < share / 4, "{moved:?}");
    }
}

#[test]
fn the_tracks_of_a_failed_lane_move_to_the_links_other_connection() {
    let peer = PeerKey(2);
    let failures = [
        Input::PeerDown { peer },
        Input::Link {
            peer,
            event: Event::Suspect(WHY),
        },
    ];
    for failure in failures {
        let mut core = busy();
        add_lane(&mut core, peer.0);
        let on_lane = serve(&mut core)[&peer.0];
        core.input(failure);
        assert_eq!(serve(&mut core), [(PRIMARY.0, on_lane)].into());
    }
}

#[test]
fn another_path_is_asked_at_once_when_one_connection_is_suspected() {
    let mut core = busy();
    add_lane(&mut core, 2);
    let on_lane = serve(&mut core)[&2];
    let other = core.peer(3, "other");
    core.routes(&[&["origin"], &["other", "origin"]]);
    core.input(Input::Link {
        peer: PeerKey(2),
        event: Event::Suspect(WHY),
    });
    let asked = core.subscriptions().into_iter();
    assert_eq!(
        asked.filter(|(key, ..)| *key == other.0).count() as u64,
        on_lane
    );
}

#[test]
fn lanes_are_left_with_their_link_when_tcp_replaces_it() {
    let mut core = busy();
    add_lane(&mut core, 2);
    serve(&mut core);
    let tcp = core.peer(3, "origin");
    core.input(Input::Standby {
        peer: PRIMARY,
        is_standby: true,
    });
    assert_eq!(serve(&mut core), [(tcp.0, TRACKS)].into());
}

#[test]
fn a_track_may_change_lanes_on_a_full_link() {
    let mut core = TestCore::new();
    core.peer(PRIMARY.0, "a");
    add_lane(&mut core, 2);
    core.publish("video");
    core.publish_group("video", 0);
    core.publish_frame("video", Priority::VideoKey, 50_000);
    core.peer_subscribes(PRIMARY, 0, &[], &["a"]);
    core.outputs();
    core.input(Input::Load {
        peer: PeerKey(2),
        sent_bps: 1_000_000,
        capacity_bps: 1_000_000,
    });
    core.peer_subscribes(PeerKey(2), 0, &[], &["a"]);
    let messages = core.messages();
    assert!(
        matches!(messages[..], [(2, Message::Ok(_))]),
        "{messages:?}"
    );
}
