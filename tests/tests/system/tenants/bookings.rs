//! Booked classes follow each other in one room, and nobody gets anything of another.

use std::time::Duration;

use longspan_tests::{TIMEOUT, eventually_within, http};
use tokio::time::sleep;

use super::{
    erasure::{say, welcome_with},
    *,
};
use crate::{
    kit::rtmp::Encoder,
    system::{
        autonomy::{class::now_ms, country::Country},
        recording::{items, text},
    },
};

const HOUR_MS: u64 = 3_600_000;

fn token(school: &School, identity: &str, role: &str, class: &str) -> String {
    let mut claims = claims("math", identity);
    claims["video"] = json!({"room": "math", "role": role, "class": class});
    school.sign(&claims)
}

async fn book(school: &School, starts_ms: u64, duration_s: u64, title: &str) -> String {
    let booking = json!({"room": "math", "starts_ms": starts_ms, "duration_s": duration_s,
                         "title": title, "metadata": format!("order of {title}")});
    text(&school.api.post("/bookings", booking).await["id"]).to_owned()
}

async fn refused(edge: &str, token: &str, slug: &str) {
    eventually(slug, async || {
        Socket::refusal(edge, "math", token).await == slug
    })
    .await;
}

async fn listed(api: &Api, path: &str, field: &str) -> Vec<String> {
    let page = api.get(&format!("/{path}?room=math")).await;
    Vec::from_iter(
        items(&page[path])
            .iter()
            .map(|it| it[field].as_str().unwrap_or("").to_owned()),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn bookings_are_listed_changed_and_cancelled_without_touching_the_running_class() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk"]);
    let (edge, admin) = (backbone.region("hk").http, Api::admin(&backbone));
    let school = School::create(&admin, "north").await;
    let (api, anna) = (&school.api, school.student("math", "anna"));
    let mut today = Socket::once_admitted(&edge, "math", &anna).await;
    say(&mut today, None, "anna's chat").await;
    eventually("the class is listed", async || {
        listed(api, "classes", "id").await.len() == 1
    })
    .await;

    let week_ms = now_ms() + 7 * 24 * HOUR_MS;
    let second = book(&school, week_ms + HOUR_MS, 3_600, "second").await;
    let first = book(&school, week_ms, 3_600, "first").await;
    for (wrong, status) in [
        (json!({"room": "math", "starts_ms": week_ms - 1}), 409),
        (
            json!({"room": "math", "starts_ms": now_ms() - 2 * HOUR_MS}),
            400,
        ),
        (json!({"room": "math", "title": "x".repeat(201)}), 400),
    ] {
        assert_eq!(api.try_post("/bookings", wrong).await.0, status);
    }
    let (path, longer) = (format!("/bookings/{first}"), json!({"duration_s": 3_601}));
    assert_eq!(api.try_post(&path, longer).await.0, 409);
    let other = School::create(&admin, "south").await.api;
    assert_eq!(
        other.try_post(&format!("{path}/cancel"), json!({})).await.0,
        404
    );
    backbone.run_line(&format!(
        "class set {second} --title Fractions --expect 700"
    ));
    for line in ["--starts 30d", "--starts 31d", "--metadata course"] {
        backbone.run_line(&format!("room create math --tenant north {line}"));
    }
    assert_eq!(
        listed(api, "bookings", "title").await,
        ["first", "Fractions", ""]
    );
    let page = api.get("/bookings?limit=1").await;
    let page = api
        .get(&format!("/bookings?limit=1&after={}", text(&page["next"])))
        .await;
    assert_eq!(page["bookings"][0]["id"], second);
    assert!(today.chats().await);
    assert_eq!(Socket::refusal(&edge, "math", &anna).await, "ok");

    api.post("/rooms/math/end", json!({})).await;
    assert_eq!(today.next(&["err"]).await.unwrap()["error"], "room_ended");
    refused(&edge, &anna, "not_started").await;
    assert_eq!(listed(api, "bookings", "id").await.len(), 3);
    assert_eq!(api.get("/rooms/math").await["metadata"], "course");

    // What was prepared for a cancelled class goes with it.
    let tutor = token(&school, "tutor", "teacher", &first);
    let mut preparing = Socket::once_admitted(&edge, "math", &tutor).await;
    say(&mut preparing, Some("board/agenda"), "for the first").await;
    api.post(
        "/rooms/math/messages",
        json!({"topic": "chat", "body": "for the first"}),
    )
    .await;
    // Neither a repeated end nor an earlier class takes it away.
    api.post("/rooms/math/end", json!({})).await;
    assert!(
        welcome_with(&edge, "math", &tutor)
            .await
            .contains("board/agenda")
    );
    let earlier = json!({"room": "math", "starts_ms": week_ms - HOUR_MS});
    assert_eq!(api.try_post("/bookings", earlier).await.0, 409);
    drop(preparing);
    backbone.run_line(&format!("class cancel {first}"));
    refused(&edge, &tutor, "room_ended").await;
    let seen = welcome_with(&edge, "math", &token(&school, "tutor", "teacher", &second)).await;
    assert!(
        !seen.contains("anna's") && !seen.contains("for the first"),
        "{seen}"
    );

    backbone.run_line(&format!("class set {second} --starts 5m"));
    eventually("capacity is planned", async || {
        let forecast = backbone.run(&["capacity", "-o", "json"]).1;
        forecast.replace(' ', "").contains("\"expected\":700")
    })
    .await;
    assert_eq!(listed(api, "classes", "id").await.len(), 1);
    api.post("/rooms/math/remove", json!({})).await;
    assert!(listed(api, "bookings", "id").await.is_empty());
    refused(&edge, &anna, "room_ended").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_class_that_overruns_continues_until_its_teacher_ends_it() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk,sg"]);
    let (hk, sg) = (backbone.region("hk"), backbone.region("sg").http);
    let school = School::create(&Api::admin(&backbone), "north").await;
    let api = &school.api;
    backbone.run_line("recording policy --tenant north --auto on");
    let first = book(&school, now_ms() + HOUR_MS, 3_600, "Fractions").await;
    let tutor = token(&school, "tutor", "teacher", &first);
    let mut teacher = Socket::once_admitted(&hk.http, "math", &tutor).await;
    let url = format!("{}/live/math/teacher?token={tutor}", hk.rtmp);
    let encoder = Encoder::start(&url).await.unwrap();
    say(&mut teacher, Some("board/agenda"), "prepared").await;
    eventually("she has rehearsed", async || encoder.pictures().len() > 30).await;
    assert!(listed(api, "classes", "id").await.is_empty());
    assert!(listed(api, "recordings", "id").await.is_empty());

    let (path, starts_ms) = (format!("/bookings/{first}"), now_ms());
    api.post(&path, json!({"starts_ms": starts_ms})).await;
    let anna = school.student("math", "anna");
    assert!(
        welcome_with(&hk.http, "math", &anna)
            .await
            .contains("prepared")
    );
    eventually("it is recorded", async || {
        listed(api, "recordings", "class_title").await == ["Fractions"]
            && listed(api, "classes", "id").await == [first.clone()]
    })
    .await;
    assert_eq!(
        api.try_post(&format!("{path}/cancel"), json!({})).await.0,
        409
    );

    api.post(&path, json!({"duration_s": 1})).await;
    let second = book(&school, now_ms().max(starts_ms + 1_000), 3_600, "Decimals").await;
    eventually("the teacher is told", async || {
        let room = http::get_ok(&format!("{}/rooms/math?token={tutor}", hk.http))
            .await
            .json();
        room["next_class_is_due"] == true && room["class"]["title"] == "Fractions"
    })
    .await;
    let (ben, chen) = (
        school.student("math", "ben"),
        token(&school, "chen", "student", &second),
    );
    for waiting in [&ben, &chen] {
        assert_eq!(Socket::refusal(&sg, "math", waiting).await, "not_started");
    }
    let mut returned = Socket::join(&sg, "math", &anna).await.unwrap();
    say(&mut returned, None, "anna's chat").await;

    let playlist = async |token: &str| {
        let url = format!("{sg}/hls/math/teacher/index.m3u8?token={token}");
        http::get(&url).await.unwrap().status
    };
    eventually("it is played over HLS", async || {
        playlist(&anna).await == 200
    })
    .await;

    for _ in 0..2 {
        backbone.run_line(&format!("class end {first}"));
    }
    drop((encoder, teacher, returned));
    for next in [&ben, &chen] {
        let seen = welcome_with(&sg, "math", next).await;
        assert!(
            !seen.contains("anna") && !seen.contains("prepared"),
            "{seen}"
        );
    }
    assert_eq!(playlist(&chen).await, 404);
    refused(&hk.http, &tutor, "room_ended").await;
    eventually("both are listed", async || {
        listed(api, "classes", "metadata").await == ["order of Decimals", "order of Fractions"]
    })
    .await;
    let attendance = api.get(&format!("/classes/{first}/attendance")).await;
    let attendees = items(&attendance["participants"]).iter();
    assert_eq!(
        Vec::from_iter(attendees.map(|it| text(&it["identity"]))),
        ["anna", "tutor"]
    );
    let events = api.get("/rooms/math/events").await;
    let started = &events["events"][0]["data"];
    assert_eq!(
        (&started["class"], &started["class_title"]),
        (&json!(first), &json!("Fractions"))
    );
    for (class, count) in [(&first, 1), (&second, 0)] {
        let parent = token(&school, "mother", "student", class);
        eventually("a token replays its class", async || {
            let all = http::get_ok(&format!("{sg}/recordings/math?token={parent}"))
                .await
                .json();
            items(&all["recordings"]).len() == count
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn classes_follow_each_other_behind_a_closed_border() {
    hold_classes(1).await;
}

/// Three classes a day, back to back. The border is closed on the first day, and a class of the last is cancelled.
pub async fn hold_classes(days: u64) {
    const CLASS_S: u64 = 10;
    /// The time for closing the border.
    const NOTICE_MS: u64 = 30_000;
    let country = Country::start(&["cn-shanghai", "cn-guangzhou"]).await;
    let (school, sites) = (&country.school, country.sites());
    school
        .api
        .post("/rooms", json!({"room": "math", "home": "cn-shanghai"}))
        .await;
    let (first_ms, mut classes) = (now_ms() + NOTICE_MS, Vec::new());
    for number in 0..3 * days {
        let (starts_ms, title) = (
            first_ms + number * CLASS_S * 1_000,
            format!("lesson-{number}"),
        );
        classes.push((
            book(school, starts_ms, CLASS_S, &title).await,
            starts_ms,
            title,
        ));
    }
    let (cancelled, ..) = classes.remove(classes.len() - 2);
    country
        .backbone
        .run_line(&format!("class cancel {cancelled}"));
    country.backbone.await_snapshots().await;
    country.close_border().await;

    for (number, (id, starts_ms, title)) in classes.iter().enumerate() {
        if number == 3 {
            country.open_border();
        }
        sleep(Duration::from_millis(starts_ms.saturating_sub(now_ms()))).await;
        let (edge, student) = (&sites[number % 2].http, token(school, title, "student", id));
        let seen = welcome_with(edge, "math", &student).await;
        assert!(!seen.contains("secret"), "{title}: {seen}");
        let mut socket = Socket::once_admitted(edge, "math", &student).await;
        say(&mut socket, None, &format!("secret of {title}")).await;
        say(&mut socket, Some(&format!("hand/{title}")), "secret").await;
        for (other, ..) in classes.iter().filter(|it| it.0 != *id) {
            let stranger = token(school, "stranger", "student", other);
            assert_ne!(Socket::refusal(edge, "math", &stranger).await, "ok");
        }
    }
    country.open_border();

    let ids = Vec::from_iter(classes.iter().rev().map(|it| it.0.clone()));
    eventually_within(4 * TIMEOUT, "all have ended", async || {
        listed(&school.api, "classes", "id").await == ids
            && !listed(&school.api, "classes", "end_reason")
                .await
                .contains(&String::new())
            && listed(&school.api, "bookings", "id").await.is_empty()
    })
    .await;
    for (id, _, title) in &classes {
        let attendance = school.api.get(&format!("/classes/{id}/attendance")).await;
        let attendees = items(&attendance["participants"])
            .iter()
            .map(|it| text(&it["identity"]));
        assert_eq!(Vec::from_iter(attendees), [title]);
        eventually("its webhooks have come", async || {
            country.webhooks.lock().values().any(|event| {
                let data = &event["data"];
                event["type"] == "room.ended"
                    && data["class"] == *id
                    && data["class_title"] == *title
            })
        })
        .await;
    }
}
