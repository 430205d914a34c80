//! Several connections to one neighbour, and links that report too much load.

use std::time::Duration;

use longspan_proto::wire::{LinkCondition, LinkStatus, Message, Priority};
use longspan_topology::link::Event;

use super::{Input, PeerKey, TestCore, link_events::WHY};

/// A core that gets a track from `origin` over the first of three nets.
fn on_three_nets() -> (TestCore, [PeerKey; 3]) {
    let mut core = TestCore::new();
    let peers = [(1, "internet"), (2, "line"), (3, "second")]
        .map(|(key, net)| core.peer_on(key, "origin", net));
    core.routes(&[&["origin"]]);
    core.subscribe(1, "origin");
    assert_eq!(asked(&mut core), [1], "the table names `internet`");
    core.ok(peers[0], 0, &["origin"]);
    core.open(peers[0], 0, 0, 0, 0);
    core.frame(peers[0], 0);
    core.outputs();
    (core, peers)
}

fn asked(core: &mut TestCore) -> Vec<u64> {
    core.subscriptions()
        .into_iter()
        .map(|(peer, ..)| peer)
        .collect()
}

#[test]
fn a_track_moves_to_another_net_at_once_when_its_link_goes_down() {
    let (mut core, [peer, ..]) = on_three_nets();
    core.input(Input::Link {
        peer,
        event: Event::Down(WHY),
    });
    assert!(matches!(asked(&mut core)[..], [2 | 3]));
}

#[test]
fn a_standby_is_left_and_not_asked() {
    let (mut core, [first, _, third]) = on_three_nets();
    for peer in [third, first] {
        core.input(Input::Standby {
            peer,
            is_standby: true,
        });
    }
    assert_eq!(asked(&mut core), [2]);
}

#[test]
fn a_track_leaves_a_link_that_cannot_carry_it_for_one_that_can() {
    let (mut core, [first, _, third]) = on_three_nets();
    for peer in [third, first] {
        let status = LinkStatus {
            condition: LinkCondition::Policed,
            limit: 900_000,
            demand: 2_700_000,
            ..LinkStatus::default()
        };
        core.receive(peer, Message::LinkStatus(status));
    }
    assert_eq!(asked(&mut core), [2]);
}

#[test]
fn an_overloaded_link_drops_waiting_video_up_to_the_next_key_frame() {
    let sent_after_a_wait = |capacity_bps| {
        let mut core = TestCore::new();
        let peer = core.peer(1, "a");
        core.publish("video");
        core.peer_subscribes_from(peer, 0, &[], &["a"], super::Start::Latest, 10_000);
        for group in 0..8 {
            core.input(Input::PublishGroup {
                track: super::track("video"),
                group,
                timestamp: group * 500_000,
                origin_time: 0,
            });
            core.publish_frame("video", Priority::VideoKey, 50_000);
            core.publish_frame("video", Priority::VideoDelta, 50_000);
            core.input(Input::Load {
                peer,
                sent_bps: 0,
                capacity_bps,
            });
            core.advance(Duration::from_millis(500));
            core.transmitted(peer);
        }
        core.forwarder.stats().groups_congested
    };
    assert_eq!(sent_after_a_wait(10_000_000), 0);
    assert!(sent_after_a_wait(500_000) > 0);
}
