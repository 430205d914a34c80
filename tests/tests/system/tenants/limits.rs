//! Participant limits, quotas, paging, default policies, and rooms that end when they are empty.

use longspan_tests::{eventually, http};

use super::*;
use crate::kit::rtmp::Publisher;

/// Waits until the edge refuses new identities in this room, and returns its message.
async fn until_refused(school: &School, edge: &str, room: &str, slug: &str) -> String {
    let url = format!("{edge}/hls/{room}/none/index.m3u8");
    eventually(slug, async || {
        let answer = http::get_as(&url, Some(&school.student(room, "probe")))
            .await
            .ok()?
            .json();
        if answer["error"] != slug {
            // It has become a participant.
            school
                .api
                .try_post(
                    &format!("/rooms/{room}/participants/probe/remove"),
                    json!({}),
                )
                .await;
            return None;
        }
        answer["message"].as_str().map(str::to_owned)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_hold_across_edges_and_refusals_name_them() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk,sg"]);
    let (admin, near, far) = (
        Api::admin(&backbone),
        backbone.region("hk"),
        backbone.region("sg"),
    );
    let school = School::create(&admin, "north").await;
    let set = async |body| admin.post("/tenants/north", body).await;
    let join =
        async |edge: &str, room, token: String| Socket::once_admitted(edge, room, &token).await;

    set(json!({"policy": {"messages": 50, "residency": ["HK", "SG"], "residency_scope": "media"}}))
        .await;
    let room = json!({"room": "math", "max_participants": 2, "metadata": "algebra", "policy": {"mode": "lecture"}});
    school.api.post("/rooms", room).await;
    let policy = school.api.get("/rooms/math/policy").await.to_string();
    for expected in [
        r#""messages":50"#,
        r#""mode":"lecture""#,
        r#""residency":["HK","SG"]"#,
    ] {
        assert!(policy.contains(expected), "{policy}");
    }
    let _anna = join(&near.http, "math", school.student("math", "anna")).await;
    let _ben = join(&near.http, "math", school.student("math", "ben")).await;
    until_refused(&school, &far.http, "math", "room_full").await;
    // A participant may also use another edge, and the teacher always gets in.
    let _anna = join(&far.http, "math", school.student("math", "anna")).await;
    let teacher = school.teacher("math", "ms-li");
    let _teacher = join(&far.http, "math", teacher.clone()).await;
    let info = http::get_as(&format!("{}/rooms/math", far.http), Some(&teacher)).await;
    assert_eq!(info.unwrap().json()["metadata"], "algebra");

    let page = eventually("both edges answer", async || {
        let page = school.api.get("/rooms/math/participants?limit=2").await;
        (page["unreached"] == json!([])).then_some(page)
    })
    .await;
    assert_eq!(
        page["participants"][0]["edges"],
        json!([near.edge, far.edge])
    );
    assert_eq!(
        (&page["participants"][1]["name"], &page["next"]),
        (&json!("BEN"), &json!("ben"))
    );
    eventually("the last page", async || {
        let page = school
            .api
            .get("/rooms/math/participants?limit=2&after=ben")
            .await;
        (page["participants"][0]["identity"] == "ms-li")
            .then(|| assert_eq!(page["next"], Value::Null))
    })
    .await;

    set(json!({"quotas": {"rooms": 1}})).await;
    assert!(
        until_refused(&school, &near.http, "art", "quota_exceeded")
            .await
            .contains("rooms of 1")
    );
    set(json!({"unlimited": ["rooms"], "quotas": {"viewers": 3}})).await;
    eventually("the quota of viewers", async || {
        until_refused(&school, &far.http, "music", "quota_exceeded")
            .await
            .contains("viewers of 3")
    })
    .await;
    set(json!({"unlimited": ["viewers"], "quotas": {"mbps": 0, "publishers": 1}})).await;
    assert!(
        until_refused(&school, &far.http, "drama", "quota_exceeded")
            .await
            .contains("mbps of 0")
    );
    let url = |edge: &str, stream| format!("{edge}/live/math/{stream}?token={teacher}");
    let _camera = Publisher::connect(&url(&near.rtmp, "camera"))
        .await
        .unwrap();
    let refusal = Publisher::connect(&url(&far.rtmp, "screen"))
        .await
        .err()
        .unwrap();
    assert!(refusal.contains("quota of publishers"), "{refusal}");
    assert_eq!(
        school.api.get("/tenants/north").await["usage"]["publishers"],
        1
    );
    set(json!({"unlimited": ["mbps"]})).await;

    school
        .api
        .post("/rooms", json!({"room": "short", "end_when_empty_s": 1}))
        .await;
    let rooms = school.api.get("/rooms?after=music&limit=1").await;
    assert_eq!(
        (&rooms[0]["room"], &rooms[0]["closed"]),
        (&json!("short"), &json!(false))
    );
    let token = school.student("short", "chen");
    assert!(join(&near.http, "short", token.clone()).await.chats().await);
    eventually("the empty room ends", async || {
        school.api.get("/rooms/short").await["closed"] == true
    })
    .await;
    eventually("it stays closed", async || {
        Socket::refusal(&far.http, "short", &token).await == "room_ended"
    })
    .await;
}

mod soak {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_greedy_tenant_leaves_policy_classes_to_others_and_status_reports_its_limits() {
        let backbone = Backbone::start(&["--no-sample", "--regions", "hk"]);
        let admin = Api::admin(&backbone);
        let greedy = School::create(&admin, "north").await.api;
        let other = School::create(&admin, "south").await.api;
        let mut accepted = 0;
        // Each class that this room leaves stays for some minutes.
        let countries = ["DE", "FR", "GB", "US", "JP", "KR"].into_iter().enumerate();
        for bits in 1..64 {
            let chosen = countries.clone().filter(|(bit, _)| bits >> bit & 1 == 1);
            let residency = Vec::from_iter(chosen.map(|(_, country)| country).chain(["HK"]));
            let policy =
                json!({"residency": residency, "residency_scope": "media", "reason": "test"});
            accepted += usize::from(greedy.try_post("/rooms/math/policy", policy).await.0 == 200);
        }
        assert_eq!(accepted, 31);
        other
            .post(
                "/rooms",
                json!({"room": "math", "policy": {"residency": ["HK"], "residency_scope": "media"}}),
            )
            .await;

        for _ in 0..12 {
            greedy.post("/keys", json!({})).await;
        }
        let (_, status, _) = backbone.run(&["status"]);
        let warning = status.lines().find(|line| line.contains("13 of 16 keys"));
        assert!(
            warning.is_some_and(|line| line.contains("tenant north")),
            "{status}"
        );
    }
}
