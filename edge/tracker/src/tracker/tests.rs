use super::*;

const HASH: &str = "00000000000000000000";

fn swarm(tenant: &str, room: &str, stream: &str, address: &str) -> Swarm {
    Swarm {
        room: RoomName {
            tenant: tenant.parse().unwrap(),
            room: room.parse().unwrap(),
        },
        stream: stream.parse().unwrap(),
        network: Network::public(address.parse().unwrap()).unwrap(),
    }
}

fn school() -> Swarm {
    swarm("north", "math", "teacher", "192.0.2.1")
}

fn peer_id(id: ConnectionId) -> String {
    format!("{:020}", id.0)
}

fn message(id: ConnectionId, mut fields: Value) -> String {
    let usual = json!({"action": "announce", "info_hash": HASH, "peer_id": peer_id(id)});
    for (key, value) in usual.as_object().unwrap() {
        if fields.get(key).is_none() {
            fields[key] = value.clone();
        }
    }
    fields.to_string()
}

fn offers(count: usize) -> Value {
    json!({"offers": vec![json!({"offer_id": HASH, "offer": {"type": "offer", "sdp": "v=0"}}); count]})
}

fn answer(to: ConnectionId) -> Value {
    json!({"to_peer_id": peer_id(to), "offer_id": HASH, "answer": {"type": "answer", "sdp": "v=1"}})
}

impl Tracker {
    fn drain(&mut self) -> Vec<(ConnectionId, Value)> {
        let outputs = std::iter::from_fn(|| self.poll_output());
        let outputs = outputs.map(|(to, text)| (to, serde_json::from_str(&text).unwrap()));
        outputs.collect()
    }

    /// What the others get.
    fn announce(&mut self, id: ConnectionId, fields: Value) -> Vec<(ConnectionId, Value)> {
        self.receive(Time::ZERO, id, &message(id, fields)).unwrap();
        self.drain().into_iter().filter(|it| it.0 != id).collect()
    }

    fn join(&mut self, swarm: Swarm) -> ConnectionId {
        let id = self.connect(swarm, "").unwrap();
        self.announce(id, json!({}));
        id
    }
}

#[test]
fn two_peers_exchange_one_offer_and_one_answer() {
    let mut tracker = Tracker::default();
    let (anna, ben) = (tracker.join(school()), tracker.join(school()));
    tracker
        .receive(Time::ZERO, ben, &message(ben, json!({})))
        .unwrap();
    let status = json!({"action": "announce", "info_hash": HASH, "interval": 20, "complete": 0, "incomplete": 2, "candidates": 1});
    assert_eq!(tracker.drain(), [(ben, status)]);
    assert_eq!(tracker.announce(anna, answer(ben)), [], "without an offer");

    let offer = json!({"action": "announce", "info_hash": HASH, "peer_id": peer_id(ben), "offer_id": HASH,
        "offer": {"type": "offer", "sdp": "v=0"}});
    assert_eq!(tracker.announce(ben, offers(5)), [(anna, offer)]);
    let answered = json!({"action": "announce", "info_hash": HASH, "peer_id": peer_id(anna), "offer_id": HASH,
        "answer": {"type": "answer", "sdp": "v=1"}});
    assert_eq!(tracker.announce(anna, answer(ben)), [(ben, answered)]);
    for (from, fields) in [(anna, answer(ben)), (anna, offers(1)), (ben, offers(1))] {
        assert_eq!(tracker.announce(from, fields), []);
    }

    let left = json!({"action": "announce", "info_hash": HASH, "left": peer_id(ben)});
    assert_eq!(
        tracker.announce(ben, json!({"event": "stopped"})),
        [(anna, left)]
    );
    tracker.disconnect(ben);
    tracker.disconnect(anna);
    assert!(tracker.peers.is_empty() && tracker.swarms.is_empty() && tracker.outputs.is_empty());
}

#[test]
fn nothing_crosses_to_another_tenant_room_stream_address_or_info_hash() {
    let mut tracker = Tracker::default();
    let anna = tracker.join(school());
    for other in [
        swarm("south", "math", "teacher", "192.0.2.1"),
        swarm("north", "art", "teacher", "192.0.2.1"),
        swarm("north", "math", "screen", "192.0.2.1"),
        swarm("north", "math", "teacher", "192.0.2.2"),
    ] {
        let other = tracker.join(other);
        for (from, fields) in [(other, offers(5)), (other, answer(anna)), (anna, offers(5))] {
            assert_eq!(tracker.announce(from, fields), []);
        }
    }
    let other = tracker.connect(school(), "").unwrap();
    let mut fields = offers(5);
    fields["info_hash"] = "1".repeat(20).into();
    assert_eq!(tracker.announce(other, fields), []);
}

#[test]
fn connections_introductions_and_messages_are_bounded() {
    let mut tracker = Tracker::default();
    for _ in 0..MAX_PER_IDENTITY {
        tracker.connect(school(), "anna").unwrap();
    }
    assert_eq!(
        tracker.connect(school(), "anna").unwrap_err().scope,
        "identity"
    );
    let all: Vec<_> = (MAX_PER_IDENTITY..MAX_SWARM)
        .map(|_| tracker.join(school()))
        .collect();
    assert_eq!(tracker.connect(school(), "ben").unwrap_err().scope, "swarm");

    let offered = (1..MAX_MESSAGES).map(|_| tracker.announce(all[0], offers(10)).len());
    assert_eq!(offered.sum::<usize>(), MAX_INTRODUCTIONS);
    let next = message(all[0], json!({}));
    let refused = tracker.receive(Time::ZERO, all[0], &next);
    assert!(matches!(refused, Err(Error::TooManyMessages { .. })));
    assert_eq!(
        tracker.receive(Time::ZERO + INTERVAL, all[0], &next),
        Ok(())
    );
}

#[test]
fn invalid_messages_are_refused_with_their_reason() {
    let mut tracker = Tracker::default();
    let (anna, ben) = (
        tracker.join(school()),
        tracker.connect(school(), "").unwrap(),
    );
    let mut long = answer(ben);
    long["answer"]["sdp"] = "a".repeat(4_097).into();
    for (from, fields, why) in [
        (
            anna,
            json!({"action": "scrape"}),
            "unknown variant `scrape`",
        ),
        (anna, json!({"peer_id": "short"}), "5 characters"),
        (anna, json!({"peer_id": peer_id(ben)}), "must not change"),
        (anna, json!({"answer": {"sdp": ""}}), "needs to_peer_id"),
        (anna, offers(11), "more than 10 offers"),
        (anna, long, "longer than 4096"),
        (ben, json!({"peer_id": peer_id(anna)}), "another connection"),
    ] {
        let error = tracker.receive(Time::ZERO, from, &message(from, fields));
        let error = error.unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }
    assert_eq!(tracker.drain(), []);
}
