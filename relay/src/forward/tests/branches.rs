//! Route tables with prices: audio has paths of its own, and a track joins a neighbour that has it anyway.

use longspan_proto::wire::End;
use longspan_topology::{link::Event, routes::Extra};

use super::{link_events::WHY, *};

fn path(hops: &[(&str, &str)]) -> BTreeMap<NodeId, Vec<Path>> {
    let hops = hops.iter().map(|(name, net)| Hop {
        node: node(name),
        net: Net::new(net).unwrap(),
    });
    [(
        node("far"),
        vec![Path {
            hops: hops.collect(),
            cost_us: 0,
        }],
    )]
    .into()
}

/// A core that gets video from `far` over the internet, and may join `near`.
fn receiving() -> (TestCore, [PeerKey; 3]) {
    let mut core = TestCore::new();
    let peers = [
        core.peer(1, "far"),
        core.peer_on(2, "far", "line"),
        core.peer(3, "near"),
    ];
    let classes = [
        (Extra::Audio.of(0), path(&[("far", "line")])),
        (
            Extra::VideoBranches.of(0),
            path(&[("near", "internet"), ("far", "internet")]),
        ),
    ];
    core.input(Input::Routes(Arc::new(Routes {
        paths: path(&[("far", "internet")]),
        classes: classes.into(),
        ..Routes::default()
    })));
    core.subscribe(1, "far");
    assert_eq!(asked(&mut core), [(1, 0)]);
    core.ok(peers[0], 0, &["far"]);
    core.open(peers[0], 0, 0, 0, 0);
    core.frame(peers[0], 0);
    core.advance(Duration::from_millis(500));
    (core, peers)
}

/// The peers and numbers of subscriptions, none of which has a further path.
fn asked(core: &mut TestCore) -> Vec<(u64, u64)> {
    let all = core.subscriptions().into_iter();
    all.inspect(|it| assert!(it.2.is_empty()))
        .map(|it| (it.0, it.1))
        .collect()
}

fn refuse(core: &mut TestCore, peer: PeerKey, id: u64) {
    let (reason, message) = (EndReason::NotFound, String::new());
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
fn audio_takes_its_own_path() {
    let (mut core, _) = receiving();
    core.outputs();
    core.input(Input::Subscribe {
        local: LocalKey(2),
        track: track("opus"),
        origin: node("far"),
        start: Start::Latest,
        budget_ms: 0,
        ticket: Bytes::new(),
    });
    assert_eq!(asked(&mut core), [(2, 0)]);
}

#[test]
fn a_neighbour_is_asked_until_it_has_the_track_and_then_kept() {
    let (mut core, [far, _, near]) = receiving();
    for (id, pause_ms) in [(0, 500), (1, 1_000)] {
        assert_eq!(asked(&mut core), [(3, id)]);
        refuse(&mut core, near, id);
        core.advance(Duration::from_millis(pause_ms - 1));
        assert_eq!(asked(&mut core), []);
        core.advance(Duration::from_millis(1));
    }
    assert_eq!(asked(&mut core), [(3, 2)]);
    core.ok(near, 2, &["far", "near"]);
    core.open(near, 0, 2, 0, 1);
    core.frame(near, 0);
    assert!(
        core.messages()
            .contains(&(far.0, Message::Unsubscribe(Unsubscribe { id: 0 })))
    );
    core.advance(Duration::from_secs(60));
    assert_eq!(
        (asked(&mut core), core.forwarder.stats().moves_failed),
        (vec![], 0)
    );

    core.input(Input::Link {
        peer: near,
        event: Event::Down(WHY),
    });
    assert_eq!(asked(&mut core), [(1, 1)]);
}

#[test]
fn a_refusal_during_a_failover_does_not_mean_that_the_track_has_ended() {
    let (mut core, [far, line, near]) = receiving();
    assert_eq!(asked(&mut core), [(3, 0)]);
    core.input(Input::Link {
        peer: far,
        event: Event::Down(WHY),
    });
    refuse(&mut core, near, 0);
    assert_eq!(asked(&mut core), [(line.0, 0)]);
}
