//! Before a class: its start time, its prepared state and messages, and a residency that its tenant cannot widen.

use longspan_tests::{eventually, http};

use super::*;
use crate::kit::rtmp::Publisher;

async fn refusal(edge: &str, room: &str, token: &str, slug: &str) -> Value {
    eventually(slug, async || {
        let refusal = Socket::join(edge, room, token).await.err();
        refusal.filter(|refusal| refusal["error"] == slug)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_class_is_prepared_and_admits_students_from_its_start() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk,sg"]);
    let (admin, edge) = (Api::admin(&backbone), backbone.region("hk"));
    let school = School::create(&admin, "north").await;
    admin
        .post("/tenants/north", json!({"quotas": {"rooms": 1}}))
        .await;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let starts_ms = now.as_millis() as u64 + 21 * 24 * 3_600_000;
    for wrong in [starts_ms / 1_000, starts_ms * 2] {
        let room = json!({"room": "math", "starts_ms": wrong});
        assert_eq!(school.api.try_post("/rooms", room).await.0, 400);
    }
    let policy = json!({"residency": ["HK"], "residency_scope": "all", "force": true});
    let room =
        json!({"room": "math", "starts_ms": starts_ms, "end_when_empty_s": 1, "policy": policy});
    assert_eq!(
        school.api.post("/rooms", room).await["starts_ms"],
        starts_ms
    );

    for key in ["slide", "agenda"] {
        let state = json!({"topic": "lesson", "key": key, "body": 3});
        school.api.post("/rooms/math/state", state).await;
    }
    let notice = json!({"topic": "chat", "body": "welcome"});
    school.api.post("/rooms/math/messages", notice).await;
    let placement = &school.api.get("/rooms/math").await["placement"];
    let members = placement["members"].as_array().unwrap();
    let is_inside = |member: &Value| member["node"].as_str().unwrap().starts_with("hk-");
    assert!(
        !members.is_empty() && members.iter().all(is_inside),
        "{placement}"
    );
    let page = school.api.get("/rooms/math/state?limit=1").await;
    assert_eq!(
        (&page["state"][0]["body"], &page["next"]),
        (&json!(3), &json!("agenda"))
    );

    // An identity may have 256 bytes.
    let long = "学".repeat(85) + "a";
    let student = school.student("math", &long);
    refusal(&edge.http, "math", &student, "not_started").await;
    for path in [
        "hls/math/camera/index.m3u8",
        "live/math/camera.flv",
        "rooms/math",
    ] {
        let answer = http::get_as(&format!("{}/{path}", edge.http), Some(&student))
            .await
            .unwrap();
        assert_eq!(
            (answer.status, &answer.json()["starts_ms"]),
            (403, &json!(starts_ms)),
            "{path}"
        );
    }
    let mut speaker = claims("math", "ben");
    speaker["video"]["canPublish"] = true.into();
    let url = format!(
        "{}/live/math/ben?token={}",
        edge.rtmp,
        school.sign(&speaker)
    );
    let why = Publisher::connect(&url).await.err().unwrap();
    assert!(why.contains("the room starts at 20"), "{why}");

    // The refusals have not taken the tenant's only room.
    assert_eq!(school.api.get("/tenants/north").await["usage"]["rooms"], 0);
    let _other = Socket::join(&edge.http, "art", &school.student("art", "chen"))
        .await
        .unwrap();
    admin
        .post("/tenants/north", json!({"unlimited": ["rooms"]}))
        .await;

    // The teacher has a look and leaves. Then `short` ends for being empty, but `math` does not.
    drop(Socket::once_admitted(&edge.http, "math", &school.teacher("math", "ms-li")).await);
    school
        .api
        .post("/rooms", json!({"room": "short", "end_when_empty_s": 2}))
        .await;
    assert!(
        Socket::once_admitted(&edge.http, "short", &school.student("short", "chen"))
            .await
            .chats()
            .await
    );
    eventually("the empty room ends", async || {
        school.api.get("/rooms/short").await["closed"] == true
    })
    .await;
    assert_eq!(school.api.get("/rooms/math").await["closed"], false);

    backbone.run_line("room create math --tenant north --starts 1s");
    let mut socket = Socket::once_admitted(&edge.http, "math", &student).await;
    assert!(socket.chats().await);
    let hint = json!({"topic": "hint", "body": 1, "to": long});
    assert_eq!(
        school.api.post("/rooms/math/messages", hint).await["connections"],
        1
    );
    let messages = &school.api.get("/rooms/math/messages").await["messages"];
    assert_eq!(
        (&messages[2]["body"], &messages[3]["from"]),
        (&json!("welcome"), &json!(long))
    );
    let page = school.api.get("/rooms/math/state?after=agenda").await;
    assert_eq!(
        (&page["state"][0]["key"], &page["next"]),
        (&json!("slide"), &Value::Null)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_app_token_cannot_widen_a_locked_residency() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk,sg"]);
    let admin = Api::admin(&backbone);
    let app = School::create(&admin, "north").await.api;
    let set = async |api: &Api, room: &str, mut policy: Value| {
        policy["reason"] = "test".into();
        policy["force"] = true.into();
        api.try_post(&format!("/rooms/{room}/policy?tenant=north"), policy)
            .await
            .0
    };
    let countries = async |room: &str| {
        app.get(&format!("/rooms/{room}/policy")).await["wished"]["ways"]["residency"].clone()
    };
    assert_eq!(
        set(
            &app,
            "early",
            json!({"residency": ["HK", "SG", "DE"], "residency_scope": "media"})
        )
        .await,
        200
    );
    assert_eq!(
        set(
            &admin,
            "early",
            json!({"residency": [], "lock_residency": true})
        )
        .await,
        409
    );
    let policy = json!({"residency": ["HK", "SG"], "residency_scope": "all", "lock_residency": true, "force": true});
    let tenant = admin
        .post("/tenants/north", json!({"policy": policy}))
        .await;
    assert_eq!(tenant["policy"]["residency_locked"], true);
    assert_eq!(countries("early").await, json!(["HK", "SG"]));
    assert_eq!(
        app.try_post("/tenants/north", json!({"reset_policy": true}))
            .await
            .0,
        403
    );

    for (mut wider, status) in [
        (json!({"residency": ["HK", "DE"]}), 409),
        (json!({"residency": []}), 409),
        (json!({"residency": [], "mode": "lecture"}), 409),
        (json!({"residency_scope": "media"}), 409),
        (json!({"lock_residency": false}), 403),
        (json!({"residency": ["DE"], "lock_residency": true}), 403),
    ] {
        assert_eq!(set(&app, "math", wider.clone()).await, status, "{wider}");
        wider["force"] = true.into();
        let created = app
            .try_post("/rooms", json!({"room": "math", "policy": wider}))
            .await;
        assert_eq!(created.0, status, "{created:?}");
    }
    assert_eq!(
        set(
            &app,
            "math",
            json!({"residency": ["HK"], "mode": "lecture"})
        )
        .await,
        200
    );
    assert_eq!(set(&app, "math", json!({"reset": true})).await, 200);
    assert_eq!(countries("math").await, json!(["HK", "SG"]));

    // A room's own lock may be narrower or wider than its tenant's.
    for (room, country) in [("exam", "HK"), ("exchange", "DE")] {
        assert_eq!(
            set(
                &admin,
                room,
                json!({"residency": [country], "lock_residency": true})
            )
            .await,
            200
        );
        for wider in [
            json!({"residency": ["HK", "SG"]}),
            json!({"reset": true}),
            json!({"residency_scope": "media"}),
        ] {
            assert_eq!(set(&app, room, wider).await, 409);
        }
        assert_eq!(
            set(&app, room, json!({"mode": "lecture", "messages": 9})).await,
            200
        );
        assert_eq!(countries(room).await, json!([country]));
    }
    let unlock = "room policy exam --tenant north --unlock-residency --reason test --detach";
    backbone.run_line(unlock);
    assert_eq!(
        set(&app, "exam", json!({"residency": ["HK", "SG"]})).await,
        200
    );
}
