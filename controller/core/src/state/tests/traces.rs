//! Traces of a room's tracks.

use longspan_proto::ids::Track;

use super::*;

fn track(name: &str, generation: Generation, chain: &str) -> TracedTrack {
    TracedTrack {
        stream: stream("teacher"),
        track: Track::new(name).unwrap(),
        generation,
        chain: chain.split_whitespace().map(node).collect(),
        receivers: 1,
    }
}

#[test]
fn trace_compares_route_tables_with_reported_paths() {
    let mut world = World::new();
    let relay = world.join("hk-relay-1", 1, 0);
    let edges = ["hk-edge-1", "sg-edge-1", "bj-edge-1", "de-edge-1"];
    let conns = edges.map(|edge| world.join(edge, 1, 0));
    for conn in conns {
        world.watch(conn, "class");
        world.receive(conn, NodeMessage::Attached(vec![node("hk-relay-1")]));
        world.receive(conn, NodeMessage::Links(vec![report("hk-relay-1", 20)]));
    }
    world.receive(
        relay,
        NodeMessage::Links(edges.map(|edge| report(edge, 20)).to_vec()),
    );
    world.settle();
    let claim = world
        .claim("hk-edge-1", ("class", "teacher"), "ann")
        .unwrap();
    world.advance_with_heartbeats(&[relay], 1);

    let id = world.next_id();
    world.input(0, Input::Trace(id, room("class")));
    let [hk, sg, bj, _] = conns;
    let straight = "hk-edge-1 hk-relay-1 sg-edge-1";
    let tracks = vec![
        track("audio", claim.generation, straight),
        track("video", claim.generation, straight),
        track("video", Generation::new(0, 0), "old"),
    ];
    world.receive(sg, NodeMessage::Traced(id, tracks));
    let around = track("video", claim.generation, "hk-edge-1 sg-relay-1 bj-edge-1");
    world.receive(bj, NodeMessage::Traced(id, vec![around]));
    world.receive(hk, NodeMessage::Traced(id, Vec::new()));
    // An answer to an unknown trace.
    world.receive(hk, NodeMessage::Traced(id + 99, Vec::new()));
    assert!(
        world.controllers[0].trace_answers.is_empty(),
        "one is waited for"
    );
    world.advance(Duration::from_secs(2));
    let trace = world.controllers[0].trace_answers[&id]
        .clone()
        .expect("a room");
    let teacher = &trace.streams[0];
    assert_eq!(teacher.stream, stream("teacher"));
    let actual = teacher
        .edges
        .iter()
        .map(|e| (e.edge.as_str(), e.verdict.clone()));
    assert_eq!(
        actual.collect::<Vec<_>>(),
        [
            ("bj-edge-1", api::Verdict::Differs),
            ("de-edge-1", api::Verdict::Silent),
            ("sg-edge-1", api::Verdict::MatchesTable),
        ]
    );
    let sg = &teacher.edges[2];
    assert_eq!(sg.actual.len(), 1, "tracks of one way stand together");
    assert_eq!(sg.actual[0].tracks.len(), 2);
    assert_eq!(trace.streams.len(), 1, "no group keeps its messages");

    let id = world.next_id();
    world.input(0, Input::Trace(id, room("klass")));
    assert_eq!(world.controllers[0].trace_answers[&id], None);
    let actual = query::no_room(world.state(), &room("klass"));
    assert_eq!(
        actual,
        RequestError::NotFound {
            what: "room default/klass not found".into(),
            near: Some("class".into()),
        }
    );
}
