//! Erasure of tenants, rooms and participants, and classes that start empty.

use std::path::{Path, PathBuf};

use longspan_telemetry::{Filter, Kind, block, read_page};
use longspan_tests::{eventually, process::signal, websocket::WebSocket};

use super::*;

pub fn run(backbone: &Backbone, line: &str) -> String {
    let (code, output, errors) = backbone.run(&Vec::from_iter(line.split(' ')));
    assert_eq!(code, 0, "{line}: {errors}");
    output + &errors
}

pub async fn say(socket: &mut Socket, key: Option<&str>, text: &str) {
    socket.sent += 1;
    let mut message =
        json!({"t": "pub", "n": socket.sent, "class": "log", "topic": "chat", "body": text});
    if let Some(key) = key {
        (message["class"], message["key"]) = ("state".into(), key.into());
        message["topic"] = key.split('/').next().into();
    }
    socket.send(message).await;
    assert_eq!(socket.next(&["ack", "err"]).await.unwrap()["t"], "ack");
}

/// The state and history that a new member gets.
pub async fn welcome(edge: &str, school: &School, room: &str) -> String {
    welcome_with(edge, room, &school.student(room, "zoe")).await
}

/// The same, as soon as this token is admitted.
pub async fn welcome_with(edge: &str, room: &str, token: &str) -> String {
    let url = format!("{edge}/rooms/{room}/messages?history=1&token={token}");
    let connect = async || WebSocket::connect(&url, &[]).await;
    let mut socket = eventually("the join", connect).await;
    let hello = json!({"t": "hello", "session": format!("{:032x}", rand::random::<u128>())});
    socket.send(&hello).await;
    loop {
        let message = socket.receive().await.expect("it is open");
        if message["t"] == "welcome" {
            return message.to_string();
        }
    }
}

/// A room's messages, events and attendance, as the API has them.
async fn history(api: &Api, room: &str) -> String {
    let mut all = String::new();
    for part in ["messages", "events", "attendance"] {
        all += &api.get(&format!("/rooms/{room}/{part}")).await.to_string();
    }
    all
}

async fn attends(api: &Api, room: &str, identity: &str, has_left: bool) {
    eventually("the attendance", async || {
        let attendance = api.get(&format!("/rooms/{room}/attendance")).await;
        let mut all = attendance["participants"].as_array().unwrap().iter();
        all.any(|one| one["identity"] == identity && one["last_left_ms"].is_u64() == has_left)
    })
    .await;
}

async fn all_complete(api: &Api) {
    eventually("the erasures", async || {
        let erasures = api.get("/erasures").await;
        (erasures.as_array().unwrap().iter()).all(|erasure| erasure["completed_ms"].is_u64())
    })
    .await;
}

/// The session records in all files below a directory.
fn records(dir: &Path) -> String {
    let filter = Filter {
        to_ms: u64::MAX,
        kinds: vec![Kind::Session],
        ..Filter::default()
    };
    let page = read_page(dir, &filter.query()).unwrap();
    let rows = page.records.iter().flat_map(|blocks| block::decode(blocks));
    let entries = std::fs::read_dir(dir).unwrap().flatten();
    let below = entries
        .map(|entry| entry.path())
        .filter(|path: &PathBuf| path.is_dir());
    (rows.map(|row| format!("{row:?}")))
        .chain(below.map(|dir| records(&dir)))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_tenant_is_erased_also_at_an_edge_that_was_down() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk,sg"]);
    let (admin, hk, sg) = (
        Api::admin(&backbone),
        backbone.region("hk"),
        backbone.region("sg"),
    );
    let old = School::create(&admin, "north").await;
    let room = json!({"room": "math", "metadata": "earlier school"});
    old.api.post("/rooms", room).await;
    let mut anna =
        Socket::once_admitted(&hk.http, "math", &old.teacher("math", "earlier-anna")).await;
    say(&mut anna, None, "earlier chat").await;
    say(&mut anna, Some("board/page"), "earlier board").await;
    let _ben = Socket::once_admitted(&sg.http, "math", &old.student("math", "earlier-ben")).await;
    attends(&old.api, "math", "earlier-ben", false).await;
    let is_recorded = async || records(backbone.data()).contains("earlier-ben");
    eventually("ben's records", is_recorded).await;
    signal(backbone.child(&sg.edge), "KILL");

    let report = run(&backbone, "tenant rm north --force");
    assert!(
        report.contains("is pending") && report.contains(&sg.edge),
        "{report}"
    );
    assert!(report.contains("backups"), "{report}");
    assert!(report.contains("names of rooms and streams"), "{report}");
    let is_free = async || {
        admin
            .try_post("/tenants", json!({"tenant": "north"}))
            .await
            .0
            == 200
    };
    eventually("the name is free", is_free).await;
    run(&backbone, "tenant rm north");
    let new = School::create(&admin, "north").await;
    assert_eq!(new.api.get("/erasures").await, json!([]));
    let seen = history(&new.api, "math").await + &new.api.get("/rooms/math").await.to_string();
    assert!(!seen.contains("earlier"), "{seen}");
    eventually("the old room is not listed", async || {
        new.api.get("/rooms").await == json!([])
    })
    .await;
    new.api.post("/rooms", json!({"room": "math"})).await;
    let first = welcome(&hk.http, &new, "math").await;
    assert!(
        !first.contains("earlier chat") && !first.contains("board"),
        "{first}"
    );
    let mut cleo = Socket::once_admitted(&hk.http, "math", &new.student("math", "cleo")).await;
    say(&mut cleo, None, "new chat").await;
    attends(&new.api, "math", "cleo", false).await;

    let listed = run(&backbone, "erasure ls");
    assert!(listed.contains(&format!("node {}", sg.edge)), "{listed}");
    assert!(records(backbone.data()).contains("earlier-ben"));
    run(&backbone, &format!("lab node restart {}", sg.edge));
    all_complete(&admin).await;
    assert!(!records(backbone.data()).contains("earlier"));
    assert!(welcome(&sg.http, &new, "math").await.contains("new chat"));
    let seen = history(&new.api, "math").await;
    assert!(seen.contains("cleo") && !seen.contains("earlier"), "{seen}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_participant_and_a_room_are_erased_and_a_class_starts_empty() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk"]);
    let (admin, edge) = (Api::admin(&backbone), backbone.region("hk").http);
    let school = School::create(&admin, "north").await;
    let api = &school.api;
    let mut ben = Socket::once_admitted(&edge, "math", &school.teacher("math", "benjamin")).await;
    say(&mut ben, None, "ben's chat").await;
    say(&mut ben, Some("stage/anna"), "invited").await;
    say(&mut ben, Some("room/chat/anna"), "muted").await;
    for room in ["math", "art"] {
        let mut anna = Socket::once_admitted(&edge, room, &school.student(room, "anna")).await;
        say(&mut anna, None, "my phone number").await;
        say(&mut anna, Some("hand/anna"), "raised").await;
        anna.sink.close().await.unwrap();
        attends(api, room, "anna", true).await;
    }

    let report = run(
        &backbone,
        "participant erase anna --room art --tenant north",
    );
    assert!(
        report.contains("recordings") && !report.contains("sessions"),
        "{report}"
    );
    all_complete(api).await;
    assert!(!history(api, "art").await.contains("anna"));
    assert!(history(api, "math").await.contains("my phone number"));
    api.post("/participants/erase", json!({"identity": "anna"}))
        .await;
    all_complete(api).await;
    ben.next(&["gap"]).await.unwrap();
    let state = ben.next(&["state"]).await.unwrap().to_string();
    assert!(
        state.contains("presence/benjamin") && !state.contains("anna"),
        "{state}"
    );
    say(&mut ben, Some("hand/benjamin"), "raised").await;
    for seen in [
        history(api, "math").await,
        welcome(&edge, &school, "math").await,
    ] {
        let is_erased = !seen.to_lowercase().contains("anna") && !seen.contains("phone");
        assert!(is_erased && seen.contains("ben's chat"), "{seen}");
    }
    let stored = [admin.get("/audit").await, admin.get("/erasures").await];
    assert!(!json!(stored).to_string().contains("anna"));
    assert!(!records(backbone.data()).contains("anna"));

    // Only a new class starts empty.
    let next_class = async |options: &str| {
        api.post("/rooms/math/end", json!({})).await;
        run(
            &backbone,
            &format!("room create math --tenant north{options}"),
        );
        welcome(&edge, &school, "math").await
    };
    run(&backbone, "tenant set north --start-empty=false");
    assert!(next_class("").await.contains("hand/benjamin"));
    run(&backbone, "tenant set north --start-empty");
    api.post("/rooms", json!({"room": "math"})).await;
    assert!(
        next_class(" --start-empty=false")
            .await
            .contains("ben's chat")
    );
    let empty = next_class("").await;
    assert!(
        !empty.contains("ben's chat") && !empty.contains("hand/"),
        "{empty}"
    );
    assert!(history(api, "math").await.contains("benjamin"));

    let mut cleo = Socket::once_admitted(&edge, "math", &school.student("math", "cleo")).await;
    say(&mut cleo, None, "cleo's chat").await;
    let lists = ["/stream-keys", "/restreams", "/cdns", "/recording-policies"];
    for room in ["math", "art"] {
        for line in [
            "room create ROOM --metadata settings-of-ROOM --messages 100",
            "participant ban ROOM eve --ttl 1h",
        ] {
            run(&backbone, &(line.replace("ROOM", room) + " --tenant north"));
        }
        let settings = [
            json!({"room": room, "stream": "board", "identity": "cleo"}),
            json!({"room": room, "stream": "board", "url": "rtmp://127.0.0.1:1/live", "key": "k"}),
            json!({"room": room, "url": "http://127.0.0.1:1"}),
            json!({"room": room, "keep_s": 60}),
        ];
        for (list, body) in lists.iter().zip(settings) {
            api.post(list, body).await;
        }
    }
    let erased = api
        .post(
            "/participants/erase",
            json!({"identity": "cleo", "room": "math"}),
        )
        .await;
    assert_eq!(
        [0, 1].map(|at| &erased["kept"][at]["kind"]),
        ["sessions", "stream_keys"]
    );
    say(&mut cleo, None, "cleo's next chat").await;
    run(&backbone, "room rm math --tenant north");
    assert!(cleo.next(&[]).await.is_err());
    all_complete(api).await;
    let seen = history(api, "math").await + &api.get("/rooms/math").await.to_string();
    assert!(
        !seen.contains("cleo") && !seen.contains("settings-of"),
        "{seen}"
    );
    assert_eq!(api.get("/rooms/math/restrictions").await, json!([]));
    assert_eq!(
        api.get("/rooms/art/restrictions").await[0]["identity"],
        "eve"
    );
    for list in lists {
        let left = api.get(list).await.to_string();
        assert!(
            !left.contains("math") && left.contains(r#""art""#),
            "{left}"
        );
    }
    for (room, retained) in [("math", Value::Null), ("art", json!(100))] {
        let policy = api.get(&format!("/rooms/{room}/policy")).await;
        assert_eq!(policy["wished"]["messages"], retained, "{policy}");
    }
    assert!(!records(backbone.data()).contains("cleo"));

    let lock = json!({"residency": ["HK"], "residency_scope": "media", "lock_residency": true, "reason": "law"});
    admin.post("/rooms/law/policy?tenant=north", lock).await;
    api.post("/rooms/law/remove", json!({})).await;
    all_complete(api).await;
    let policy = api.get("/rooms/law/policy").await;
    assert_eq!(policy["wished"]["residency_locked"], true, "{policy}");
}

mod soak {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_name_is_refused_until_the_group_that_was_down_has_erased_it() {
        let backbone = Backbone::start(&["--no-sample", "--regions", "hk"]);
        let (admin, hk) = (Api::admin(&backbone), backbone.region("hk"));
        let old = School::create(&admin, "north").await;
        let mut anna = Socket::once_admitted(&hk.http, "math", &old.student("math", "anna")).await;
        say(&mut anna, None, "earlier chat").await;
        let confine =
            json!({"residency": ["HK"], "residency_scope": "all", "force": true, "reason": "law"});
        admin.post("/rooms/math/policy?tenant=north", confine).await;
        signal(backbone.child(&hk.relay), "KILL");

        let removed = admin
            .post("/tenants/north/remove", json!({"force": true}))
            .await;
        assert!(removed["erasure"]["completed_ms"].is_null(), "{removed}");
        let create = async || admin.try_post("/tenants", json!({"tenant": "north"})).await;
        let (status, refusal) = create().await;
        assert!(
            status == 409 && refusal.to_string().contains("still being erased"),
            "{refusal}"
        );

        run(&backbone, &format!("lab node restart {}", hk.relay));
        all_complete(&admin).await;
        let new = School::create(&admin, "north").await;
        // The relay was killed while the log was moving into its residency.
        eventually("the move has ended", async || {
            events::status(&new.api, "/rooms/math/messages").await == 200
        })
        .await;
        assert!(!history(&new.api, "math").await.contains("earlier"));
        assert!(!new.api.get("/policies").await.to_string().contains("HK"));
    }
}
