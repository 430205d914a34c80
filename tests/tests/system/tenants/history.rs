//! Classes, and history in PostgreSQL.

use std::{collections::BTreeSet, fs, process::Command, time::Duration};

use longspan_tests::{
    etcd::Etcd,
    eventually, http,
    postgres::Postgres,
    process::{signal, stdout_of},
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    Api, School, Socket,
    events::{Receiver, received, second_controller, status},
};
use crate::{
    kit::{backbone::Backbone, media},
    system::recording::{items, run, text},
};

/// Runs `database set`, and returns its exit code and errors.
pub(super) fn set_database(backbone: &Backbone, url: &str, options: &[&str]) -> (i32, String) {
    let file = backbone.data().join("database-url");
    fs::write(&file, format!("\u{feff}{url}\r\n")).unwrap();
    let (code, _, errors) = backbone.run(
        &[
            &["database", "set", "--url-file", file.to_str().unwrap()],
            options,
        ]
        .concat(),
    );
    (code, errors)
}

fn rows(postgres: &Postgres, condition: &str) -> usize {
    let count = postgres.query(&format!(
        "SELECT count(*) FROM longspan_history WHERE {condition}"
    ));
    count.parse().unwrap()
}

/// Creates a room, and ends it when these students have joined.
async fn teach(school: &School, edge: &str, room: &str, students: &[&str]) {
    school.api.post("/rooms", json!({"room": room})).await;
    let mut sockets = Vec::new();
    for student in students {
        let join = async || {
            Socket::join(edge, room, &school.student(room, student))
                .await
                .ok()
        };
        sockets.push(eventually("a join", join).await);
    }
    school
        .api
        .post(&format!("/rooms/{room}/end"), json!({}))
        .await;
}

/// Waits until a room has this many classes, all ended. The oldest is first.
async fn ended(api: &Api, room: &str, count: usize) -> Vec<Value> {
    eventually("the classes have ended", async || {
        let page = api.get(&format!("/classes?room={room}")).await;
        let classes = Vec::from_iter(items(&page["classes"]).iter().rev().cloned());
        (classes.len() == count && classes.iter().all(|class| class["ended_ms"].is_u64()))
            .then_some(classes)
    })
    .await
}

async fn identities(api: &Api, class: &Value) -> Vec<String> {
    let attendance = api
        .get(&format!("/classes/{}/attendance", text(&class["id"])))
        .await;
    let participants = items(&attendance["participants"]).iter();
    participants
        .map(|participant| text(&participant["identity"]).into())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_class_is_complete_when_its_edges_have_confirmed_and_never_after_a_removal() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk,sg,jp-tokyo"]);
    let admin = Api::admin(&backbone);
    let school = School::create(&admin, "north").await;
    let (api, rooms) = (&school.api, [("math", "sg"), ("art", "jp-tokyo")]);
    let (mut sockets, mut paths) = (Vec::new(), Vec::new());
    for (room, region) in rooms {
        for (region, student) in [("hk", "anna"), (region, "bob")] {
            let (edge, token) = (backbone.region(region).http, school.student(room, student));
            let join = async || Socket::join(&edge, room, &token).await.ok();
            sockets.push(eventually("a join", join).await);
        }
        sockets.pop();
        eventually("bob has left", async || {
            let attendance = api.get(&format!("/rooms/{room}/attendance")).await;
            attendance["participants"][1]["last_left_ms"].is_u64()
        })
        .await;
    }
    let paused = ["sg-edge-1", "jp-tokyo-edge-1"].map(|edge| backbone.child(edge));
    paused.iter().for_each(|edge| signal(*edge, "STOP"));
    eventually("both edges are down", async || {
        let nodes = admin.get("/nodes").await;
        items(&nodes)
            .iter()
            .filter(|it| it["state"] == "down")
            .count()
            == 2
    })
    .await;
    assert_eq!(items(&admin.get("/usage").await["incomplete"]).len(), 2);
    for (room, region) in rooms {
        api.post(&format!("/rooms/{room}/end"), json!({})).await;
        let class = ended(api, room, 1).await.remove(0);
        assert_eq!(class["attendance"], "incomplete");
        let (code, shown, errors) = backbone.run(&["class", "attendance", text(&class["id"])]);
        assert!(code == 5 && shown.contains("bob"), "{shown}{errors}");
        assert!(
            errors.ends_with(&format!("the part of {region}-edge-1\n")),
            "{errors}"
        );
        paths.push(format!("/classes/{}", text(&class["id"])));
    }
    eventually("the usage names the edge", async || {
        let details = api.get(&paths[0]).await;
        details["missing_usage"] == details["missing_attendance"]
    })
    .await;

    let user_bytes = async || api.get(&paths[0]).await["usage"]["user_bytes"].as_u64();
    let without_bob = user_bytes().await;
    backbone.run_line("node rm jp-tokyo-edge-1 --force --reason gone");
    signal(paused[0], "CONT");
    eventually("the first class is complete", async || {
        let details = api.get(&paths[0]).await;
        details["class"]["attendance"] == "complete" && details["usage"]["is_complete"] == true
    })
    .await;
    assert!(user_bytes().await > without_bob);
    let other = api.get(&paths[1]).await;
    let removed = json!([{"node": "jp-tokyo-edge-1", "reason": "it was removed before it confirmed its part"}]);
    assert_eq!(
        [&other["missing_attendance"], &other["missing_usage"]],
        [&removed; 2]
    );
    assert_eq!(other["class"]["attendance"], "incomplete");
    let (code, _, errors) = backbone.run(&["room", "why", "art", "--tenant=north"]);
    assert!(code == 5 && errors.contains("jp-tokyo-edge-1"), "{errors}");
    signal(paused[1], "CONT");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_class_leads_to_its_attendance_recording_and_usage_in_the_store_and_in_the_database() {
    let mut ca = CertificateParams::new([]).unwrap();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    ca.distinguished_name
        .push(rcgen::DnType::CommonName, "database CA");
    let (ca, key) = (
        CertifiedIssuer::self_signed(ca, KeyPair::generate().unwrap()).unwrap(),
        KeyPair::generate().unwrap(),
    );
    let certificate = CertificateParams::new(["127.0.0.1".into()])
        .unwrap()
        .signed_by(&key, &ca)
        .unwrap();
    let mut postgres = Postgres::start(Some((&certificate.pem(), &key.serialize_pem()))).await;
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk"]);
    let (admin, region) = (Api::admin(&backbone), backbone.region("hk"));
    let (school, other) = (
        School::create(&admin, "north").await,
        School::create(&admin, "south").await,
    );
    let (api, (receiver, webhook)) = (&school.api, Receiver::register(&school.api).await);

    api.post("/recording-policies", json!({"auto": true})).await;
    let token = school.teacher("math", "teacher");
    let publisher = media::publish(
        &format!("{}/live/math/board?token={token}", region.rtmp),
        None,
    );
    let events = received(&receiver, "math", "stream.started board").await;
    let id = text(&events.last().unwrap()["data"]["class"]).to_owned();
    let path = format!("/classes/{id}");
    eventually("the class is being recorded", async || {
        status(api, &path).await == 200
            && api.get(&path).await["recordings"][0]["state"] == "recording"
    })
    .await;
    assert_eq!(identities(api, &json!({"id": id})).await, ["teacher"]);
    let url = format!(
        "{}/live/math/board.flv?token={}",
        region.http,
        school.student("math", "anna")
    );
    let mut viewer = crate::kit::flv::Viewer::open(&url).await.unwrap();
    // Nodes record usage every 10 s, and the row that the next class shares counts there.
    crate::kit::flv::runs_on(&mut viewer, 14_000).await;
    api.post("/rooms/math/end", json!({})).await;
    drop(publisher);
    ended(api, "math", 1).await;
    teach(&school, &region.http, "math", &["bob"]).await;
    let classes = ended(api, "math", 2).await;
    assert_eq!(classes[0]["id"], id);
    assert_eq!(identities(api, &classes[0]).await, ["anna", "teacher"]);
    assert_eq!(identities(api, &classes[1]).await, ["bob"]);
    assert_eq!(status(&other.api, &path).await, 404);

    let ca_file = backbone.data().join("database-ca.pem");
    fs::write(&ca_file, ca.pem()).unwrap();
    let (url, with_ca) = (
        postgres.url(),
        ["--ca-file", ca_file.to_str().unwrap(), "--countries", "hk"],
    );
    for (url, options, why) in [
        (
            format!("{url}?sslmode=require"),
            &[][..],
            "--database-ca-file",
        ),
        (
            url.replace("word", "wort"),
            &with_ca,
            "password authentication failed",
        ),
    ] {
        let (code, errors) = set_database(&backbone, &url, options);
        assert!(code != 0 && errors.contains(why), "{errors}");
    }
    for _ in 0..2 {
        assert_eq!(set_database(&backbone, &url, &with_ca), (0, String::new()));
    }
    let audit = run(&backbone, "audit ls --action database");
    assert!(
        items(&audit).len() == 1 && !audit.to_string().contains("word"),
        "{audit}"
    );
    // One recording, and two classes, each with its attendance and its report.
    let moved = |postgres: &Postgres| rows(postgres, "kind <> 'audit record'") == 7;
    eventually("history has moved", async || moved(&postgres)).await;
    let (details, mut classes) = (api.get(&path).await, classes);
    for class in &mut classes {
        let report = api
            .get(&format!("/classes/{}/why", text(&class["id"])))
            .await;
        assert!(!items(&report["participants"]).is_empty(), "{report}");
        class["quality"] = report["class"]["quality"].clone();
    }
    assert_eq!(details["class"], classes[0]);
    assert!(
        details["usage"]["user_bytes"].as_u64() > Some(10_000),
        "{details}"
    );
    let recording = text(&details["recordings"][0]["id"]);
    let link = api
        .post(&format!("/recordings/{recording}/link"), json!({}))
        .await;
    let manifest = http::get(&format!("{}manifest.json", text(&link["url"])))
        .await
        .unwrap();
    assert_eq!(manifest.status, 200);
    assert_eq!(identities(api, &classes[0]).await, ["anna", "teacher"]);
    let later = format!("/classes?from_ms={}", classes[1]["started_ms"]);
    assert_eq!(api.get(&later).await["classes"], json!(classes[1..]));
    let (code, _, errors) = backbone.run(&["tenant", "rm", "north"]);
    assert!(
        code != 0 && errors.contains("archived recordings: 1"),
        "{errors}"
    );

    postgres.kill();
    assert_eq!(status(api, "/classes").await, 503);
    eventually("status reports it", async || {
        backbone
            .run(&["status"])
            .1
            .contains("history waits in the store")
    })
    .await;
    postgres.restart().await;
    run(&backbone, "database rm");
    eventually("history is back", async || {
        admin.get("/database").await["state"] == "none"
    })
    .await;
    assert_eq!(rows(&postgres, "kind <> 'audit record'"), 0);
    assert_eq!(api.get(&path).await, details);

    // The database has been released, so it is taken without force.
    assert_eq!(set_database(&backbone, &url, &with_ca).0, 0);
    eventually("history has moved again", async || moved(&postgres)).await;
    let deliveries = async || {
        api.get(&format!("/webhooks/{webhook}/deliveries"))
            .await
            .to_string()
    };
    assert!(deliveries().await.contains("anna"));
    admin
        .post(
            "/participants/erase?tenant=north",
            json!({"identity": "anna"}),
        )
        .await;
    assert_eq!(identities(api, &classes[0]).await, ["teacher"]);
    erased(&admin).await;
    assert!(!deliveries().await.contains("anna"));
    assert_eq!(rows(&postgres, "value LIKE '%anna%'"), 0);

    postgres.kill();
    let removal = admin
        .post("/tenants/north/remove", json!({"force": true}))
        .await;
    assert!(removal["erasure"]["completed_ms"].is_null(), "{removal}");
    postgres.restart().await;
    eventually("the name is free", async || {
        admin
            .try_post("/tenants", json!({"tenant": "north"}))
            .await
            .0
            == 200
    })
    .await;
    assert_eq!(
        admin.get("/classes?tenant=north").await["classes"],
        json!([])
    );
    assert_eq!(
        admin.get("/recordings?tenant=north").await["recordings"],
        json!([])
    );
    erased(&admin).await;
    let files = Command::new("find")
        .arg(backbone.data().join("recordings"))
        .args(["-type", "f"])
        .output();
    assert!(!String::from_utf8_lossy(&files.unwrap().stdout).contains(recording));
    let is_empty = async || rows(&postgres, "kind <> 'audit record'") == 0;
    eventually("no row is left", is_empty).await;
}

/// Waits until all erasures are complete.
async fn erased(admin: &Api) {
    eventually("the erasure is complete", async || {
        let erasures = admin.get("/erasures").await;
        items(&erasures)
            .iter()
            .all(|erasure| erasure["completed_ms"].is_u64())
            && erasures[0].is_object()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn attendance_is_stored_only_within_its_residency() {
    let postgres = Postgres::start(None).await;
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk"]);
    let (admin, edge) = (Api::admin(&backbone), backbone.region("hk").http);
    let school = School::create(&admin, "north").await;
    run(
        &backbone,
        "tenant set north --residency HK --residency-scope all --force",
    );
    for (room, countries, state) in [("far", "HK,SG", "confined"), ("near", "HK", "complete")] {
        assert_eq!(
            set_database(&backbone, &postgres.url(), &["--countries", countries]).0,
            0
        );
        teach(&school, &edge, room, &[&format!("{room}-student")]).await;
        let class = &ended(&school.api, room, 1).await[0];
        assert_eq!(
            (&class["attendance"], &class["participants"]),
            (&json!(state), &json!(1))
        );
        assert_eq!(
            identities(&school.api, class).await,
            [format!("{room}-student")]
        );
    }
    eventually("the attendance has moved", async || {
        rows(
            &postgres,
            "kind = 'attendance' AND value LIKE '%near-student%'",
        ) == 1
            && rows(&postgres, "kind = 'class report'") == 2
    })
    .await;
    assert_eq!(rows(&postgres, "value LIKE '%far-student%'"), 0);
    let (code, errors) = set_database(&backbone, &postgres.url(), &["--countries", "SG"]);
    assert!(code != 0 && errors.contains("confined to HK"), "{errors}");
}

/// Repeats a request while no controller leads.
async fn persist(api: &Api, path: &str, body: Value) -> usize {
    let mut attempts = 0;
    eventually(path, async || {
        attempts += 1;
        api.try_post(path, body.clone()).await.0 == 200
    })
    .await;
    attempts
}

mod soak {
    use super::*;

    /// `dev/soak` sets `LONGSPAN_TEST_OUTAGE_S` to 60.
    #[tokio::test(flavor = "multi_thread")]
    async fn nothing_is_missing_or_doubled_although_the_database_and_two_leaders_die() {
        let outage =
            std::env::var("LONGSPAN_TEST_OUTAGE_S").map_or(0, |seconds| seconds.parse().unwrap());
        let (etcd, mut postgres) = (Etcd::start(), Postgres::start(None).await);
        // The usage of a day that is old enough for the database.
        let day = stdout_of(Command::new("date").args(["-ud", "70 days ago", "+%F"]));
        let day = day.trim().to_owned();
        let (key, value) = (
            format!("/longspan/v1/usage/days/{day}/00"),
            r#"{"v":1,"rows":[{"tenant":["old","",[0,0,0,0,4321]]}]}"#,
        );
        stdout_of(Command::new("etcdctl").args(["--endpoints", &etcd.client, "put", &key, value]));
        let backbone = Backbone::start(&["--no-sample", "--regions", "hk", "--etcd", &etcd.client]);
        let (admin, edge) = (Api::admin(&backbone), backbone.region("hk").http);
        let mut school = School::create(&admin, "north").await;
        assert_eq!(set_database(&backbone, &postgres.url(), &[]).0, 0);
        let mut followers = Vec::from(
            ["controller-2", "controller-3"]
                .map(|id| (id, second_controller(&backbone, &etcd, id))),
        );

        let (mut rooms, mut attempts) = (BTreeSet::new(), 0);
        let mut down = None;
        for round in 0..4 {
            school.api.base = followers[0].1.1.clone();
            let is_up = async || http::get(&format!("{}/", school.api.base)).await.is_ok();
            eventually("the controller listens", is_up).await;
            let names = Vec::from_iter((0..5).map(|n| format!("r{round}-{n}")));
            let mut sockets = Vec::new();
            for room in &names {
                attempts += persist(&school.api, "/rooms", json!({"room": room})).await;
                let join = async || {
                    Socket::join(&edge, room, &school.student(room, "anna"))
                        .await
                        .ok()
                };
                let mut socket = eventually("a join", join).await;
                assert!(socket.chats().await);
                sockets.push(socket);
            }
            for room in &names[..3] {
                persist(&school.api, &format!("/rooms/{room}/end"), json!({})).await;
            }
            match round {
                0 => {
                    eventually("the first rows", async || rows(&postgres, "true") > 0).await;
                    postgres.kill();
                    down = Some(sleep(Duration::from_secs(outage)));
                }
                1 => signal(backbone.child("controller-1"), "KILL"),
                2 => {
                    down.take().unwrap().await;
                    // This leader dies while it empties the outbox.
                    let api = Api {
                        base: school.api.base.clone(),
                        ..admin.clone()
                    };
                    let leader = api.get("/controllers").await["leader"].clone();
                    postgres.restart().await;
                    followers.retain(|(id, _)| leader != *id);
                    school.api.base = followers[0].1.1.clone();
                }
                _ => {}
            }
            for room in &names[3..] {
                persist(&school.api, &format!("/rooms/{room}/end"), json!({})).await;
            }
            rooms.extend(names);
        }

        let (api, admin) = (
            &school.api,
            Api {
                base: school.api.base.clone(),
                ..admin
            },
        );
        eventually("all has moved", async || {
            rows(
                &postgres,
                "kind IN ('class', 'attendance', 'usage of a day')",
            ) == 2 * rooms.len() + 1
        })
        .await;
        let (page, mut user_bytes) = (api.get("/classes").await, 0);
        assert_eq!(items(&page["classes"]).len(), rooms.len());
        for class in items(&page["classes"]) {
            assert!(
                rooms.contains(text(&class["room"])) && class["attendance"] == "complete",
                "{class}"
            );
            assert_eq!(identities(api, class).await, ["anna"]);
            let details = api.get(&format!("/classes/{}", text(&class["id"]))).await;
            user_bytes += details["usage"]["user_bytes"].as_u64().unwrap();
        }
        let usage = admin.get("/usage?from_ms=0").await;
        let bytes = |tenant: &str| {
            items(&usage["rows"])
                .iter()
                .find(|row| row["tenant"] == tenant)
                .map(|row| row["user_bytes"].clone())
        };
        assert_eq!(
            [bytes("old"), bytes("north")],
            [4_321, user_bytes].map(|bytes| Some(json!(bytes)))
        );
        assert!(user_bytes > 0);
        let audit = admin
            .get("/audit?tenant=north&action=room.created&actor=token:north")
            .await;
        let audited = BTreeSet::from_iter(
            items(&audit)
                .iter()
                .map(|record| text(&record["what"]["name"]).replace("north/", "")),
        );
        // A request that has failed may have been committed.
        assert!(
            audited == rooms && items(&audit).len() <= attempts,
            "{audit}"
        );
        let is_history =
            |key: &&String| key.contains("/class-history/") || key.contains("usage/days/");
        eventually("the store has no history", async || {
            !etcd.keys().iter().any(|key| is_history(&key))
        })
        .await;
    }
}
