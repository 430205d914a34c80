use longspan_api::{ImpairedStream, NodeStatus};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::*;

const START_MS: u64 = 1_800_000_000_000;
const REGIONS: [&str; 3] = ["cn", "hk", "sg"];
const DIRECT: &str = "hk-edge hk-relay cn-relay cn-edge";
const DETOUR: &str = "hk-edge hk-relay sg-relay cn-relay cn-edge";

fn made<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn node(region: &str, role: &str) -> Node {
    let node = made(json!({
        "id": format!("{region}-{role}"), "role": role, "boot": "01", "region": region, "zone": region, "country": "", "city": "",
        "lat": 0.0, "lon": 0.0, "quic": [], "http": "", "rtmp": "", "admin": "", "version": "0.10.0", "attached": [], "up": true,
        "links_up": true, "state": "up", "groups": [], "leads": 0, "edges": 0, "rooms": 0, "members": 0, "viewers": 0, "publishers": 0,
    }));
    Node {
        status: Some(NodeStatus::default()),
        ..node
    }
}

fn link(from: String, to: String) -> Link {
    made(json!({
        "from": from, "to": to, "net": "internet", "up": true, "loss": 0.0, "rate_mbps": 0.0, "capacity_mbps": 100.0,
        "full": false, "price": 0.0, "neighbours": true, "overrides": [], "since_ms": START_MS - 60_000,
    }))
}

fn set(kind: &str) -> longspan_api::Override {
    made(json!({"kind": kind, "reason": "cables", "owner": "ann", "since_ms": START_MS}))
}

/// Three regions with a relay and an edge each, and one placement group.
struct Evening {
    facts: Facts,
    upkeep: Upkeep,
    tracker: Tracker,
    history: BTreeMap<String, (String, Problem)>,
}

impl Evening {
    fn new() -> Evening {
        let nodes = REGIONS
            .iter()
            .flat_map(|region| ["relay", "edge"].map(|role| node(region, role)));
        let ends = REGIONS.iter().flat_map(|a| {
            REGIONS.map(|b| {
                (
                    format!("{a}-relay"),
                    format!("{b}-{}", if *a == b { "edge" } else { "relay" }),
                )
            })
        });
        let members = REGIONS.map(|it| json!({"number": 1, "node": format!("{it}-relay"), "role": "voter", "standing": "here", "leaving": false}));
        let group = made(json!({
            "group": "1.1", "region": "hk", "state": "whole", "era": 1, "revision": 1, "members": members, "voters": [], "learners": [], "rooms": 2,
        }));
        Evening {
            facts: Facts {
                now_ms: START_MS,
                nodes: nodes.collect(),
                links: ends.map(|(from, to)| link(from, to)).collect(),
                groups: vec![(group, Classes::new())],
                ..Facts::default()
            },
            upkeep: Upkeep {
                controllers: made(json!({"leader": "c1", "controllers": []})),
                wrong_clocks: Vec::new(),
                version: Ok(made(
                    json!({"version": "0.10", "target": "0.10", "behind": []}),
                )),
                keys: Ok(Vec::new()),
                webhooks: Ok(Vec::new()),
                problem_webhook: Ok(None),
                limits: Ok(Vec::new()),
                capacity: Ok(Default::default()),
                database: Ok(made(
                    json!({"state": "none", "countries": [], "waiting": 0, "erasures": 0}),
                )),
                erasures: Ok(Vec::new()),
                tariffs: Ok(made(
                    json!({"from_ms": 0, "to_ms": 0, "nets": [], "spent": 0.0}),
                )),
                recordings: Ok(made(json!({"recordings": []}))),
            },
            tracker: Tracker::default(),
            history: BTreeMap::new(),
        }
    }

    fn node(&mut self, id: &str) -> &mut Node {
        self.facts
            .nodes
            .iter_mut()
            .find(|it| *it.info.id == *id)
            .unwrap()
    }

    fn links(&mut self, ends: &[&str], change: impl Fn(&mut Link)) {
        let is_meant = |it: &&mut Link| {
            ends.iter()
                .all(|end| it.link.from.starts_with(end) || it.link.to.starts_with(end))
        };
        self.facts
            .links
            .iter_mut()
            .filter(is_meant)
            .for_each(change);
    }

    fn lose(&mut self, ends: &[&str], loss: f64) {
        self.links(ends, |it| {
            (it.link.state, it.link.loss) = (Some("lossy".into()), Some(loss))
        });
    }

    fn cut(&mut self, ends: &[&str]) {
        self.links(ends, |it| it.link.up = false);
    }

    fn kill(&mut self, id: &str) {
        self.cut(&[id]);
        let down_ms = Some(self.facts.now_ms);
        let node = self.node(id);
        (node.up, node.links_up, node.state, node.down_ms) = (false, false, "down".into(), down_ms);
        if id.ends_with("relay") {
            self.facts.groups[0].0.state = "reduced".into();
        }
    }

    fn impair(&mut self, room: &str, path: &str, late_ms: u32) {
        let path = Vec::from_iter(path.split(' ').map(|id| id.parse::<NodeId>().unwrap()));
        let status = self.node(path.last().unwrap()).status.as_mut().unwrap();
        status.impaired.push(ImpairedStream {
            room: format!("north/{room}"),
            path,
            viewers: 20,
            late_ms,
        });
    }

    fn heal(&mut self) {
        self.facts = Facts {
            now_ms: self.facts.now_ms,
            ..Evening::new().facts
        };
    }

    fn after(&mut self, seconds: u64) -> Vec<Problem> {
        for _ in 0..seconds / 2 {
            self.facts.now_ms += 2_000;
            self.tracker
                .update(self.facts.now_ms, find(&self.facts, Some(&self.upkeep)));
            for (key, record) in self.tracker.unstored() {
                self.history
                    .insert(record.id.clone(), (key.clone(), record.clone()));
                self.tracker.stored(&key, record);
            }
        }
        self.tracker.list()
    }

    #[track_caller]
    fn shows(&mut self, seconds: u64, expected: &[&str]) {
        let line = |it: &Problem| format!("{} {} [{}]", it.severity, it.object, it.rooms.join(" "));
        assert_eq!(
            Vec::from_iter(self.after(seconds).iter().map(line)),
            expected,
            "{:#?}",
            self.tracker.list()
        );
    }

    fn messages(&mut self) -> Vec<String> {
        Vec::from_iter(
            self.after(10)
                .iter()
                .map(|it| format!("{} {}: {}", it.severity, it.object, it.message)),
        )
    }
}

#[test]
fn a_quiet_backbone_has_none_even_if_a_publisher_stalls() {
    let mut evening = Evening::new();
    evening.impair("math", DIRECT, 0);
    evening.shows(600, &[]);
    assert!(evening.history.is_empty());
}

#[test]
fn loss_is_a_note_until_it_hurts_a_class() {
    let mut evening = Evening::new();
    evening.lose(&["hk", "cn"], 0.15);
    evening.impair("stalled", DIRECT, 0);
    evening.shows(10, &["info link cn ↔ hk []"]);

    evening.lose(&["hk", "cn"], 0.4);
    evening.impair("math", DIRECT, 3_000);
    evening.impair("math", DIRECT, 800);
    evening.shows(2, &["critical link cn ↔ hk [north/math]"]);
    assert_eq!(evening.tracker.list()[0].people, 20);

    evening.heal();
    evening.lose(&["hk", "cn"], 0.05);
    evening.shows(10, &["critical link cn ↔ hk [north/math]"]);
    evening.shows(30, &["info link cn ↔ hk [north/math]"]);
    evening.heal();
    evening.shows(2, &[]);
    evening.after(60);
    let [(_, stored)] = Vec::from_iter(evening.history.values())[..] else {
        panic!("{:?}", evening.history)
    };
    assert_eq!(
        (&stored.severity, stored.links[0].loss),
        (&Severity::Critical, Some(0.4))
    );
    assert_eq!(stored.ended_ms, Some(START_MS + 52_000));
}

#[test]
fn a_cut_with_a_lossy_detour_is_one_problem() {
    let mut evening = Evening::new();
    evening.cut(&["hk", "cn"]);
    evening.shows(2, &[]);
    evening.shows(4, &["warning link cn ↔ hk []"]);

    evening.lose(&["sg", "cn"], 0.3);
    evening.impair("math", DETOUR, 2_000);
    evening.shows(10, &["critical link cn ↔ hk [north/math]"]);
    let message = &evening.tracker.list()[0].message;
    assert!(
        message.ends_with("on the detour, cn-relay → sg-relay loses 30.0 % of its packets"),
        "{message}"
    );

    // This class would take the lossy link anyway.
    evening.impair("art", "sg-edge sg-relay cn-relay cn-edge", 2_000);
    evening.shows(
        2,
        &[
            "critical link cn ↔ hk [north/math]",
            "critical link cn ↔ sg [north/art]",
        ],
    );
}

#[test]
fn a_detour_is_part_of_its_cut_while_it_is_repaired_and_just_after_the_cut_has_ended() {
    let mut evening = Evening::new();
    evening.cut(&["hk", "cn"]);
    evening.lose(&["sg", "cn"], 0.3);
    evening.facts.detours = vec![made(json!(["hk-relay", "sg-relay", "cn-relay"]))];
    evening.shows(30, &["warning link cn ↔ hk []"]);

    let now_ms = evening.facts.now_ms;
    evening.links(&["hk", "cn"], |it| {
        (it.link.up, it.since_ms) = (true, now_ms)
    });
    evening.impair("math", DETOUR, 2_000);
    evening.shows(10, &["info link cn ↔ sg []"]);
    evening.impair("art", DIRECT, 2_000);
    evening.shows(2, &["info link cn ↔ sg []"]);
    evening.shows(
        20,
        &[
            "critical link cn ↔ sg [north/math]",
            "critical region cn [north/art]",
        ],
    );
}

#[test]
fn a_flapping_link_is_one_problem_in_history() {
    let mut evening = Evening::new();
    for _ in 0..100 {
        evening.cut(&["hk", "cn"]);
        evening.after(6);
        evening.heal();
        evening.after(20);
    }
    evening.after(60);
    assert_eq!(evening.history.len(), 1);
    assert_eq!(evening.tracker.records().count(), 0);
}

#[test]
fn a_dead_relay_is_one_problem_and_a_restart_is_a_note() {
    let mut evening = Evening::new();
    evening.cut(&["sg-relay"]);
    assert_eq!(evening.after(6).len(), 3);
    evening.kill("sg-relay");
    evening.shows(30, &["info node sg-relay []"]);
    evening.shows(40, &["warning node sg-relay []"]);
    // With the path that it had before the failover, and the one after it.
    evening.impair("math", DETOUR, 900);
    evening.impair("math", DIRECT, 900);
    evening.shows(2, &["critical node sg-relay [north/math]"]);
    assert_eq!(evening.history.len(), 1, "{:#?}", evening.history);
}

#[test]
fn an_edge_that_took_a_class_with_it_is_never_just_a_note() {
    let mut evening = Evening::new();
    evening.facts.lost_classes = [("cn-edge".into(), [("north/math".into(), 30)].into())].into();
    evening.kill("cn-edge");
    evening.shows(2, &["critical node cn-edge [north/math]"]);
    // Its lease has ended.
    evening.facts.lost_classes.clear();
    evening.shows(40, &["warning node cn-edge [north/math]"]);
}

#[test]
fn a_partition_has_the_classes_that_were_last_known() {
    let mut evening = Evening::new();
    evening
        .facts
        .lost_classes
        .insert("cn-edge".into(), [("north/math".into(), 30)].into());
    evening.kill("cn-edge");
    evening.shows(2, &["critical node cn-edge [north/math]"]);
    evening.kill("cn-relay");
    evening.shows(90, &["critical partition [north/math]"]);
    assert!(evening.tracker.list()[0].is_last_known);
    assert_eq!(evening.history.len(), 1, "{:#?}", evening.history);
}

#[test]
fn a_short_partition_stays_in_history_if_one_of_its_nodes_stays_down() {
    let mut evening = Evening::new();
    evening.kill("cn-edge");
    evening.kill("cn-relay");
    evening.shows(4, &["warning partition []"]);
    evening.heal();
    evening.kill("cn-edge");
    evening.shows(20, &["info node cn-edge []"]);
    assert_eq!(evening.history.len(), 2, "{:#?}", evening.history);
}

#[test]
fn late_streams_without_a_cause_are_a_problem_of_their_region() {
    let mut evening = Evening::new();
    evening.lose(&["hk", "sg"], 0.1);
    evening.impair("math", DIRECT, 900);
    evening.shows(
        6,
        &["critical region cn [north/math]", "info link hk ↔ sg []"],
    );
}

#[test]
fn a_new_leader_raises_no_false_alarm_and_forgets_no_dead_node() {
    let mut evening = Evening::new();
    evening.kill("sg-edge");
    let id = evening.after(90)[0].id.clone();
    evening.cut(&["hk", "cn"]);
    evening.after(30);
    evening.links(&["hk", "cn"], |it| it.link.up = true);

    evening.tracker = Tracker::default();
    for (key, record) in evening.history.values() {
        evening
            .tracker
            .restore(evening.facts.now_ms, key.clone(), record.clone());
    }
    evening.facts.elected_ms = Some(evening.facts.now_ms);
    for id in ["hk-relay", "hk-edge", "cn-relay", "cn-edge", "sg-relay"] {
        evening.kill(id);
    }
    evening
        .facts
        .nodes
        .iter_mut()
        .for_each(|it| it.status = None);
    evening.facts.groups[0].0.state = "stopped".into();
    evening.shows(16, &["warning node sg-edge []", "info control plane []"]);
    assert_eq!(evening.tracker.list()[0].id, id);

    evening.heal();
    evening.after(70);
    assert!(
        evening
            .history
            .values()
            .all(|(_, it)| it.ended_ms.is_some())
    );
}

#[test]
fn a_log_without_a_leader_is_critical_once_an_election_would_be_over() {
    let mut evening = Evening::new();
    evening.facts.groups[0].0.state = "stopped".into();
    evening.facts.groups[0].1.insert("north/math".into(), 9);
    evening.shows(6, &[]);
    evening.shows(6, &["critical group 1.1 (hk) [north/math]"]);
}

#[test]
fn overrides_are_notes_and_hide_no_fault() {
    let mut evening = Evening::new();
    evening.cut(&["hk", "cn"]);
    evening.links(&["hk", "cn"], |it| it.overrides = vec![set("cordon")]);
    evening.facts.overrides.push(ListedOverride {
        target: "path from a to b".into(),
        set: made(json!({"kind": "pin", "nodes": ["c", "b"], "reason": "cables", "owner": "ann", "since_ms": START_MS})),
    });
    let node = evening.node("sg-edge");
    (node.state, node.set) = ("cordoned".into(), Some(set("cordon")));
    let expected = [
        "info link cn ↔ hk: cn-relay → hk-relay (cordoned) is down, like 1 other link",
        "info node sg-edge: cordoned (ann: cables)",
        "info path from a to b: its media is pinned to b → c → a (ann: cables)",
    ];
    assert_eq!(evening.messages(), expected);
}

#[test]
fn nodes_warn_of_themselves() {
    let mut evening = Evening::new();
    let node = evening.node("hk-edge");
    node.certificate = Some("expires in 5 h".into());
    node.status.as_mut().unwrap().warnings = vec![
        "no UDP".into(),
        format!("{}a ban", longspan_api::KEPT_BY_NODE),
    ];
    let node = evening.node("sg-edge");
    (node.up, node.state) = (false, "down".into());
    for (id, net) in [
        ("cn-relay", "leased"),
        ("hk-relay", "leased"),
        ("sg-relay", "leasd"),
    ] {
        evening.node(id).info.nets = vec![made(json!({"net": net, "addresses": [], "tcp": true}))];
    }
    evening.node("cn-edge").info.version = "0.10.0-beta".into();
    let expected = [
        "warning network leasd: only sg-relay is on it, so it has no links; check its name (did you mean leased?)",
        "warning node sg-edge: cannot reach the controllers, but still forwards",
        "warning node hk-edge: no UDP; certificate expires in 5 h",
        "warning version: 1 machine behind 0.10.0; upgrade cn-edge",
    ];
    assert_eq!(evening.messages(), expected);
}

#[test]
fn services_are_checked_and_a_failed_check_is_a_problem() {
    let mut evening = Evening::new();
    let upkeep = &mut evening.upkeep;
    (upkeep.limits, upkeep.webhooks) = (Err("no answer".into()), Err("no answer".into()));
    upkeep.keys = Ok(vec![made(
        json!({"id": "old", "kind": "secret", "created_ms": 0, "kids": [], "files": [], "warnings": ["differs"]}),
    )]);
    let behind = [("a", "0.8.0"), ("b", "0.9.0")]
        .map(|(name, release)| json!({"name": name, "kind": "edge", "release": release}));
    let hold = json!({"owner": "ann", "reason": "a trial", "since_ms": 0});
    upkeep.version = Ok(made(
        json!({"version": "0.9", "target": "0.10", "hold": hold, "behind": behind, "unbound_keys": ["app"]}),
    ));
    let erasure = |before_ms: u64, completed_ms: Option<u64>| {
        let pending = json!([{"place": "node a", "reason": "it is down"}]);
        made(
            json!({"id": "er-1", "kind": "room", "tenant": "north", "before_ms": before_ms, "completed_ms": completed_ms, "pending": pending}),
        )
    };
    upkeep.erasures = Ok(vec![
        erasure(0, Some(1)),
        erasure(0, None),
        erasure(START_MS, None),
    ]);
    let expected = [
        "critical old nodes: the backbone needs 0.9 or newer; upgrade a (0.8.0)",
        "warning erasures: 1 pending; the oldest has waited since 1970-01-01T00:00:00Z for node a (it is down)",
        "warning key old: differs",
        "warning checks: could not check webhooks, limits: no answer",
        "warning key app: signs for all tenants and holds the backbone at 0.9",
        "warning version: older releases hold the backbone at 0.9; upgrade or remove b (0.9.0)",
        "info version: 0.9 is held (ann: a trial)",
    ];
    assert_eq!(evening.messages(), expected);
}
