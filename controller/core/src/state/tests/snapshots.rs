//! What nodes are given for the time without a controller.

use bytes::Bytes;
use longspan_proto::{
    control::{RoomState, Snapshot, SnapshotEntry},
    snapshot::{RECORDING, STREAM_KEYS},
};
use longspan_store::encode;
use prost::Message;

use super::{
    groups::relay_with_disk,
    lifecycle::store,
    path_policies::{request, within},
    residency::all_within,
    *,
};
use crate::state::{
    controls::resource::{Control, DAY_MS, Restriction, Tenant as Settings},
    key::PlatformKey,
};

const RELAYS: [&str; 3] = ["bj-relay-1", "hk-relay-1", "sg-relay-1"];
const CLASS: &str = "rooms/default/class";

/// Each region is a country. The last controller leads.
struct Backbone {
    world: World,
    conns: BTreeMap<&'static str, Conn>,
}

impl Backbone {
    fn new() -> Backbone {
        let mut backbone = Backbone {
            world: World::new(),
            conns: BTreeMap::new(),
        };
        backbone.supply();
        for name in RELAYS
            .into_iter()
            .chain(["hk-relay-2", "hk-relay-3", "hk-edge-1", "sg-edge-1"])
        {
            backbone.join(name, |_| {});
        }
        backbone.wait(1);
        backbone
    }

    fn leader(&self) -> usize {
        self.world.controllers.len() - 1
    }

    fn input(&mut self, input: Input) {
        self.world.input(self.leader(), input);
    }

    /// Does what the platform does at the start of a term.
    fn supply(&mut self) {
        self.input(Input::UserKeys(Keys::default()));
        for prefix in [STREAM_KEYS, RECORDING] {
            self.input(Input::SnapshotEntries(prefix, Vec::new()));
        }
    }

    fn join(&mut self, name: &'static str, change: impl FnOnce(&mut Join)) {
        let disk = longspan_proto::directory::hash(name.as_bytes());
        let mut join = relay_with_disk(name, 1, disk);
        join.node.country = name[..2].to_uppercase();
        change(&mut join);
        let conn = self.world.join_with(self.leader(), join);
        self.conns.insert(name, conn);
        self.world.settle();
    }

    fn disconnect(&mut self, name: &str) {
        let conn = self.conns.remove(name).unwrap();
        self.input(Input::Disconnected(conn));
    }

    fn elect(&mut self) {
        self.conns.clear();
        self.input(Input::StoreLost("deposed".into()));
        self.world.elect();
    }

    fn wait(&mut self, seconds: u64) {
        for _ in 0..2 * seconds {
            for conn in self.conns.clone().into_values() {
                self.input(Input::Received(conn, NodeMessage::Heartbeat));
            }
            self.input(Input::ElectionRenewed(self.world.now().time));
            self.world.advance(Duration::from_millis(500));
        }
    }

    fn pushed(&self, name: &str) -> &[to_node::Message] {
        &self.world.controllers[self.leader()].pushed[&self.conns[name]]
    }

    fn sent(&self, name: &str) -> Vec<&Snapshot> {
        Vec::from_iter(
            self.pushed(name)
                .iter()
                .filter_map(|message| match message {
                    to_node::Message::Snapshot(snapshot) => Some(snapshot),
                    _ => None,
                }),
        )
    }

    fn last(&self, name: &str) -> &Snapshot {
        self.sent(name).pop().expect("a snapshot")
    }

    fn entries(&self, relay: &str) -> BTreeMap<String, Bytes> {
        let mut entries = BTreeMap::new();
        for snapshot in self.sent(relay) {
            entries.retain(|key, _| !snapshot.is_whole && !snapshot.removed.contains(key));
            entries.extend(
                snapshot
                    .entries
                    .iter()
                    .map(|entry| (entry.key.clone(), entry.value.clone())),
            );
        }
        entries
    }

    fn state(&self, relay: &str, key: &str) -> RoomState {
        RoomState::decode(self.entries(relay)[key].clone()).unwrap()
    }

    /// What each of [`RELAYS`] has under a key.
    fn spread(&self, key: &str) -> [&'static str; 3] {
        RELAYS.map(|relay| match self.entries(relay).get(key) {
            None => "nothing",
            Some(value) if value.is_empty() => "name",
            Some(_) => "settings",
        })
    }

    fn watch(&mut self, edge: &str) {
        self.world.watch(self.conns[edge], "class");
        self.wait(3);
    }

    fn set_ban(&mut self, is_banned: bool) {
        let ban = Restriction {
            identity: "eve".into(),
            banned_until_ms: u64::MAX,
            ..Restriction::default()
        };
        let key = PlatformKey::Restriction((room("class"), "0".repeat(32)));
        store(&mut self.world, key, is_banned.then(|| encode(&ban)));
        self.world.advance(Duration::from_millis(20));
    }

    fn set_tenant(&mut self, name: &str, settings: Option<Settings>) {
        let key = PlatformKey::Tenant(name.parse().unwrap());
        store(&mut self.world, key, settings.as_ref().map(encode));
        self.wait(1);
    }
}

#[test]
fn an_edge_gets_only_the_date_of_its_keys_and_all_get_a_confirmation_each_minute() {
    let mut backbone = Backbone::new();
    backbone.wait(60);
    let kinds = backbone
        .pushed("hk-edge-1")
        .iter()
        .filter_map(|message| match message {
            to_node::Message::Keyring(_) => Some(None),
            to_node::Message::Snapshot(sent) => Some(Some((sent.entries.len(), sent.max_age_ms))),
            _ => None,
        });
    assert_eq!(
        Vec::from_iter(kinds),
        [None, Some((0, DAY_MS)), Some((0, DAY_MS))]
    );
    let sent = backbone
        .sent("hk-relay-1")
        .into_iter()
        .map(|sent| (sent.is_whole, sent.entries.len()));
    assert_eq!(Vec::from_iter(sent), [(true, 1), (false, 0)]);
}

#[test]
fn a_ban_goes_at_once_to_where_the_room_runs_and_closes_it_elsewhere() {
    let mut backbone = Backbone::new();
    backbone.watch("hk-edge-1");
    assert_eq!(backbone.spread(CLASS), ["nothing", "settings", "nothing"]);
    assert_eq!(backbone.state("hk-relay-1", CLASS).members.len(), 3);
    let digest = backbone.last("hk-relay-1").digest;

    backbone.set_ban(true);
    assert_eq!(backbone.spread(CLASS), ["name", "settings", "name"]);
    assert_eq!(
        backbone
            .state("hk-relay-1", CLASS)
            .control
            .unwrap()
            .restrictions[0]
            .identity,
        "eve"
    );
    backbone.set_ban(false);
    assert_eq!(backbone.spread(CLASS), ["nothing", "settings", "nothing"]);
    assert_eq!(backbone.last("hk-relay-1").digest, digest);
}

#[test]
fn a_country_keeps_its_rooms_when_its_leases_end_and_the_leader_changes() {
    let mut backbone = Backbone::new();
    backbone.set_ban(true);
    backbone.watch("hk-edge-1");
    backbone.watch("sg-edge-1");
    assert_eq!(backbone.spread(CLASS), ["name", "settings", "settings"]);
    let digest = backbone.last("sg-relay-1").digest;
    backbone.disconnect("sg-relay-1");
    backbone.disconnect("sg-edge-1");
    backbone.wait(20);

    let others = backbone.conns.clone();
    backbone.elect();
    others
        .into_keys()
        .for_each(|name| backbone.join(name, |_| {}));
    backbone.join("sg-relay-1", |join| join.snapshot = digest);
    backbone.wait(30);
    assert!(
        backbone.sent("sg-relay-1").is_empty(),
        "the platform's entries are missing"
    );
    backbone.supply();
    backbone.wait(1);
    let sent = backbone
        .sent("sg-relay-1")
        .into_iter()
        .map(|sent| (sent.is_whole, sent.entries.len(), sent.digest));
    assert_eq!(Vec::from_iter(sent), [(false, 0, digest)]);
}

#[test]
fn a_created_room_starts_everywhere_and_goes_with_its_tenant() {
    let mut backbone = Backbone::new();
    backbone.set_tenant("school", Some(Settings::default()));
    // The tenant's default must not be taken from this room.
    let name = RoomName {
        tenant: "school".parse().unwrap(),
        ..room("0")
    };
    let created = Control {
        created_ms: 1,
        max_participants: Some(30),
        ..Control::default()
    };
    store(
        &mut backbone.world,
        PlatformKey::Control(name),
        Some(encode(&created)),
    );
    backbone.set_tenant(
        "school",
        Some(Settings {
            created_ms: 1,
            ..Settings::default()
        }),
    );
    let limit = |key| {
        backbone
            .state("bj-relay-1", key)
            .control
            .unwrap()
            .max_participants
    };
    assert_eq!(["rooms/school", "rooms/school/0"].map(limit), [0, 30]);
    backbone.set_tenant("school", None);
    assert_eq!(
        Vec::from_iter(backbone.entries("bj-relay-1").into_keys()),
        ["rooms/default"]
    );
}

#[test]
fn settings_go_to_the_home_and_the_residency_and_never_leave_the_scope_all() {
    let mut backbone = Backbone::new();
    request(&mut backbone.world, 0, "class", within(&[b"HK"])).unwrap();
    backbone.wait(1);
    assert_eq!(backbone.spread(CLASS), ["name", "settings", "name"]);
    backbone.set_tenant(
        "default",
        Some(Settings {
            home: "sg".parse().ok(),
            ..Settings::default()
        }),
    );
    assert_eq!(backbone.spread(CLASS), ["name", "settings", "settings"]);
    request(&mut backbone.world, 0, "class", all_within(b"HK")).unwrap();
    backbone.watch("sg-edge-1");
    assert_eq!(backbone.spread(CLASS), ["name", "settings", "name"]);
}

#[test]
fn a_tenants_default_has_the_tickets_that_its_rooms_get() {
    let mut backbone = Backbone::new();
    request(&mut backbone.world, 0, "model", all_within(b"HK")).unwrap();
    let policy = backbone.world.state().policies.policy_of(&room("model"));
    backbone.set_tenant(
        "default",
        Some(Settings {
            policy,
            ..Settings::default()
        }),
    );
    backbone.watch("hk-edge-1");
    let default = backbone.state("hk-relay-1", "rooms/default");
    let sent = backbone
        .world
        .room_sent(backbone.conns["hk-edge-1"], "class")
        .unwrap();
    assert_eq!(default.media_ticket, sent.media_ticket);
    assert_eq!(default.messages_ticket, sent.messages_ticket);
    assert!(
        longspan_proto::wire::ticket::Terms::read(&default.messages_ticket)
            .unwrap()
            .binds_all
    );
    assert_eq!(backbone.spread(CLASS), ["nothing", "settings", "nothing"]);
}

#[test]
fn a_leader_in_doubt_confirms_nothing() {
    let doubts: [fn(&mut Backbone); 3] = [
        |backbone| backbone.world.advance(Duration::from_secs(70)),
        |backbone| {
            backbone.input(Input::StoreLost("cut".into()));
            backbone.wait(70);
        },
        |backbone| {
            backbone.join("sg-relay-1", |join| join.revision = 1 << 40);
            assert_eq!(backbone.world.controllers[0].eras, [1]);
            backbone.wait(70);
            backbone.input(Input::EraRaised(1));
            backbone.wait(70);
        },
    ];
    for doubt in doubts {
        let mut backbone = Backbone::new();
        doubt(&mut backbone);
        assert_eq!(backbone.sent("hk-relay-1").len(), 1);
    }
}

#[test]
fn a_maximum_age_of_zero_is_sent_without_entries() {
    let mut backbone = Backbone::new();
    backbone.elect();
    backbone.world.controllers[1]
        .state
        .cx
        .limits
        .snapshot_max_age = Duration::ZERO;
    backbone.supply();
    backbone.join("hk-relay-1", |_| {});
    backbone.wait(30);
    let last = backbone.last("hk-relay-1");
    assert_eq!(
        (last.is_whole, last.max_age_ms, last.entries.len()),
        (true, 0, 0)
    );
}

#[test]
fn a_large_snapshot_goes_in_parts_and_a_change_of_it_alone() {
    let mut backbone = Backbone::new();
    let keys = |count| {
        let entry = |number| SnapshotEntry {
            key: format!("{STREAM_KEYS}{number}"),
            tenant: String::new(),
            value: vec![0; 1_000].into(),
        };
        Input::SnapshotEntries(STREAM_KEYS, (0..count).map(entry).collect())
    };
    backbone.input(keys(150));
    let changes = query::snapshot_changes(backbone.world.state());
    assert_eq!(
        query::snapshot_holders(backbone.world.state(), changes),
        None
    );
    backbone.join("hk-relay-1", |_| {});
    backbone.wait(1);
    assert_eq!(
        query::snapshot_holders(backbone.world.state(), changes)
            .unwrap()
            .1
            .len(),
        5
    );
    let parts = backbone
        .sent("hk-relay-1")
        .into_iter()
        .map(|part| (part.is_whole, part.has_more));
    assert_eq!(
        Vec::from_iter(parts),
        [(true, true), (false, true), (false, false)]
    );
    assert_eq!(
        backbone.entries("hk-relay-1"),
        backbone.entries("hk-relay-2")
    );

    backbone.input(keys(149));
    backbone.wait(1);
    assert_eq!(backbone.last("hk-relay-1").removed, ["stream-keys/149"]);
    assert!(backbone.last("hk-relay-1").entries.is_empty());
}

#[test]
fn a_change_of_thousands_of_rooms_takes_effect_as_one() {
    let mut backbone = Backbone::new();
    let ended = encode(&Control {
        ended_ms: 1,
        ..Control::default()
    });
    for number in 0..2_500 {
        let key = PlatformKey::Control(room(&number.to_string()));
        backbone.world.controllers[0]
            .state
            .platform_stored(key, Some(&ended));
    }
    backbone.set_tenant("default", Some(Settings::default()));
    assert_eq!(backbone.entries("bj-relay-1").len(), 2_501);
    assert_eq!(
        backbone
            .sent("bj-relay-1")
            .iter()
            .filter(|part| !part.has_more)
            .count(),
        2
    );
}
