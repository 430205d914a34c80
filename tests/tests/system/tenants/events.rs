//! Webhooks, events, attendance, and the application's messages.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::Command,
    sync::Arc,
    time::Duration,
};

use aws_lc_rs::hmac;
use axum::{
    Router,
    http::{HeaderMap, StatusCode},
    routing::post,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use futures_util::{StreamExt, stream};
use longspan_tests::{
    TIMEOUT,
    etcd::Etcd,
    eventually, eventually_within, free_address, http,
    process::{Process, signal},
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::{net::TcpListener, time::sleep};
use tokio_tungstenite::connect_async;

use super::{Api, School, Socket};
use crate::kit::{backbone::Backbone, command::binary, media, member::Member};

/// A backend's endpoint for webhooks.
#[derive(Default)]
pub struct Receiver {
    key: Vec<u8>,
    is_down: bool,
    is_gone: bool,
    refused: usize,
    /// By room, without repeats.
    events: BTreeMap<String, Vec<Value>>,
}

pub type Shared = Arc<Mutex<Receiver>>;

impl Receiver {
    /// Also returns the webhook's ID.
    pub async fn register(api: &Api) -> (Shared, String) {
        let (receiver, listener) = (Shared::default(), TcpListener::bind("127.0.0.1:0").await);
        let listener = listener.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let webhook = api.post("/webhooks", json!({"url": url})).await;
        let secret = text(&webhook["secret"]).strip_prefix("whsec_").unwrap();
        receiver.lock().key = STANDARD.decode(secret).unwrap();
        let shared = receiver.clone();
        let take =
            async move |headers: HeaderMap, body: String| shared.lock().take(&headers, &body);
        tokio::spawn(axum::serve(listener, Router::new().route("/", post(take))).into_future());
        (receiver, text(&webhook["id"]).to_owned())
    }

    pub fn take(&mut self, headers: &HeaderMap, body: &str) -> StatusCode {
        if self.is_gone {
            return StatusCode::GONE;
        } else if self.is_down {
            self.refused += 1;
            return StatusCode::SERVICE_UNAVAILABLE;
        }
        let header = |name: &str| headers[name].to_str().unwrap();
        let signed = [header("webhook-id"), header("webhook-timestamp"), body].join(".");
        let tag = hmac::sign(
            &hmac::Key::new(hmac::HMAC_SHA256, &self.key),
            signed.as_bytes(),
        );
        assert_eq!(
            header("webhook-signature"),
            format!("v1,{}", STANDARD.encode(tag))
        );
        let event: Value = serde_json::from_str(body).unwrap();
        assert_eq!(event["id"], header("webhook-id"));
        let of_room = self
            .events
            .entry(text(&event["data"]["room"]).into())
            .or_default();
        // An event that overtakes another leaves a gap.
        if of_room.last().and_then(|it| it["seq"].as_u64()) < event["seq"].as_u64() {
            of_room.push(event);
        }
        StatusCode::NO_CONTENT
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// An event's type, stream or identity, and reason.
fn line(event: &Value) -> String {
    let data = &event["data"];
    let subject = data["stream"].as_str().or(data["identity"].as_str());
    let words = [event["type"].as_str(), subject, data["reason"].as_str()];
    Vec::from_iter(words.into_iter().flatten()).join(" ")
}

pub async fn received(receiver: &Shared, room: &str, wanted: &str) -> Vec<Value> {
    eventually(&format!("{wanted} in {room}"), async || {
        let receiver = receiver.lock();
        let events = receiver.events.get(room)?;
        events
            .iter()
            .any(|it| line(it) == wanted)
            .then(|| events.clone())
    })
    .await
}

pub async fn status(api: &Api, path: &str) -> u16 {
    let url = format!("{}/api/v1{path}", api.base);
    let answer = http::get_as(&url, Some(&api.token)).await;
    answer.map_or(0, |it| it.status)
}

/// All pages.
async fn listed(api: &Api, room: &str, limit: usize) -> Vec<Value> {
    let (mut events, mut after) = (Vec::new(), json!(0));
    while !after.is_null() {
        let path = format!("/rooms/{room}/events?after={after}&limit={limit}");
        let page = api.get(&path).await;
        events.extend(page["events"].as_array().unwrap().clone());
        after = page["next"].clone();
    }
    events
}

#[tokio::test(flavor = "multi_thread")]
async fn events_that_fail_for_a_day_are_redelivered_days_later() {
    let directory = tempfile::tempdir().unwrap();
    let clock = directory.path().join("clock");
    let set_clock = |offset| {
        std::fs::write(clock.with_extension("new"), offset).unwrap();
        std::fs::rename(clock.with_extension("new"), &clock).unwrap();
    };
    set_clock("+0");
    let env = [
        ("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1"),
        ("FAKETIME_TIMESTAMP_FILE", clock.to_str().unwrap()),
        ("FAKETIME_CACHE_DURATION", "1"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
    ];
    let backbone = Backbone::start_with(&["--no-sample", "--regions", "hk"], &env);
    let school = School::create(&Api::admin(&backbone), "north").await;
    let (api, edge) = (&school.api, backbone.region("hk").http);
    let (receiver, id) = Receiver::register(api).await;
    let (witness, _) = Receiver::register(api).await;
    receiver.lock().is_down = true;
    let _anna = Socket::once_admitted(&edge, "math", &school.student("math", "anna")).await;
    received(&witness, "math", "participant.joined anna").await;
    api.post("/rooms/math/end", json!({})).await;
    let events = received(&witness, "math", "room.ended ended").await;
    eventually("the class is assessed", async || {
        api.get("/classes").await["classes"][0]["quality"].is_object()
    })
    .await;
    let with_assessment = events.len() + 1;

    set_clock("+25h");
    let path = format!("/webhooks/{id}/undelivered");
    let are_kept = async || {
        let kept = &api.get(&path).await[0];
        kept["events"] == with_assessment && kept["redelivering"] == false
    };
    eventually("they are kept", &are_kept).await;
    assert!(backbone.run(&["status"]).1.contains("--undelivered"));

    // The journal would have expired by now. A redelivery that fails loses nothing.
    set_clock("+4d");
    let redeliver = format!("webhook redeliver {id} --undelivered");
    let refused = receiver.lock().refused;
    backbone.run_line(&redeliver);
    eventually("they are still kept", &are_kept).await;
    assert_eq!(receiver.lock().refused, refused + with_assessment);
    receiver.lock().is_down = false;
    backbone.run_line(&redeliver);
    assert_eq!(
        received(&receiver, "math", "room.ended ended").await,
        events
    );
    eventually("nothing is left", async || {
        api.get(&path).await == json!([])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_class_is_reported_from_its_start_to_its_end_and_across_a_move() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk,sg"]);
    let (admin, near, far) = (
        Api::admin(&backbone),
        backbone.region("hk"),
        backbone.region("sg"),
    );
    let school = School::create(&admin, "north").await;
    let (api, other) = (&school.api, School::create(&admin, "south").await.api);
    let (receiver, id) = Receiver::register(api).await;
    // It must not hold up the other.
    let (broken, broken_id) = Receiver::register(api).await;
    broken.lock().is_down = true;
    let (foreign, _) = Receiver::register(&other).await;
    let remove = format!("/webhooks/{id}/remove");
    assert_eq!(other.try_post(&remove, json!({})).await.0, 404);
    assert_eq!(
        api.try_post("/webhooks", json!({"url": "nowhere"})).await.0,
        400
    );

    let token = school.student("math", "=anna");
    let _near = Socket::join(&near.http, "math", &token).await.unwrap();
    let _far = Socket::join(&far.http, "math", &token).await.unwrap();
    received(&receiver, "math", "participant.joined =anna").await;
    let token = school.teacher("math", "teacher");
    let _publisher = media::publish(
        &format!("{}/live/math/board?token={token}", near.rtmp),
        None,
    );
    received(&receiver, "math", "stream.started board").await;
    backbone.run_line("room move math --tenant north --region sg --reason test");
    api.post("/rooms/math/streams/board/stop", json!({})).await;
    received(&receiver, "math", "participant.left teacher disconnected").await;
    api.post("/rooms/math/end", json!({})).await;
    let attendance = api.get("/rooms/math/attendance").await;
    let events = received(&receiver, "math", "room.ended ended").await;
    assert_eq!(
        Vec::from_iter(events.iter().map(line)),
        [
            "room.started",
            "participant.joined =anna",
            "participant.joined teacher",
            "stream.started board",
            "stream.ended board stream_stopped",
            "participant.left teacher disconnected",
            "participant.left =anna room_ended",
            "room.ended ended",
        ]
    );
    assert_eq!(listed(api, "math", 3).await, events);

    let at = |index: usize| events[index]["data"]["at_ms"].as_u64().unwrap();
    let seconds = (at(6) - at(1)) as f64 / 1e3;
    assert_eq!(attendance, api.get("/rooms/math/attendance").await);
    assert_eq!(attendance["participants"][0]["duration_s"], seconds);
    let url = format!("{}/api/v1/rooms/math/attendance?format=csv", api.base);
    let csv = http::get_as(&url, Some(&api.token)).await.unwrap().body;
    let row = format!(r#""'=anna","'=ANNA",{},{},1,{seconds}"#, at(1), at(6));
    assert_eq!(String::from_utf8_lossy(&csv).lines().nth(1), Some(&*row));
    assert_eq!(status(&other, "/rooms/math/events").await, 404);
    assert!(foreign.lock().events.is_empty());

    api.post(&format!("/webhooks/{broken_id}/remove"), json!({}))
        .await;
    let webhooks = api.get("/webhooks").await;
    assert_eq!(webhooks.as_array().unwrap().len(), 1);
    assert_eq!(
        (text(&webhooks[0]["id"]), webhooks[0].get("secret")),
        (&*id, None)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_that_is_gone_is_disabled_and_can_catch_up() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk"]);
    let school = School::create(&Api::admin(&backbone), "north").await;
    let (api, edge) = (&school.api, backbone.region("hk").http);
    let (receiver, id) = Receiver::register(api).await;
    let run = |verb, rest: &[&str]| backbone.run(&[&["webhook", verb, &id], rest].concat());
    assert_eq!(run("test", &[]).0, 0);
    received(&receiver, "test", "webhook.test").await;
    receiver.lock().is_gone = true;
    assert_eq!(run("test", &[]).0, 1);

    let join = async |room| Socket::join(&edge, room, &school.student(room, "anna")).await;
    let _math = join("math").await.unwrap();
    eventually("it is disabled", async || {
        api.get("/webhooks").await[0]["disabled"] == true
    })
    .await;
    assert!(backbone.run(&["status"]).1.contains("webhook enable"));
    let recent = run("deliveries", &[]).1;
    assert_eq!(recent.matches("410 Gone").count(), 2, "{recent}");

    receiver.lock().is_gone = false;
    let missed = listed(api, "math", 10).await;
    let [attempted, skipped] = [0, 1].map(|at| text(&missed[at]["id"]));
    assert_eq!(run("redeliver", &[attempted]).0, 0);
    assert_eq!(run("redeliver", &[skipped]).0, 3);
    assert_eq!(run("redeliver", &[skipped, "--room", "math"]).0, 0);
    assert_eq!(receiver.lock().events["math"], missed[..2]);
    assert_eq!(run("enable", &[]).0, 0);
    let _art = join("art").await.unwrap();
    received(&receiver, "art", "participant.joined anna").await;
}

/// A second controller, which shares the store and the secrets of `up`'s.
pub fn second_controller(backbone: &Backbone, etcd: &Etcd, id: &str) -> (Process, String) {
    let [grpc, http, admin] = [(); 3].map(|()| free_address());
    let config = format!(
        "[controller]\nid = '{id}'\ngrpc_listen = '{grpc}'\nhttp_listen = '{http}'\n\
         ticket_secret = 'ticket-secret'\noutbound_allow = ['127.0.0.1']\n\
         [store]\nkind = 'etcd'\nendpoints = ['{}']\n\
         [admin]\nlisten = '{admin}'\ntoken_file = 'admin-token'\n[log]\nlevel = 'error'\n",
        etcd.client
    );
    let file = backbone.data().join(format!("{id}.toml"));
    std::fs::write(&file, config).unwrap();
    let mut command = Command::new(binary());
    command.args(["controller", "--config"]).arg(file);
    (Process::spawn(id, &mut command), format!("http://{http}"))
}

/// The next message of a topic.
async fn hear(socket: &mut Socket, topics: &[&str]) -> Value {
    loop {
        let message = socket.next(&["ev", "evs"]).await.unwrap();
        let mut events = message["evs"]
            .as_array()
            .into_iter()
            .flatten()
            .chain([&message]);
        if let Some(event) = events.find(|it| topics.contains(&text(&it["topic"]))) {
            return event.clone();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_application_sends_messages_and_its_state_outlasts_a_restart() {
    let args = ["--no-sample", "--regions", "hk"];
    let backbone = Backbone::start(&args);
    let (api, edge) = (Api::admin(&backbone), backbone.region("hk").http);
    let key = api.post("/keys", json!({})).await;
    let school = School { api, key };
    let api = &school.api;
    let join = async |name| Socket::join(&edge, "math", &school.student("math", name)).await;
    let (mut anna, mut ben) = (join("anna").await.unwrap(), join("ben").await.unwrap());

    let hint = json!({"topic": "hint", "body": "psst", "to": "anna"});
    assert_eq!(
        api.post("/rooms/math/messages", hint).await["connections"],
        1
    );
    assert_eq!(hear(&mut anna, &["hint"]).await["body"], "psst");
    let notice = json!({"topic": "notice", "body": {"minutes": [5, 0.5]}});
    let sent = api.post("/rooms/math/messages", notice.clone()).await;
    let heard = hear(&mut ben, &["hint", "notice"]).await;
    assert_eq!(
        (&heard["seq"], &heard["body"]),
        (&sent["seq"], &notice["body"])
    );
    assert_eq!(heard["from"], "");
    for (key, body) in [
        ("slide", json!(7)),
        ("poll", json!(1)),
        ("poll", Value::Null),
    ] {
        let state = json!({"topic": "lesson", "key": key, "body": body});
        api.post("/rooms/math/state", state).await;
    }
    let reserved = json!({"topic": "lesson", "key": "presence/eve", "body": 1});
    assert_eq!(api.try_post("/rooms/math/state", reserved).await.0, 400);
    assert!(ben.chats().await);
    let first = api.get("/rooms/math/messages?limit=1").await;
    assert_eq!(first["messages"][0]["body"], notice["body"]);
    let rest = api
        .get(&format!("/rooms/math/messages?after={}", first["next"]))
        .await;
    let rest = rest["messages"].as_array().unwrap().iter();
    assert_eq!(
        Value::from_iter(rest.map(|it| json!([it["from"], it["key"], it["body"]]))),
        json!([
            ["", "slide", 7],
            ["", "poll", 1],
            ["", "poll", null],
            ["ben", null, "hi"]
        ])
    );

    // An edge that stops reports that its participants have left.
    drop((anna, ben));
    signal(backbone.child("hk-edge-1"), "TERM");
    eventually("both leaves", async || {
        listed(api, "math", 10).await.len() >= 5
    })
    .await;
    let events = listed(api, "math", 10).await;
    assert!(events.iter().all(|it| it["data"]["reason"] != "edge_lost"));

    let backbone = backbone.start_again(&args);
    let (edge, session) = (backbone.region("hk").http, "0a".repeat(16));
    let member = eventually("the room", async || {
        Member::try_join(&edge, "math", &session).await
    })
    .await;
    assert_eq!(member.welcome["state"]["slide"]["body"], 7);
    assert_eq!(member.welcome["state"].get("poll"), None);
}

mod soak {
    use super::*;

    /// `dev/soak` sets `LONGSPAN_TEST_JOINS` to 5,000, with which the receiver is down for a minute.
    #[tokio::test(flavor = "multi_thread")]
    async fn every_event_arrives_in_order_although_nodes_die_and_the_receiver_is_down() {
        const ROOMS: [&str; 3] = ["art", "math", "music"];
        let joins =
            std::env::var("LONGSPAN_TEST_JOINS").map_or(120, |it| it.parse::<usize>().unwrap());
        let outage = Duration::from_millis(12 * joins as u64);
        let etcd = Etcd::start();
        let args = [
            "--no-sample",
            "--profile",
            "clean",
            "--regions",
            "cn-shanghai,hk,sg",
        ];
        let backbone = Backbone::start(&[&args[..], &["--etcd", &etcd.client]].concat());
        let (_second, base) = second_controller(&backbone, &etcd, "controller-2");
        let school = School::create(&Api::admin(&backbone), "north").await;
        let api = Api {
            base,
            ..school.api.clone()
        };
        eventually("the second controller", async || {
            status(&api, "/webhooks").await == 200
        })
        .await;
        let (receiver, _) = Receiver::register(&api).await;

        // The rooms' logs are in the region that is to fail.
        let regions = ["hk", "cn-shanghai", "sg"].map(|it| backbone.region(it));
        let mut staying = Vec::new();
        for room in ROOMS {
            for region in &regions {
                let token = school.student(room, &region.edge);
                staying.push(Socket::join(&region.http, room, &token).await.unwrap());
            }
        }
        for room in ROOMS {
            received(&receiver, room, "participant.joined hk-edge-1").await;
        }
        let visit = async |n: usize| {
            let (room, edge) = (
                ROOMS[n % 3],
                regions[1 + n % 2].http.replacen("http", "ws", 1),
            );
            let token = school.student(room, &format!("guest-{n}"));
            let url = format!("{edge}/rooms/{room}/messages?token={token}");
            connect_async(url).await.unwrap();
        };
        stream::iter(0..joins / 2)
            .for_each_concurrent(8, &visit)
            .await;
        receiver.lock().is_down = true;
        let outage = sleep(outage);
        for node in ["controller-1", &regions[0].edge, &regions[0].relay] {
            signal(backbone.child(node), "KILL");
        }
        stream::iter(joins / 2..joins)
            .for_each_concurrent(8, visit)
            .await;
        let refused = receiver.lock().refused;
        eventually("the next leader's attempt", async || {
            receiver.lock().refused > refused
        })
        .await;
        eventually("the failure is shown", async || {
            api.get("/webhooks").await[0]["error"].as_str().map(drop)
        })
        .await;
        outage.await;
        receiver.lock().is_down = false;

        for (index, room) in ROOMS.into_iter().enumerate() {
            let guests = (index..joins).step_by(3).map(|n| format!("guest-{n}"));
            let mut wanted = BTreeSet::from(["room.started".to_owned()]);
            wanted.extend(
                regions
                    .iter()
                    .map(|it| format!("participant.joined {}", it.edge)),
            );
            wanted.insert("participant.left hk-edge-1 edge_lost".into());
            for guest in guests {
                wanted.insert(format!("participant.joined {guest}"));
                wanted.insert(format!("participant.left {guest} disconnected"));
            }
            // On a busy machine a surviving edge, too, may count as lost for a moment.
            let lines = || receiver.lock().events[room].iter().map(line).collect();
            let is_complete = |lines: BTreeSet<String>| {
                let is_there = |it: &String| {
                    lines.contains(it) || lines.contains(&it.replace("disconnected", "edge_lost"))
                };
                wanted.iter().all(is_there)
            };
            let has_enough = || receiver.lock().events[room].len() >= wanted.len();
            let has_all = async || has_enough() && is_complete(lines());
            eventually_within(2 * TIMEOUT, "all events", has_all).await;
            let events = receiver.lock().events[room].clone();
            assert_eq!(listed(&api, room, 1_000).await[..events.len()], events);
            let mut present = BTreeSet::new();
            for (seq, event) in (events[0]["seq"].as_u64().unwrap()..).zip(&events) {
                assert_eq!(event["seq"], seq);
                let identity = text(&event["data"]["identity"]);
                match text(&event["type"]) {
                    "participant.left" => assert!(present.remove(identity), "{event}"),
                    _ => assert!(present.insert(identity), "{event}"),
                }
            }
            println!("{room}: {} events, {} expected", events.len(), wanted.len());
        }
    }
}
