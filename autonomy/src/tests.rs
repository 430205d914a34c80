use std::{collections::BTreeMap, time::Duration};

use longspan_proto::{
    control::{
        self, ClaimReply, FromRegistry, Proposal, RoomState, from_registry, room_action::Change,
    },
    wire::ticket::Terms,
};
use prost::Message;

use super::*;
use crate::rooms::{self, RoomWatch};

const NAMES: [&str; 4] = ["relay", "a", "b", "school"];
const RELAY: usize = 0;
const A: usize = 1;
const B: usize = 2;
const SCHOOL: usize = 3;
const MAX_AGE_S: u64 = 3_600;

/// A relay and its edges, which have had a snapshot and have no session.
#[derive(Default)]
struct Country {
    now: Now,
    nodes: Vec<(Autonomy, Arc<Rooms>)>,
    last_claim: u64,
    claimed: BTreeMap<u64, Result<Claim, ClaimError>>,
    proposed: Vec<(u64, Proposal)>,
    released: Vec<Generation>,
    recorded: Vec<RoomAction>,
}

fn room(name: &str) -> RoomName {
    let (tenant, room) = name.split_once('/').unwrap();
    rooms::name(tenant, room).unwrap()
}

fn stream() -> Stream {
    "main".parse().unwrap()
}

fn terms() -> Bytes {
    Terms {
        residency: vec![*b"CN"],
        version: 3,
        ..Terms::default()
    }
    .ticket()
}

fn snapshot(revision: u64) -> control::Snapshot {
    let default = RoomState {
        media_ticket: terms(),
        messages_ticket: terms(),
        ..Default::default()
    };
    let entries = [
        ("rooms/t", default.encode_to_vec()),
        ("rooms/u", default.encode_to_vec()),
        ("rooms/t/far", Vec::new()),
    ];
    control::Snapshot {
        revision,
        max_age_ms: MAX_AGE_S * 1_000,
        is_whole: true,
        entries: entries
            .map(|(key, value)| control::SnapshotEntry {
                key: key.into(),
                value: value.into(),
                ..Default::default()
            })
            .into(),
        ..Default::default()
    }
}

impl Country {
    fn new() -> Country {
        let mut country = Country::default();
        for name in NAMES {
            let saved = Saved {
                snapshot: Some((snapshot(5), Duration::ZERO)),
                actions: Vec::new(),
            };
            let rooms = Arc::<Rooms>::default();
            country.nodes.push((
                Autonomy::new(country.now, name.parse().unwrap(), rooms.clone(), saved),
                rooms,
            ));
        }
        let nodes = NAMES.map(|name| control::Node {
            id: name.into(),
            role: if name == "relay" {
                control::Role::Relay
            } else {
                control::Role::Edge
            }
            .into(),
            region: "cn".into(),
            zone: "a".into(),
            country: "CN".into(),
            quic_addresses: vec!["192.0.2.1:7443".into()],
            tenant_edge: (name == "school").then(|| control::TenantEdge {
                tenant: "t".into(),
                ..Default::default()
            }),
            ..Default::default()
        });
        let directory = Arc::new(Directory::from_control(control::Directory {
            nodes: nodes.into(),
            ..Default::default()
        }));
        for edge in [A, B, SCHOOL] {
            country.input(
                edge,
                Input::Nodes(directory.clone(), vec!["relay".parse().unwrap()]),
            );
            country.link(edge, true);
        }
        country
    }

    fn cut_off() -> Country {
        let mut country = Country::new();
        country.wait(10);
        country
    }

    fn with_leader(round_trip_ms: u64) -> Country {
        let mut country = Country::new();
        country.reunite();
        for edge in [A, B] {
            country.input(edge, Input::RoundTrip(Duration::from_millis(round_trip_ms)));
        }
        country
    }

    fn reunite(&mut self) {
        for node in 0..NAMES.len() {
            self.input(node, Input::Session(true));
            self.input(node, Input::Snapshot(snapshot(6)));
        }
    }

    fn link(&mut self, edge: usize, is_up: bool) {
        let tenant = (edge == SCHOOL).then(|| "t".parse().unwrap());
        self.input(
            RELAY,
            match is_up {
                true => Input::Called(edge as u64, NAMES[edge].parse().unwrap(), tenant),
                false => Input::CallEnded(edge as u64),
            },
        );
        self.input(edge, Input::Registry("relay".parse().unwrap(), is_up));
    }

    fn input(&mut self, node: usize, input: Input) {
        self.nodes[node].0.handle(self.now, input);
        self.wait(0);
    }

    fn wait(&mut self, seconds: u64) {
        let now = Now {
            time: self.now.time + Duration::from_secs(seconds),
            unix_ms: self.now.unix_ms + seconds * 1_000,
        };
        self.now = now;
        while let Some((node, output)) =
            (0..NAMES.len()).find_map(|node| Some((node, self.nodes[node].0.poll_output(now)?)))
        {
            match output {
                Output::ToRegistry(_, message) => self.nodes[RELAY]
                    .0
                    .handle(now, Input::FromEdge(node as u64, *message)),
                Output::ToEdge(edge, message) => {
                    if let Some(from_registry::Message::Room(room)) =
                        FromRegistry::decode(message).unwrap().message
                    {
                        self.nodes[edge as usize].0.handle(
                            now,
                            Input::FromRegistry("relay".parse().unwrap(), room.into()),
                        );
                    }
                }
                Output::Claimed(id, result) => assert!(self.claimed.insert(id, result).is_none()),
                Output::Propose(id, _, proposal) => self.proposed.push((id, proposal)),
                Output::Release(.., generation) => self.released.push(generation),
                Output::Record(actions) => self.recorded.extend(actions),
                _ => {}
            }
        }
    }

    fn claim(
        &mut self,
        edge: usize,
        name: &str,
        identity: &str,
    ) -> Option<Result<Claim, ClaimError>> {
        self.last_claim += 1;
        self.input(
            edge,
            Input::Claim(
                self.last_claim,
                Claimant {
                    room: room(name),
                    stream: stream(),
                    identity: identity.into(),
                },
            ),
        );
        self.claimed.get(&self.last_claim).cloned()
    }

    fn publish(&mut self, edge: usize, identity: &str) -> Generation {
        self.claim(edge, "t/math", identity)
            .unwrap()
            .unwrap()
            .generation
    }

    fn release(&mut self, edge: usize, generation: Generation) {
        assert_eq!(
            self.nodes[edge]
                .0
                .release(self.now, &room("t/math"), &stream(), generation),
            Some(false)
        );
        self.wait(0);
    }

    fn watch(&mut self, edge: usize, name: &str) -> RoomWatch {
        let watch = RoomWatch::new(self.nodes[edge].1.clone(), room(name));
        self.wait(0);
        watch
    }

    fn grant(&mut self, edge: usize) -> Proposal {
        let (id, proposal) = self.proposed.pop().unwrap();
        self.input(
            edge,
            Input::Answered(
                id,
                Ok(ClaimReply {
                    generation: proposal.generation,
                    hls_base: proposal.hls_base,
                }),
            ),
        );
        proposal
    }
}

fn live(watch: &RoomWatch) -> Option<Generation> {
    let state = watch.state().borrow().clone().unwrap();
    state.streams.first().map(|it| Generation(it.generation))
}

#[test]
fn a_class_starts_reconnects_and_is_recorded_later() {
    let mut country = Country::cut_off();
    let first = country.publish(A, "teacher");
    let student = country.watch(B, "t/math");
    assert_eq!(live(&student), Some(first));
    assert!(matches!(
        country.claim(B, "t/math", "other"),
        Some(Err(ClaimError::Held { .. }))
    ));
    let second = country.claim(A, "t/math", "teacher").unwrap().unwrap();
    assert!(second.generation > first);
    assert_eq!(
        (second.previous, live(&student)),
        (first, Some(second.generation))
    );

    country.reunite();
    let proposal = country.grant(A);
    assert_eq!(
        (proposal.generation, proposal.is_settled),
        (second.generation.0, true)
    );
    assert_eq!(
        (live(&student), country.proposed.len()),
        (Some(second.generation), 0)
    );
}

#[test]
fn the_owner_supersedes_a_tentative_publisher_whichever_edge_settles_first() {
    for (early, late) in [(A, B), (B, A)] {
        let mut country = Country::new();
        let watches = [early, late].map(|edge| country.watch(edge, "t/math"));
        country.wait(6);
        let first = country.publish(early, "anna");
        let second = country.publish(late, "main");
        country.wait(1);
        let (node, _) = &mut country.nodes[early];
        assert_eq!(node.take_overruled(&room("t/math"), &stream(), first), None);
        assert_eq!(watches.each_ref().map(live), [Some(second); 2]);
    }
}

#[test]
fn a_tentative_publisher_yields_only_after_its_answer() {
    let mut country = Country::with_leader(300);
    let (first, watch) = (country.publish(A, "teacher"), country.watch(A, "t/math"));
    country.wait(1);
    assert!(country.claim(B, "t/math", "teacher").is_none());
    let second = Generation(country.grant(B).generation);
    assert!(second > first);
    assert_eq!(live(&watch), Some(first));
    country.grant(A);
    assert_eq!(live(&watch), Some(second));
}

#[test]
fn unknown_or_old_settings_admit_nobody() {
    let mut country = Country::cut_off();
    for (name, after_s, why) in [
        ("t/far", 0, "only other countries"),
        ("x/math", 0, "tenant x is unknown"),
        ("t/math", MAX_AGE_S, "s old"),
    ] {
        country.wait(after_s);
        let watch = country.watch(A, name);
        let refused = country.claim(A, name, "teacher").unwrap().unwrap_err();
        assert!(refused.to_string().contains(why), "{refused}");
        assert!(
            country.nodes[A]
                .0
                .check_room(country.now, &room(name))
                .unwrap_err()
                .contains(why)
        );
        assert!(watch.state().borrow().is_none());
    }
}

#[test]
fn a_relay_admits_only_the_terms_in_its_snapshot() {
    let relay = &Country::cut_off().nodes[RELAY].0;
    assert!(relay.admits(&room("t/math"), &terms()));
    assert!(!relay.admits(&room("t/math"), &Bytes::new()));
    assert!(!relay.admits(&room("t/far"), &terms()));
    assert!(!relay.admits(&room("x/math"), &terms()));
}

#[test]
fn an_older_snapshot_and_its_changes_are_refused() {
    let mut country = Country::cut_off();
    country.input(RELAY, Input::Snapshot(snapshot(4)));
    country.input(
        RELAY,
        Input::Snapshot(control::Snapshot {
            is_whole: false,
            ..snapshot(9)
        }),
    );
    let knowledge = country.nodes[RELAY].0.knowledge(country.now.time);
    assert_eq!(
        (knowledge.revision, knowledge.age),
        (5, Some(Duration::from_secs(10)))
    );
}

#[test]
fn a_publisher_waits_for_a_near_leader_but_not_for_long() {
    let mut country = Country::with_leader(100);
    assert_eq!(country.claim(A, "t/math", "teacher"), None);
    assert_eq!(country.claim(A, "t/art", "teacher"), None);
    assert!(!country.grant(A).is_settled);
    assert_eq!(Vec::from_iter(country.claimed.keys()), [&2]);
    country.wait(2);
    assert!(country.claimed[&1].is_ok());
}

#[test]
fn a_distant_leader_overrules_a_publisher_that_has_started() {
    let mut country = Country::with_leader(101);
    let _teacher = country.watch(A, "t/math");
    let generation = country.publish(A, "teacher");
    let student = country.watch(B, "t/math");
    assert_eq!(live(&student), Some(generation));
    assert!(student.state().borrow().as_ref().unwrap().is_partial);
    let held = ClaimError::Held {
        message: "abroad".into(),
    };
    country.input(A, Input::Answered(1, Err(held.clone())));
    assert_eq!(
        country.nodes[A]
            .0
            .take_overruled(&room("t/math"), &stream(), generation),
        Some(Err(held))
    );
    assert_eq!(live(&student), None);
}

#[test]
fn a_stream_that_ends_in_an_outage_is_hidden_and_released_later() {
    let mut country = Country::with_leader(300);
    let generation = country.publish(A, "teacher");
    country.grant(A);
    let (_teacher, student) = (country.watch(A, "t/math"), country.watch(B, "t/math"));
    let listed = control::StreamState {
        stream: "main".into(),
        origin: "a".into(),
        generation: generation.0,
        ..Default::default()
    };
    country.nodes[B].1.update(RoomState {
        tenant: "t".into(),
        room: "math".into(),
        revision: 6,
        streams: vec![listed],
        ..Default::default()
    });
    for edge in [A, B] {
        country.input(edge, Input::Session(false));
    }
    country.wait(10);
    country.release(A, generation);
    assert_eq!((live(&student), country.released.len()), (None, 0));
    country.reunite();
    assert_eq!(country.released, [generation]);
}

#[test]
fn a_stream_outlasts_a_short_split_and_the_later_claim_wins_after_a_long_one() {
    let mut country = Country::cut_off();
    let watches = [A, B].map(|edge| country.watch(edge, "t/math"));
    let earlier = country.publish(A, "teacher");
    country.link(A, false);
    country.wait(9);
    assert_eq!(live(&watches[1]), Some(earlier));
    country.wait(1);
    let later = country.publish(B, "substitute");
    country.link(A, true);
    assert_eq!(watches.each_ref().map(live), [Some(later); 2]);
}

#[test]
fn a_tenants_edge_needs_a_registry_and_gets_only_its_own_rooms() {
    let mut country = Country::cut_off();
    assert!(country.watch(SCHOOL, "u/math").state().borrow().is_none());
    let (_own, student) = (country.watch(SCHOOL, "t/math"), country.watch(B, "t/math"));
    let generation = country.publish(SCHOOL, "teacher");
    assert_eq!(live(&student), Some(generation));
    country.release(SCHOOL, generation);

    country.link(SCHOOL, false);
    let other = country.publish(A, "other");
    country.wait(1);
    assert_eq!(country.claim(SCHOOL, "t/math", "teacher"), None);
    country.link(SCHOOL, true);
    country.wait(9);
    assert!(country.claimed[&country.last_claim].is_err());
    assert_eq!(live(&student), Some(other));
}

#[test]
fn an_edge_adds_a_bounded_number_of_unlisted_relays_to_the_routes() {
    let mut country = Country::cut_off();
    let _student = country.watch(B, "t/math");
    for round in 0..3 {
        let registered = control::RegisteredRoom {
            tenant: "t".into(),
            room: "math".into(),
            registrations: vec![control::Registration {
                edge: "a".into(),
                attached: (0..100).map(|n| format!("far-{round}-{n}")).collect(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let relay = "relay".parse().unwrap();
        country.input(B, Input::FromRegistry(relay, registered.into()));
    }
    let autonomy = &mut country.nodes[B].0;
    let directory = autonomy.routing_directory(autonomy.cx.directory.clone());
    let edge = directory.get(&"a".parse().unwrap()).unwrap();
    assert_eq!(edge.attached.len(), 16);
    assert!(directory.nodes.len() <= NAMES.len() + 16);
}

#[test]
fn a_removal_outlasts_its_edge_until_it_is_recorded() {
    let mut country = Country::cut_off();
    let restriction = control::Restriction {
        identity: "max".into(),
        removed_ms: 7,
        ..Default::default()
    };
    let action = RoomAction {
        id: "1".into(),
        at_ms: 7,
        tenant: "t".into(),
        room: "math".into(),
        change: Some(Change::Restrict(restriction)),
        ..Default::default()
    };
    country.nodes[A].0.act(country.now, action).unwrap();
    country.wait(0);
    country.link(A, false);
    let saved = country.nodes[RELAY].0.saved(country.now.time, None);
    country.nodes[RELAY].0 =
        Autonomy::new(country.now, "relay".parse().unwrap(), Arc::default(), saved);
    country.link(B, true);
    let state = country.watch(B, "t/math").state().borrow().clone().unwrap();
    assert_eq!(
        state.control.as_ref().unwrap().restrictions[0].removed_ms,
        7
    );

    country.wait(1);
    country.reunite();
    assert_eq!(country.recorded.len(), 2, "from the edge and the relay");
    country.input(RELAY, Input::Recorded(false));
    country.wait(1);
    assert_eq!(country.recorded.len(), 3);
    country.input(RELAY, Input::Recorded(true));
    country.wait(3);
    assert_eq!(
        country.nodes[RELAY].0.saved(country.now.time, None).actions,
        []
    );
}

#[test]
fn the_actions_of_many_rooms_catch_up_together() {
    let mut country = Country::cut_off();
    for number in 0..300 {
        let action = RoomAction {
            id: number.to_string(),
            tenant: "t".into(),
            room: format!("room-{number}"),
            change: Some(Change::End(0)),
            ..Default::default()
        };
        country.nodes[RELAY].0.act(country.now, action).unwrap();
    }
    country.wait(1);
    country.reunite();
    country.input(RELAY, Input::Recorded(true));
    assert_eq!(country.recorded.len(), 300, "after two deliveries");
}

#[test]
fn an_edge_without_a_snapshot_proposes_its_generation_and_waits() {
    let mut country = Country::new();
    let rooms = Arc::<Rooms>::default();
    let edge = Autonomy::new(
        country.now,
        "a".parse().unwrap(),
        rooms.clone(),
        Saved::default(),
    );
    country.nodes[A] = (edge, rooms);
    country.input(A, Input::Session(true));
    assert_eq!(country.claim(A, "t/math", "teacher"), None);
    country.wait(3);
    assert!(country.claimed.is_empty());
    let proposal = country.grant(A);
    assert_eq!(
        country.claimed[&1].as_ref().unwrap().generation.0,
        proposal.generation
    );
}

#[test]
fn a_recording_stays_stopped_when_its_stop_is_dropped_before_its_start() {
    let mut country = Country::cut_off();
    let watches = [A, B].map(|edge| country.watch(edge, "t/math"));
    let act = |country: &mut Country, edge: usize, at_ms: u64, change| {
        let action = RoomAction {
            id: at_ms.to_string(),
            tenant: "t".into(),
            room: "math".into(),
            at_ms,
            change: Some(change),
            ..Default::default()
        };
        country.nodes[edge].0.act(country.now, action).unwrap();
        country.wait(0);
    };
    let shown = || {
        watches.each_ref().map(|watch| {
            let state = watch.state().borrow().clone().unwrap();
            state.control.clone().unwrap_or_default().recording
        })
    };
    act(&mut country, A, 1, Change::StartRecording("rec-1".into()));
    assert_eq!(shown(), ["rec-1"; 2]);
    act(&mut country, B, 2, Change::StopRecording("rec-1".into()));
    assert_eq!(shown(), [""; 2]);

    country.wait(1);
    country.reunite();
    for node in [RELAY, B] {
        country.input(node, Input::Recorded(true));
    }
    country.wait(3);
    assert_eq!(shown(), [""; 2], "A still has the start");
    for is_up in [false, true] {
        country.link(A, is_up);
    }
    assert_eq!(shown(), [""; 2], "the relay has it again");
    assert_eq!(country.nodes[B].1.actions(&room("t/math")), []);

    act(&mut country, A, 3, Change::StartRecording("rec-2".into()));
    assert_eq!(shown(), ["rec-2"; 2]);
}

#[test]
fn only_running_classes_go_on_while_a_lost_store_is_restored() {
    let mut country = Country::with_leader(1);
    let _student = country.watch(A, "t/math");
    let store = control::StoreState {
        is_unaccepted: true,
        ..Default::default()
    };
    country.input(A, Input::Store(store));
    country.nodes[A].1.update(RoomState {
        tenant: "t".into(),
        room: "math".into(),
        revision: 1 << 48,
        media_ticket: terms(),
        messages_ticket: terms(),
        ..Default::default()
    });
    country.input(A, Input::Session(false));
    country.wait(10);
    country.publish(A, "teacher");
    assert!(matches!(
        country.claim(A, "t/art", "teacher"),
        Some(Err(ClaimError::Unavailable(_)))
    ));
    let status = country.nodes[A].0.status(country.now);
    assert!(status.is_store_unaccepted && status.remaining_s == 0);
}
