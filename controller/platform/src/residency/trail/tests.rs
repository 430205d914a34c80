use longspan_proto::ids::Tenant;
use longspan_telemetry::{Lost, Node, Traffic};
use serde_json::json;

use super::*;

const WINDOW: Span = Span {
    from_ms: 0,
    to_ms: 200_000,
};

fn room() -> RoomName {
    RoomName {
        tenant: Tenant::default_tenant(),
        room: "math".parse().unwrap(),
    }
}

/// A node such as `hk-relay` that has answered.
fn known(name: &str) -> Coverage {
    let node = json!({
        "id": name, "role": &name[3..], "boot": "", "region": "", "zone": "", "country": name[..2].to_uppercase(),
        "city": "", "lat": 0, "lon": 0, "quic": [], "http": "", "rtmp": "", "admin": "", "version": "", "attached": [],
    });
    Coverage {
        node: serde_json::from_value(node).unwrap(),
        error: None,
        oldest_ms: Some(1),
        losing_since_ms: None,
        damaged: 0,
    }
}

fn send(trail: &mut Trail, (from, to): (&str, &str), at_s: u64, message_bytes: u64) {
    let traffic = Traffic {
        to: to.into(),
        bytes: 10,
        message_bytes,
        ..Traffic::default()
    };
    trail.add(
        from,
        Row::new(at_s * 1_000, 10_000, Some(&room()), Body::Traffic(traffic)),
    );
}

/// The node's own records of these intervals.
fn run(trail: &mut Trail, name: &str, intervals: impl IntoIterator<Item = u64>) {
    for interval in intervals {
        let node = Node {
            country: name[..2].to_uppercase(),
            ..Node::default()
        };
        trail.add(
            name,
            Row::new(interval * 10_000, 10_000, None, Body::Node(node)),
        );
    }
}

#[test]
fn both_ends_of_a_link_count_and_the_scope_decides_what_is_outside() {
    let outside = |scope: Option<&str>| {
        let mut trail = Trail::new(WINDOW);
        send(&mut trail, ("cn-relay", "hk-relay"), 20, 4);
        send(&mut trail, ("cn-relay", "sg-edge"), 20, 0);
        let nodes = ["cn-relay", "hk-relay", "sg-edge"];
        nodes.iter().for_each(|it| run(&mut trail, it, [2]));
        trail.add_place(
            "store:old",
            Some("SG"),
            DataKind::Recording,
            Span {
                from_ms: 10_000,
                to_ms: 20_000,
            },
        );
        let policy = json!({"word": "1.1", "reason": "", "owner": "", "since_ms": 0,
            "ways": {"class": 1, "mode": "lecture", "residency": ["CN"], "residency_scope": scope}});
        let policy = serde_json::from_value(policy).unwrap();
        let audit = trail.finish(&room(), Some(policy), &nodes.map(known));
        assert_eq!(audit.countries, ["CN", "HK", "SG"]);
        assert_eq!(audit.missing, []);
        let places = audit.places.iter().filter(|it| it.outside);
        places
            .map(|it| format!("{} {}", it.name, it.data))
            .collect::<Vec<_>>()
    };
    assert_eq!(outside(None), ["hk-relay media", "store:old recording"]);
    assert_eq!(
        outside(Some("all")),
        [
            "hk-relay media",
            "hk-relay messages",
            "sg-edge media",
            "store:old recording"
        ]
    );
}

#[test]
fn each_way_of_losing_records_is_named() {
    let mut trail = Trail::new(WINDOW);
    send(&mut trail, ("cn-relay", "xx-removed"), 20, 0);
    send(&mut trail, ("cn-relay", "hk-relay"), 150, 0);
    run(&mut trail, "cn-relay", (2..=5).chain(8..=15));
    run(&mut trail, "de-relay", 9..=15);
    run(&mut trail, "jp-relay", 2..=15);
    run(&mut trail, "sg-relay", 2..=6);
    let lost = Body::Lost(Lost { records: 7 });
    trail.add("jp-relay", Row::new(40_000, 10_000, None, lost));
    let mut nodes = ["cn-relay", "de-relay", "hk-relay", "jp-relay", "sg-relay"].map(known);
    nodes[1].oldest_ms = Some(80_000);
    nodes[2].error = Some("it is down".into());
    nodes[4].losing_since_ms = Some(60_000);
    let missing = trail.finish(&room(), None, &nodes).missing;
    let expected = [
        ("cn-relay", 50, 70, "not running"),
        ("de-relay", 10, 80, "expired"),
        ("hk-relay", 0, 200, "it is down"),
        ("jp-relay", 30, 40, "could not write: 7"),
        ("sg-relay", 60, 200, "cannot write"),
        ("sg-relay", 60, 150, "no records"),
        ("xx-removed", 0, 200, "no longer"),
    ];
    assert_eq!(missing.len(), expected.len(), "{missing:?}");
    for (gap, (node, from_s, to_s, reason)) in missing.iter().zip(expected) {
        assert_eq!(
            (&*gap.node, gap.from_ms / 1_000, gap.to_ms / 1_000),
            (node, from_s, to_s)
        );
        assert!(gap.reason.contains(reason), "{gap:?}");
    }
}
