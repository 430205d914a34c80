//! Admission and moderation at edges that have lost their controllers.

use std::path::Path;

use aws_lc_rs::digest::{SHA256, digest};
use futures_util::FutureExt;
use longspan_proto::{
    control::{
        self, Directory, Keyring, KnownStreamKey, Loads, RoomState, Snapshot, SnapshotEntry,
        StreamKeyReply, UserKey, query::Request as Query, to_node::Message, user_key::Material,
    },
    stream_key::StreamKey,
    text::hex,
    version,
    wire::Role,
};
use longspan_relay::node::{Handle, Node};
use longspan_rooms::{Action, Credential, Permit, Protocol};
use longspan_tests::{
    TIMEOUT, controller::Controller, eventually, http::Request, nodes::Ca, within,
};
use prost::Message as _;
use serde_json::{Value, json};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    application::Application,
    backbone::{Backbone, node_config},
    client::{SECRET, claims, sign, token},
    stream_keys::KEY,
};

const DAY_MS: u64 = 24 * 3_600_000;
const EXPIRED_KEY: &str = "lsk-000000-y38d-jqw1-6bgn-tz49";

fn snapshot(max_age_ms: u64, entries: Vec<SnapshotEntry>) -> Message {
    Message::Snapshot(Snapshot {
        revision: 1,
        max_age_ms,
        is_whole: true,
        entries,
        ..Snapshot::default()
    })
}

/// The key of the edge's own file is now bound to a tenant. Only `backend` may call the server API.
fn keyring() -> Message {
    let key = |id: &str| UserKey {
        id: id.into(),
        tenant: "default".into(),
        material: Some(Material::Secret(SECRET.into())),
        server_api: id == "backend",
    };
    Message::Keyring(Keyring {
        keys: ["school", "backend"].map(key).into(),
        superseded: vec!["school".into()],
        ..Keyring::default()
    })
}

fn entries() -> Vec<SnapshotEntry> {
    let entry = |key: String, value: Vec<u8>| SnapshotEntry {
        key,
        tenant: "default".into(),
        value: value.into(),
    };
    let stream_key = |key: &str, ends_ms| {
        let key: StreamKey = key.parse().unwrap();
        let known = KnownStreamKey {
            secret_hash: hex(digest(&SHA256, key.secret().as_bytes()).as_ref()),
            grant: Some(StreamKeyReply {
                tenant: "default".into(),
                room: "math".into(),
                stream: "teacher".into(),
                identity: "ms-li".into(),
                ends_ms,
                made_ms: 1,
            }),
        };
        entry(format!("stream-keys/{}", key.id()), known.encode_to_vec())
    };
    let rooms = RoomState {
        control: Some(Default::default()),
        ..RoomState::default()
    };
    vec![
        entry("rooms/default".into(), rooms.encode_to_vec()),
        stream_key(KEY, 0),
        stream_key(EXPIRED_KEY, 2),
    ]
}

/// Two edges at a relay, which stops with the guard. All have snapshots, and the edges still have controllers.
async fn country() -> ([Backbone; 2], DropGuard) {
    let (ca, controller, stop) = (
        Ca::default(),
        Controller::automatic(),
        CancellationToken::new(),
    );
    let mut config = ca.config("relay", Role::Relay);
    config.controllers = vec![format!("http://{}", controller.address)];
    let bound = Node::bind(config).await.unwrap();
    let relay = bound.handle();
    tokio::spawn(bound.run(stop.clone()));
    let edge = |name| Backbone::on(ca.config(name, Role::Edge), |_| {});
    let edges = [edge("edge-1").await, edge("edge-2").await];
    let info = |node: &Handle, role: control::Role| control::Node {
        id: node.id().to_string(),
        role: role.into(),
        region: "here".into(),
        quic_addresses: vec![node.address().to_string()],
        attached: Vec::from_iter((role == control::Role::Edge).then(|| "relay".into())),
        version: version::RELEASE.into(),
        ..control::Node::default()
    };
    let mut nodes = vec![info(&relay, control::Role::Relay)];
    nodes.extend(
        edges
            .iter()
            .map(|it| info(it.edge.node(), control::Role::Edge)),
    );
    let directory = Message::Directory(Directory {
        nodes,
        backbone_version: version::CURRENT.to_wire(),
        ..Directory::default()
    });
    eventually("the relay's session", async || relay.has_controller()).await;
    controller.send(directory.clone());
    controller.send(snapshot(DAY_MS, entries()));
    eventually("the relay's snapshot", async || relay.knowledge().check()).await;
    for edge in &edges {
        for message in [directory.clone(), keyring(), snapshot(DAY_MS, Vec::new())] {
            edge.controller.send(message);
        }
        eventually("a registry", async || {
            edge.edge.node().look_up("rooms/default").await
        })
        .await;
    }
    (edges, stop.drop_guard())
}

impl Backbone {
    async fn cut_off(&self) {
        self.stop_controller();
        eventually("the session ends", async || {
            !self.edge.node().has_controller()
        })
        .await;
    }

    /// Admits a viewer, or with a stream a publisher. The error is the slug and the message.
    pub async fn admit(&self, secret: &str, stream: Option<&str>) -> Result<Permit, String> {
        let credential = Credential {
            secret: Some(secret),
            address: [127, 0, 0, 1].into(),
            protocol: Protocol::http("flv"),
            connection: None,
        };
        let room = "math".parse().unwrap();
        let action = match stream {
            Some(stream) => Action::Publish(Some((room, stream.parse().unwrap()))),
            None => Action::Watch(room, "teacher".parse().unwrap()),
        };
        let permit = self
            .edge
            .streams()
            .rooms
            .authorize(credential, action)
            .await;
        permit.map_err(|why| format!("{}: {why}", why.slug()))
    }

    async fn assert_refuses(&self, secret: &str, stream: Option<&str>, expected: &str) {
        let why = self.admit(secret, stream).await.err().expect(expected);
        assert!(why.contains(expected), "{why}");
    }

    /// `GET` if the body is null.
    async fn call(&self, path: &str, token: &str, body: Value, status: u16) -> Value {
        let request = match body {
            Value::Null => Request::new("GET", &self.http(path)),
            body => Request::new("POST", &self.http(path))
                .header("content-type", "application/json")
                .body(body),
        };
        let answer = request.bearer(Some(token)).send().await.unwrap();
        assert_eq!(answer.status, status, "{path}: {}", answer.text());
        answer.json()
    }

    async fn administer(&self, operation: &str, body: Value, status: u16) -> Value {
        let teacher = token("ms-li", json!({"roomAdmin": true}));
        self.call(
            &format!("/api/v1/rooms/math{operation}"),
            &teacher,
            body,
            status,
        )
        .await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_edge_uses_its_saved_keys_while_they_are_valid() {
    let data = tempfile::tempdir().unwrap();
    let start = async |data: &Path, secrets_in_memory| {
        let mut node = node_config();
        node.data_dir = Some(data.into());
        Backbone::on(node, |config| {
            config.auth.secrets_in_memory = secrets_in_memory
        })
        .await
    };
    let first = start(data.path(), false).await;
    let rooms = &first.edge.streams().rooms;
    rooms.answer(Query::Loads(Loads {
        key: vec![7; 32].into(),
        ..Loads::default()
    }));
    let session = rooms
        .steering
        .seal_session("anna".into(), TIMEOUT * 10)
        .unwrap();
    first.controller.send(keyring());
    first.controller.send(snapshot(DAY_MS, Vec::new()));
    let files = ["keyring", "keyring.key", "snapshot.bin"];
    eventually("the files", async || {
        files.iter().all(|it| data.path().join(it).exists())
    })
    .await;

    for (secrets_in_memory, expires) in [(false, false), (true, false), (false, true)] {
        let copy = tempfile::tempdir().unwrap();
        for name in files {
            std::fs::copy(data.path().join(name), copy.path().join(name)).unwrap();
        }
        let edge = start(copy.path(), secrets_in_memory).await;
        let rooms = &edge.edge.streams().rooms;
        assert_eq!(rooms.ready(), Ok(()));
        if expires {
            edge.controller.send(snapshot(1, Vec::new()));
            eventually("it expires", async || {
                rooms.node.knowledge().check().is_err()
            })
            .await;
        }
        edge.cut_off().await;
        // The key in its own file stays superseded.
        assert_eq!(rooms.ready().is_err(), secrets_in_memory || expires);
        if rooms.ready().is_ok() {
            edge.admit(&token("anna", json!({})), None).await.unwrap();
            assert_eq!(
                rooms.steering.open_session(&session).await,
                Ok(Some("anna".into()))
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_edge_calls_the_saved_webhook_or_admits_nobody() {
    let (application, data) = (Application::start().await, tempfile::tempdir().unwrap());
    let start = async |data: &Path, secrets_in_memory| {
        let mut node = node_config();
        node.data_dir = Some(data.into());
        Backbone::on(node, |config| {
            config.auth.secrets_in_memory = secrets_in_memory
        })
        .await
    };
    let first = start(data.path(), false).await;
    first.controller.send(application.keyring());
    first.controller.send(snapshot(DAY_MS, Vec::new()));
    let files = ["snapshot.bin", "keyring", "keyring.key"];
    eventually("the files", async || {
        files.iter().all(|name| data.path().join(name).exists())
    })
    .await;
    let saved = std::fs::read(data.path().join("keyring")).unwrap();
    assert!(!String::from_utf8_lossy(&saved).contains("/longspan"));

    // The key of the token is in the edge's own file.
    for (files, secrets_in_memory, refusal) in [
        (&files[..], false, "webhook_denied"),
        (&files[..], true, "webhook_unanswered"),
        (&files[..1], false, "unavailable"),
    ] {
        let copy = tempfile::tempdir().unwrap();
        for name in files {
            std::fs::copy(data.path().join(name), copy.path().join(name)).unwrap();
        }
        let edge = start(copy.path(), secrets_in_memory).await;
        edge.cut_off().await;
        edge.assert_refuses(&token("ben", json!({})), None, refusal)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_waits_for_the_relays_while_the_controller_is_silent() {
    let ([edge, _], _relay) = country().await;
    edge.controller.withhold_rooms();
    let permit = edge.admit(&token("anna", json!({})), None).await.unwrap();
    let room = edge.edge.streams().rooms.find(&permit.access.room);
    assert!(room.unwrap().state().borrow().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn relays_know_the_stream_keys() {
    let ([edge, _], _relay) = country().await;
    let (newer, stream) = ("lsk-111111-y38d-jqw1-6bgn-tz49", Some("teacher"));
    edge.controller.add_stream_key(newer);
    edge.admit(newer, stream).await.unwrap();
    edge.cut_off().await;
    assert_eq!(
        edge.admit(KEY, stream).await.unwrap().access.identity,
        "ms-li"
    );
    edge.assert_refuses(KEY, Some("board"), "is for math/teacher")
        .await;
    edge.assert_refuses(&KEY.replace("tz49", "0000"), stream, "invalid stream key")
        .await;
    edge.assert_refuses(EXPIRED_KEY, stream, "has expired")
        .await;
    edge.assert_refuses(newer, stream, "unknown stream key")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_moderates_or_impersonates_the_teacher_at_another_edge() {
    let ([here, there], _relay) = country().await;
    tokio::join!(here.cut_off(), there.cut_off());
    let [teacher, assistant] = [("ms-li", "teacher"), ("mr-wu", "assistant")]
        .map(|(name, role)| token(name, json!({"role": role})));
    let anna = token("anna", json!({}));
    let start = async |edge: &Backbone, permit: Result<Permit, String>| {
        let streams = edge.edge.streams();
        streams.publish(permit.unwrap(), Default::default()).await
    };
    let mut early = start(&here, here.admit(&anna, Some("ms-li")).await)
        .await
        .unwrap();
    let of_teacher = there.admit(&teacher, None).await.unwrap();
    let is_known = async || here.administer("", Value::Null, 200).await["edges"][1].is_object();
    eventually("the other edge", is_known).await;

    here.assert_refuses(
        &anna,
        Some("ms-li-screen"),
        "belongs to another participant",
    )
    .await;
    here.admit(&anna, Some("board")).await.unwrap();
    here.admit(&assistant, Some("ms-li-screen")).await.unwrap();
    let _own = start(&there, there.admit(&teacher, Some("ms-li")).await)
        .await
        .unwrap();
    assert_eq!(
        within("Anna loses it", early.ended()).await.slug(),
        "superseded"
    );

    for (operation, body, status) in [
        ("participants/ms-li/remove", json!({}), 403),
        ("participants/ms%2Dli/ban", json!({"ttl_s": 60}), 403),
        (
            "participants/ms-li/permissions",
            json!({"audio": false}),
            403,
        ),
        ("participants/ms-li/unban", json!({}), 403),
        ("streams/ms-li-screen/stop", json!({}), 403),
        (
            "participants/mr-wu/permissions",
            json!({"audio": true}),
            403,
        ),
        (
            "state",
            json!({"topic": "stage", "key": "stage/ms-li"}),
            403,
        ),
        ("messages", json!({"topic": "notice"}), 403),
        ("participants/anna/remove", json!({}), 200),
        ("participants/stranger/remove", json!({}), 200),
    ] {
        let path = format!("/api/v1/rooms/math/{operation}");
        here.call(&path, &assistant, body, status).await;
    }
    assert_eq!(of_teacher.ended().now_or_never(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_teacher_moderates_the_students_of_another_edge() {
    let ([here, there], _relay) = country().await;
    tokio::join!(here.cut_off(), there.cut_off());
    let [anna, bob] = ["anna", "7b/bob"].map(|name| token(name, json!({"canPublish": false})));
    let of_anna = there.admit(&anna, None).await.unwrap();
    let of_bob = there.admit(&bob, None).await.unwrap();
    let page = async || {
        here.administer("/participants?limit=1", Value::Null, 200)
            .await
    };
    eventually("the list", async || page().await["next"] == "7b/bob").await;
    assert_eq!(page().await["participants"][0]["edges"], json!(["edge-2"]));
    assert_eq!(
        here.administer("", Value::Null, 200).await["edges"][1]["edge"],
        "edge-2"
    );

    let act = async |operation: &str, body| {
        assert_eq!(
            here.administer(operation, body, 200).await,
            json!({"unreached": []})
        );
    };
    let (on, off) = (json!({"audio": true}), json!({"audio": false}));
    for change in [&on, &off, &on, &json!({"reset": true}), &on] {
        act("/participants/anna/permissions", change.clone()).await;
        assert_eq!(
            there.admit(&anna, Some("anna")).await.is_ok(),
            *change == on,
            "{change}"
        );
    }
    act("/streams/anna/stop", json!({})).await;
    there
        .assert_refuses(&anna, Some("anna"), "stream_stopped")
        .await;
    act("/participants/7b%2Fbob/ban", json!({"ttl_s": 3600})).await;
    within("bob leaves", of_bob.ended()).await;
    there.assert_refuses(&bob, None, "banned").await;
    act("/participants/7b%2Fbob/unban", json!({})).await;
    drop(there.admit(&bob, None).await.unwrap());
    act("/participants/7b%2Fbob/ban", json!({"ttl_s": 3600})).await;

    for (operation, body, status) in [
        ("/participants/anna/ban", json!({"ttl_s": 0}), 400),
        ("/participants/anna/permissions", json!({}), 400),
        ("/participants/anna/remove", json!({"reason": "a\nb"}), 400),
        ("/end", json!({"colour": "red"}), 400),
        ("/end?tenant=south", json!({}), 403),
        ("/messages", json!({"topic": "notice"}), 503),
    ] {
        here.administer(operation, body, status).await;
    }
    here.call("/api/v1/rooms/math/end", &anna, json!({}), 403)
        .await;
    let assistant = token("mr-wu", json!({"role": "assistant"}));
    for (operation, status) in [
        ("participants/anna/permissions", 400),
        ("participants/7b%2Fbob/remove", 200),
        ("participants/stranger/remove", 403),
        ("end", 403),
        ("%65nd/", 403),
        ("recordings/start", 403),
        ("recordings/stop", 403),
    ] {
        let path = format!("/api/v1/rooms/math/{operation}");
        here.call(&path, &assistant, json!({}), status).await;
    }
    act("/end", json!({})).await;
    assert_eq!(
        within("anna leaves", of_anna.ended()).await.slug(),
        "room_ended"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_that_the_controller_cannot_store_is_delivered_later() {
    let ([edge, _], _relay) = country().await;
    edge.controller.fail();
    edge.administer("/participants/anna/remove", json!({"reason": "rude"}), 200)
        .await;
    edge.assert_refuses(&token("anna", json!({})), None, "removed")
        .await;
    edge.controller.recover();
    let action = eventually("the delivery", async || edge.controller.actions().pop()).await;
    assert_eq!((&*action.actor, &*action.edge), ("ms-li", "edge-1"));
    assert!(action.details.contains("rude"), "{action:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_livekit_backend_removes_a_participant_and_ends_the_room() {
    let ([edge, _], _relay) = country().await;
    edge.cut_off().await;
    let rooms = &edge.edge.streams().rooms;
    let anna = edge.admit(&token("anna", json!({})), None).await.unwrap();
    let _listed = rooms.list(&anna, "anna").unwrap();
    let bob = edge.admit(&token("bob", json!({})), None).await.unwrap();
    let admin = json!({"room": "math", "roomAdmin": true});
    for (method, key, user, grants, status) in [
        ("RemoveParticipant", "school", "", &admin, 403),
        (
            "RemoveParticipant",
            "backend",
            "",
            &json!({"room": "art", "roomAdmin": true}),
            403,
        ),
        ("RemoveParticipant", "backend", "", &admin, 200),
        ("RemoveParticipant", "backend", "anna", &admin, 403),
        ("DeleteRoom", "backend", "", &admin, 403),
        (
            "DeleteRoom",
            "backend",
            "",
            &json!({"roomCreate": true}),
            200,
        ),
    ] {
        let (mut claims, mut body) = (claims(user), json!({"room": "math"}));
        claims["iss"] = key.into();
        claims["video"] = grants.clone();
        if method == "RemoveParticipant" {
            body["identity"] = "anna".into();
        }
        edge.call(
            &format!("/twirp/livekit.RoomService/{method}"),
            &sign(&claims),
            body,
            status,
        )
        .await;
    }
    assert_eq!(within("bob leaves", bob.ended()).await.slug(), "room_ended");
}
