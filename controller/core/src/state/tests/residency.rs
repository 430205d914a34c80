//! The residency scope `all`, and policies on running streams.

use longspan_proto::wire::ticket::Terms;

use super::{
    groups::{all_stored, reconcile, relay_with_disk, status_of, stored},
    path_policies::{request, terms, within},
    *,
};
use crate::state::{key::GroupId, resource::Scope};

/// Three relays and an edge in Hong Kong, and two relays and an edge in Singapore.
struct Backbone {
    world: World,
    conns: BTreeMap<NodeId, Conn>,
}

impl Backbone {
    fn new() -> Backbone {
        let mut backbone = Backbone {
            world: World::new(),
            conns: BTreeMap::new(),
        };
        let relays = [
            "hk-relay-1",
            "hk-relay-2",
            "hk-relay-3",
            "sg-relay-1",
            "sg-relay-2",
        ];
        for name in relays.into_iter().chain(["hk-edge-1", "sg-edge-1"]) {
            backbone.add(name);
        }
        backbone
    }

    fn add(&mut self, name: &str) {
        let disk = u64::from(name.contains("relay")) * (self.conns.len() as u64 + 1);
        let mut join = relay_with_disk(name, 1, disk);
        join.node.country = name[..2].to_uppercase();
        self.conns.insert(node(name), self.world.join_with(0, join));
        self.world.settle();
    }

    /// The first member of each group reports that it leads, and that all moves have succeeded.
    fn lead(&mut self) {
        reconcile(&mut self.world);
        for (name, conn) in &self.conns {
            let led = all_stored(&self.world).into_iter().filter_map(|id| {
                let members = stored(&self.world, id).members;
                let voters: Vec<u64> = members.iter().map(|it| it.number).collect();
                (members[0].node == *name).then(|| status_of(id, 1, 1, 1, &voters))
            });
            let moved = self.world.state().rooms.iter().filter_map(|(name, it)| {
                Some(MoveReport {
                    room: name.clone(),
                    transfer_id: it.moving.as_ref()?.transfer_id,
                    from: it.group?,
                    progress: MoveProgress::Moved,
                })
            });
            let status = NodeMessage::Status(
                NodeStatus::default(),
                led.collect(),
                moved.collect(),
                Vec::new(),
            );
            self.world.receive(*conn, status);
        }
        reconcile(&mut self.world);
    }

    fn confine(&mut self, country: &[u8; 2]) -> RoomPolicy {
        request(&mut self.world, 0, "class", all_within(country)).expect("it is set")
    }

    fn group(&self) -> GroupId {
        let group = query::group_of_room(self.world.state(), &room("class"));
        group.expect("it is placed")
    }

    fn replicas(&self) -> Vec<String> {
        let members = stored(&self.world, self.group()).members;
        let mut names: Vec<_> = members.iter().map(|it| it.node.to_string()).collect();
        names.sort();
        names
    }

    fn message_terms(&self, edge: &str) -> Terms {
        let sent = self.world.room_sent(self.conns[edge], "class");
        Terms::read(&sent.expect("it was sent").messages_ticket).expect("a ticket")
    }

    /// Why a residency is refused without force.
    fn refusal(&self, paths: PathPolicyChange) -> String {
        let request = DefaultPolicyRequest {
            tenant: Tenant::default_tenant(),
            reset: false,
            retention: Default::default(),
            paths,
            force: false,
            reason: String::new(),
            owner: String::new(),
        };
        match query::plan_default_policy(self.world.state(), &request) {
            Err(RequestError::Refused(why)) => why,
            other => panic!("{other:?}"),
        }
    }
}

pub fn all_within(country: &[u8; 2]) -> PathPolicyChange {
    PathPolicyChange {
        scope: Some(Scope::All),
        ..within(&[country])
    }
}

#[test]
fn a_policy_applies_to_a_running_stream_with_a_higher_version_each_time() {
    let mut it = Backbone::new();
    let edge = it.conns["hk-edge-1"];
    it.world.watch(edge, "class");
    it.world
        .claim("hk-edge-1", ("class", "teacher"), "ann")
        .unwrap();
    request(&mut it.world, 0, "class", within(&[b"HK"])).unwrap();
    let bound = terms(&it.world, edge);
    assert_eq!(
        (&bound.residency[..], bound.binds_all),
        (&[*b"HK"][..], false)
    );
    assert!(it.message_terms("hk-edge-1").residency.is_empty());
    request(&mut it.world, 0, "class", within(&[])).unwrap();
    let free = terms(&it.world, edge);
    assert!(free.residency.is_empty() && free.version > bound.version);
}

#[test]
fn the_scope_needs_countries_and_three_relays() {
    let it = Backbone::new();
    let why = it.refusal(all_within(b"SG"));
    assert!(why.contains("in SG is 2 (use force"), "{why}");
    let why = it.refusal(PathPolicyChange {
        residency: None,
        ..all_within(b"SG")
    });
    assert!(why.contains("requires a residency"), "{why}");
}

#[test]
fn a_new_room_is_placed_and_published_only_within_its_countries() {
    let mut it = Backbone::new();
    it.confine(b"SG");
    it.world.watch(it.conns["hk-edge-1"], "class");
    it.lead();
    assert_eq!(it.replicas(), ["sg-relay-1", "sg-relay-2"]);
    let refused = it.world.claim("hk-edge-1", ("class", "teacher"), "ann");
    assert!(matches!(refused, Err(ClaimError::Residency { .. })));
    it.world
        .claim("sg-edge-1", ("class", "teacher"), "ann")
        .unwrap();
    // The group grows only by a relay in its country.
    it.add("sg-relay-3");
    it.lead();
    assert_eq!(it.replicas(), ["sg-relay-1", "sg-relay-2", "sg-relay-3"]);

    let id = it.world.next_id();
    let abroad = MoveRequest {
        room: room("class"),
        to: MoveTarget::Region("hk".parse().unwrap()),
        reason: String::new(),
        owner: String::new(),
    };
    it.world.input(0, Input::MoveRoom(id, abroad));
    let answer = format!("{:?}", it.world.controllers[0].move_answers[&id]);
    assert!(answer.contains("outside the residency"), "{answer}");
}

#[test]
fn the_log_moves_before_messages_are_bound() {
    let mut it = Backbone::new();
    it.world.watch(it.conns["sg-edge-1"], "class");
    it.lead();
    assert!(it.replicas().iter().any(|it| it.starts_with("hk")));
    let mut before = Terms::default();
    // From a group without a residency, then from one with another residency.
    for (country, on_the_way) in [(b"SG", &[][..]), (b"HK", &[*b"HK", *b"SG"][..])] {
        let policy = it.confine(country);
        assert_eq!(policy.state, PolicyState::Pending);
        assert!(policy.why.unwrap().contains("has not moved"));
        let moving = it.message_terms("sg-edge-1");
        assert_eq!(moving.residency, on_the_way);
        for _ in 0..4 {
            it.lead();
        }
        let moved = it.message_terms("sg-edge-1");
        assert!(
            moved.binds_all && moved.residency == [*country],
            "{moved:?}"
        );
        assert!(before.version < moving.version && moving.version < moved.version);
        let prefix = String::from_utf8_lossy(country).to_lowercase();
        assert!(it.replicas().iter().all(|it| it.starts_with(&prefix)));
        before = moved;
    }
}

#[test]
fn a_removed_tenants_residency_confines_a_log_until_its_room_is_gone() {
    for is_inherited in [false, true] {
        let mut backbone = Backbone::new();
        let (edge, tenant) = (backbone.conns["hk-edge-1"], Tenant::default_tenant());
        backbone.confine(b"HK");
        let own = key::Key::Policy(room("class")).to_string();
        let tenant_key = key::Key::Platform(key::PlatformKey::Tenant(tenant.clone())).to_string();
        let commit = |world: &mut World, writes| {
            let compares = Vec::new();
            world.engine.commit(&Txn { compares, writes }).unwrap();
            world.settle();
        };
        if is_inherited {
            let stored = backbone.world.engine.read(&own, None).unwrap();
            let default = controls::resource::Tenant {
                policy: store::decode(&stored.entries[0].value),
                ..Default::default()
            };
            let put = Write::put(tenant_key.clone(), store::encode(&default));
            commit(&mut backbone.world, vec![put, Write::Delete(own.clone())]);
        }
        backbone.world.watch(edge, "class");
        backbone.world.settle();
        backbone.lead();

        backbone.world.remove_policies();
        commit(&mut backbone.world, vec![Write::Delete(tenant_key)]);
        let conns: Vec<Conn> = backbone.conns.values().copied().collect();
        backbone.world.advance_with_heartbeats(&conns, 61);
        let terms = backbone.message_terms("hk-edge-1");
        assert!(terms.binds_all && terms.residency == [*b"HK"], "{terms:?}");
        let world = &mut backbone.world;
        assert_eq!(
            query::orphaned_room(world.state(), &tenant),
            Some(room("class"))
        );

        world.receive(edge, NodeMessage::Unwatch(room("class")));
        // One sweep retires the idle room, the next deletes it, and the third its policy.
        world.advance(Duration::from_secs(3_600));
        world.advance(Duration::from_secs(60));
        world.advance(Duration::from_secs(60));
        assert_eq!(query::orphaned_room(world.state(), &tenant), None);
        assert!(!world.keys().iter().any(|key| own.ends_with(key)));
    }
}

#[test]
fn a_group_without_a_quorum_gets_no_new_room_and_is_recovered_from_its_survivor() {
    let mut backbone = Backbone::new();
    for (edge, name) in [("hk-edge-1", "class"), ("sg-edge-1", "other")] {
        backbone.world.watch(backbone.conns[edge], name);
        backbone.lead();
    }
    let (id, Backbone { world, conns }) = (backbone.group(), &mut backbone);
    let recover = |world: &mut World| store_loss::recover(world, 0, Recovered::Group(id));
    assert!(recover(world).is_err(), "it has a quorum");
    for lost in ["hk-relay-1", "hk-relay-2"] {
        world.input(0, Input::Disconnected(conns.remove(lost).unwrap()));
    }
    let status = status_of(
        id,
        groups::member_number(world, id, "hk-relay-3"),
        0,
        1,
        &[1, 2, 3],
    );
    groups::report_status(world, 0, conns["hk-relay-3"], vec![status]);
    world.advance_with_heartbeats(&Vec::from_iter(conns.values().copied()), 20);
    world.watch(conns["hk-edge-1"], "new");
    world.settle();
    let new = query::group_of_room(world.state(), &room("new")).unwrap();
    assert_ne!(stored(world, new).region, stored(world, id).region);

    assert_eq!(recover(world), Ok(true));
    let group = stored(world, id);
    assert_eq!(
        (group.era, group.born, group.members.len()),
        (2, vec![4], 1)
    );
    assert_eq!(group.members[0].node, node("hk-relay-3"));
}
