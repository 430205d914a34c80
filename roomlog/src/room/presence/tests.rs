use proptest::{collection::vec, prelude::*};

use super::*;

fn session(id: u8) -> SessionId {
    SessionId([id; 16])
}

fn complete(id: u8, version: u64, names: Vec<String>) -> Roster {
    Roster {
        session: session(id),
        version,
        whole: true,
        count: names.len() as u64,
        joins: names.len() as u64,
        leaves: 0,
        names,
    }
}

fn sampled(id: u8, version: u64, count: u64, names: Vec<String>) -> Roster {
    Roster {
        whole: false,
        count,
        joins: count,
        ..complete(id, version, names)
    }
}

fn names(range: std::ops::Range<usize>) -> Vec<String> {
    range.map(|n| format!("m{n:04}")).collect()
}

/// Presence, and the keyed state that its changes make.
#[derive(Default)]
struct Fixture {
    presence: Presence,
    state: BTreeMap<String, Bytes>,
    changes: usize,
}

impl Fixture {
    fn set_roster(&mut self, at: u64, roster: Roster) {
        self.presence.set_roster(roster).unwrap();
        self.publish_changes(at);
    }

    fn publish_changes(&mut self, at: u64) {
        for change in self.presence.take_changes(at) {
            self.apply(change);
        }
    }

    fn apply(&mut self, change: Change) {
        self.changes += 1;
        match change.body.is_empty() {
            true => assert!(self.state.remove(&change.key).is_some(), "{}", change.key),
            false => drop(self.state.insert(change.key, change.body)),
        }
    }

    fn update_summary(&mut self, at: u64) -> bool {
        let change = self.presence.update_summary(at);
        let told = change.is_some();
        change.into_iter().for_each(|change| self.apply(change));
        told
    }

    fn keys(&self) -> Vec<&str> {
        self.state.keys().map(String::as_str).collect()
    }

    fn summary(&self) -> Bytes {
        self.state.get(TOPIC).cloned().expect("a summary")
    }
}

fn summary(count: u64, joins: u64, leaves: u64, sample: Vec<String>) -> Bytes {
    body::Summary {
        count,
        joins,
        leaves,
        sample,
    }
    .encode()
}

#[test]
fn only_changes_of_rosters_are_published() {
    let mut room = Fixture::default();
    room.set_roster(0, complete(1, 1, vec!["anna".into(), "ben".into()]));
    assert_eq!(room.keys(), ["presence/anna", "presence/ben"]);
    assert_eq!(room.state["presence/ben"], body::member("ben"));
    // Ben moves to another edge, which reports it before the old one notices that he left.
    room.set_roster(0, complete(2, 1, vec!["ben".into()]));
    room.set_roster(0, complete(1, 2, vec!["anna".into()]));
    assert_eq!(
        (room.keys().len(), room.changes),
        (2, 2),
        "no change is published"
    );
    // Late and duplicate rosters have no effect.
    room.set_roster(0, complete(1, 1, vec!["carl".into()]));
    room.set_roster(0, complete(1, 2, vec!["carl".into()]));
    assert_eq!(room.changes, 2);
    assert_eq!(room.presence.roster_version(session(1)), 2);
    room.set_roster(0, complete(2, 2, vec![]));
    assert_eq!(room.keys(), ["presence/anna"]);
    assert_eq!(room.presence.roster_version(session(2)), 0);
}

#[test]
fn a_lost_edge_loses_its_members_unless_it_sent_a_newer_roster() {
    let mut room = Fixture::default();
    room.set_roster(0, complete(1, 4, vec!["anna".into()]));
    assert!(!room.presence.expire_roster(session(1), 3));
    assert!(!room.presence.expire_roster(session(2), 4));
    assert!(room.presence.expire_roster(session(1), 4));
    room.publish_changes(0);
    assert!(room.state.is_empty());
    assert_eq!(
        room.presence,
        Presence {
            leaves: 1,
            joins: 1,
            ..Presence::default()
        }
    );
    // The edge was only slow, and sends its roster again.
    room.set_roster(0, complete(1, 4, vec!["anna".into()]));
    assert_eq!(room.keys(), ["presence/anna"]);
}

#[test]
fn many_members_have_a_summary_instead_of_keys() {
    let mut room = Fixture::default();
    room.set_roster(0, complete(1, 1, names(0..400)));
    room.set_roster(0, complete(2, 1, names(300..500)));
    assert_eq!(room.keys().len(), MAX_LISTED);
    room.set_roster(10_000, complete(2, 2, names(300..501)));
    assert_eq!(room.keys(), ["presence"]);
    let mixed = |from: usize| -> Vec<String> {
        let pairs = (0..MAX_SAMPLE / 2).flat_map(|n| [n, n + from]);
        pairs.map(|n| format!("m{n:04}")).collect()
    };
    assert_eq!(room.summary(), summary(501, 0, 0, mixed(300)));
    assert!(!room.update_summary(11_000), "nothing changed");

    // 600 more members at a third edge, which sends only a sample; then some leave.
    room.set_roster(12_000, sampled(3, 1, 600, names(600..620)));
    assert!(room.update_summary(12_000));
    let told = room.summary();
    assert!(
        told.starts_with(b"\xa4\x65count\x19\x04\xb1"),
        "1201: 400, 201 and 600"
    );
    room.set_roster(
        14_000,
        Roster {
            count: 580,
            joins: 620,
            leaves: 40,
            ..sampled(3, 2, 0, names(600..620))
        },
    );
    assert!(room.update_summary(16_000));
    let told = room.summary();
    assert!(
        told.windows(8).any(|w| w == b"\x65joins\x05\x66"),
        "20 in 4 s: {told:?}"
    );
    assert!(
        told.windows(8).any(|w| w == b"leaves\x0a\x66"),
        "40 in 4 s: {told:?}"
    );

    // The keys return once there are few members and all names are known.
    room.set_roster(
        17_000,
        Roster {
            count: 10,
            ..sampled(3, 3, 0, names(600..610))
        },
    );
    room.set_roster(17_000, complete(1, 2, names(0..100)));
    assert_eq!(room.keys(), ["presence"], "one roster is a sample");
    room.set_roster(17_000, complete(3, 4, names(600..610)));
    assert_eq!(room.keys().len(), 100 + 201 + 10);
}

#[test]
fn a_room_near_the_limit_does_not_alternate() {
    let mut room = Fixture::default();
    room.set_roster(0, complete(1, 1, names(0..500)));
    room.set_roster(0, complete(2, 1, names(500..501)));
    for version in 2..10 {
        room.set_roster(
            0,
            complete(2, version, names(500..500 + version as usize % 2)),
        );
        assert_eq!(room.keys(), ["presence"]);
    }
    room.set_roster(0, complete(1, 2, names(0..RELIST_BELOW + 1)));
    room.set_roster(0, complete(2, 10, vec![]));
    assert_eq!(room.keys(), ["presence"]);
    room.set_roster(0, complete(1, 3, names(0..RELIST_BELOW)));
    assert_eq!(room.keys().len(), RELIST_BELOW);
}

#[test]
fn truncated_rosters_are_sent_again_once_there_is_space() {
    let mut room = Fixture::default();
    room.set_roster(0, complete(1, 1, names(0..500)));
    room.set_roster(0, complete(2, 1, names(500..1_000)));
    room.set_roster(0, complete(3, 1, names(1_000..1_500)));
    assert_eq!(room.presence.names, MAX_STORED_NAMES + MAX_SAMPLE);
    assert_eq!(
        room.presence.roster_version(session(3)),
        0,
        "the edge has to send it again"
    );
    room.set_roster(0, complete(1, 2, vec![]));
    room.set_roster(0, complete(2, 2, vec![]));
    assert_eq!(room.keys(), ["presence"]);
    // The same version is accepted, because the stored roster is truncated.
    room.set_roster(0, complete(3, 1, names(1_000..1_300)));
    assert_eq!(room.keys().len(), 300);
    assert_eq!(room.presence.roster_version(session(3)), 1);
}

#[test]
fn arbitrary_counts_do_not_overflow() {
    let mut room = Fixture::default();
    for id in 1..4 {
        let roster = Roster {
            joins: MAX_VARINT,
            leaves: MAX_VARINT,
            ..sampled(id, 1, MAX_VARINT, names(0..1))
        };
        room.set_roster(u64::from(id), roster);
        room.presence.expire_roster(session(1), 1);
    }
    room.update_summary(9_000);
    let mut out = BytesMut::new();
    room.presence.encode(&mut out);
}

#[test]
fn the_number_of_edges_is_limited() {
    let mut presence = Presence::default();
    let edge = |id: usize| Roster {
        session: SessionId((id as u128).to_be_bytes()),
        ..complete(0, 1, names(0..1))
    };
    for id in 0..MAX_EDGES {
        presence.set_roster(edge(id)).unwrap();
    }
    let refused = presence.set_roster(edge(MAX_EDGES)).unwrap_err();
    assert_eq!(
        refused.to_string(),
        "the room has reached its limit of 256 edges with members"
    );
}

#[test]
fn long_names_have_distinct_keys() {
    let long = "é".repeat(60);
    let (a, b) = (key(&format!("{long}a")), key(&format!("{long}b")));
    assert!(a.len() <= MAX_KEY && b.len() <= MAX_KEY);
    assert_ne!(a, b);
    assert_eq!(key("anna"), "presence/anna");
}

proptest! {
    /// With late, duplicate and expired rosters the keyed state lists the members of the newest rosters, or has a
    /// summary with their number. The encoding round-trips.
    #[test]
    fn the_keyed_state_matches_the_newest_rosters(steps in vec((0u8..5, 1u64..6, 0usize..700, 0usize..400, any::<bool>()), 1..40)) {
        let mut room = Fixture::default();
        let mut expected: BTreeMap<u8, (u64, Vec<String>)> = BTreeMap::new();
        for (at, (id, version, first, len, expires)) in (0..).zip(steps) {
            let at = at * 1_000;
            if expires {
                if room.presence.expire_roster(session(id), version) {
                    expected.remove(&id);
                }
                room.publish_changes(at);
            } else {
                let names = names(first..first + len.min(MAX_NAMES));
                let held = room.presence.edges.get(&session(id)).map_or(0, |edge| match edge.truncated {
                    true => edge.version - 1,
                    false => edge.version,
                });
                room.set_roster(at, complete(id, version, names.clone()));
                if version > held && names.is_empty() {
                    expected.remove(&id);
                } else if version > held {
                    expected.insert(id, (version, names));
                }
            }
            room.update_summary(at);
            let sum: usize = expected.values().map(|(_, names)| names.len()).sum();
            let there: BTreeSet<&String> = expected.values().flat_map(|(_, names)| names).collect();
            if room.state.contains_key(TOPIC) {
                prop_assert_eq!(room.state.len(), 1);
                let cut = room.presence.edges.values().any(|edge| edge.truncated);
                prop_assert!(cut || there.len() > RELIST_BELOW);
                let count = room.presence.count();
                prop_assert!(count == there.len() || count == sum, "{} or {}, not {}", there.len(), sum, count);
            } else {
                let want: Vec<String> = there.iter().map(|name| key(name)).collect();
                prop_assert_eq!(room.keys(), want);
                prop_assert!(there.len() <= MAX_LISTED);
            }
            let mut out = BytesMut::new();
            room.presence.encode(&mut out);
            let read = Presence::decode(&mut longspan_proto::wire::Reader::new(out.freeze())).unwrap();
            prop_assert_eq!(&read, &room.presence);
        }
    }
}
