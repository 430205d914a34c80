//! Who gets a recorded class afterwards, and who is taken out of it.

use std::{fs, path::Path};

use super::{erasure::say, *};
use crate::{
    kit::{backbone::Backbone, rtmp::Encoder},
    system::recording::{configure, items, run, text},
};

/// The tutor and Anna have both spoken and written in a class. Two edges have it on their own disks.
struct Recorded {
    backbone: Backbone,
    school: School,
    id: String,
}

impl Recorded {
    async fn start() -> Recorded {
        let backbone = Backbone::start(&["--no-sample", "--regions", "hk,sg"]);
        for edge in ["hk-edge-1", "sg-edge-1"] {
            let own = backbone.data().join("disks").join(edge);
            configure(&backbone, edge, &format!("directory = {own:?}")).await;
        }
        let school = School::create(&Api::admin(&backbone), "north").await;
        backbone.run_line("recording policy --tenant north --auto on");
        let mut it = Recorded {
            backbone,
            school,
            id: String::new(),
        };
        it.id = it.hold_class().await;
        it
    }

    async fn hold_class(&self) -> String {
        let (edge, School { api, .. }) = (self.backbone.region("hk"), &self.school);
        let newest = async || api.get("/recordings").await["recordings"][0].clone();
        let mut student = claims("math", "anna");
        student["video"] = json!({"room": "math", "role": "student", "canPublish": true});
        let mut present = Vec::new();
        for (stream, token, words) in [
            ("camera", self.school.teacher("math", "tutor"), "fractions"),
            ("anna", self.school.sign(&student), "at the doctor's"),
        ] {
            let url = format!("{}/live/math/{stream}?token={token}", edge.rtmp);
            let encoder = Encoder::start(&url).await.unwrap();
            let mut socket = Socket::once_admitted(&edge.http, "math", &token).await;
            eventually("it is recorded", async || {
                newest().await["state"] == "recording" && encoder.pictures().len() > 30
            })
            .await;
            say(&mut socket, None, words).await;
            present.push((encoder, socket));
        }
        api.post("/rooms/math/end", json!({"closed_for_s": 0}))
            .await;
        eventually("two edges have it", async || {
            let it = newest().await;
            (items(&it["holders"]).len() == 2).then(|| text(&it["id"]).to_owned())
        })
        .await
    }

    /// The response of the edge in Singapore for the share with this token.
    async fn open(&self, token: &str) -> http::Answer {
        let edge = self.backbone.region("sg").http;
        http::get(&format!("{edge}/shares/{token}")).await.unwrap()
    }

    /// Creates a share of one recording. Returns it, and the link that it leads to.
    async fn share(&self, options: &str) -> (Value, String) {
        let share = run(&self.backbone, &format!("recording share {options}"));
        let listed = self.open(text(&share["token"])).await.json();
        let [only] = items(&listed["recordings"]) else {
            panic!("{listed}");
        };
        assert_eq!(only["id"], *self.id);
        let edge = self.backbone.region("sg").http;
        (share, format!("{edge}/{}", text(&only["url"])))
    }

    /// Erases somebody, and returns all that the edges' disks have afterwards.
    async fn erase(&self, who: &str) -> String {
        run(
            &self.backbone,
            &format!("participant erase --tenant north {who}"),
        );
        eventually("the erasure is complete", async || {
            let all = self.school.api.get("/erasures").await;
            let is_complete = items(&all).iter().all(|it| it["completed_ms"].is_u64());
            is_complete.then_some(()).ok_or(all.to_string())
        })
        .await;
        contents(&self.backbone.data().join("disks"))
    }
}

fn contents(path: &Path) -> String {
    match fs::read_dir(path) {
        Ok(children) => children.map(|it| contents(&it.unwrap().path())).collect(),
        Err(_) => path.display().to_string() + &String::from_utf8_lossy(&fs::read(path).unwrap()),
    }
}

async fn status(link: &str, file: &str) -> u16 {
    http::get(&format!("{link}{file}")).await.unwrap().status
}

async fn await_status(link: &str, expected: u16) {
    let is_expected = async || status(link, "manifest.json").await == expected;
    eventually(&format!("{link} gets {expected}"), is_expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_share_opens_one_class_on_its_terms_until_it_is_ended() {
    let it = Recorded::start().await;
    let (api, id) = (&it.school.api, &it.id);
    let class = api.get(&format!("/recordings/{id}")).await["class"].clone();
    let next = it.hold_class().await;

    let (plain, link) = it.share(&format!("{} --user anna", text(&class))).await;
    http::get_ok(text(&plain["url"])).await;
    let token = text(&plain["token"]);
    let other = it.open(&format!("{token}?id={next}")).await.json();
    assert_eq!(other["recordings"], json!([]));
    assert_eq!(it.open(&format!("{token}0")).await.status, 403);
    assert_eq!(status(&link.replace(id, &next), "manifest.json").await, 403);
    let unbound = link.replace(&format!(".{}", text(&plain["id"])), "");
    for (link, file) in [
        (&link, "chat.txt"),
        (&link, "streams/camera/download.mp4"),
        (&unbound, "chat.txt"),
    ] {
        assert_eq!(status(link, file).await, 403, "{link}{file}");
    }
    let (whole, whole_link) = it
        .share(&format!("{id} --chat --download --for forever"))
        .await;
    for (link, has_chat) in [(&whole_link, true), (&link, false)] {
        let page = http::get_ok(&format!("{link}messages/0.jsonl")).await;
        assert_eq!(page.text().contains("fractions"), has_chat);
    }
    assert_eq!(
        status(&whole_link, "streams/camera/download.mp4").await,
        200
    );
    let listed = run(&it.backbone, "recording shares math --tenant north");
    assert!(items(&listed["shares"]).len() == 2 && !listed.to_string().contains(token));
    assert!(whole["expires_ms"].is_null() && plain["expires_ms"].is_u64());

    api.post("/rooms/math/participants/anna/ban", json!({"ttl_s": 3_600}))
        .await;
    await_status(&link, 403).await;
    api.post("/rooms/math/participants/anna/unban", json!({}))
        .await;
    await_status(&link, 200).await;
    run(
        &it.backbone,
        &format!("recording unshare {}", text(&plain["url"])),
    );
    await_status(&link, 403).await;
    assert_eq!(it.open(token).await.status, 403);
    await_status(&whole_link, 200).await;
    run(&it.backbone, &format!("recording rm {id}"));
    await_status(&whole_link, 403).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_participant_leaves_both_copies_and_a_teacher_keeps_her_streams() {
    let it = Recorded::start().await;
    let (_, link) = it.share(&format!("{} --chat --download", it.id)).await;
    let (own, _) = it.share(&format!("{} --user anna", it.id)).await;
    let served = async || {
        let mut all = String::new();
        for file in ["manifest.json", "messages/0.jsonl", "chat.txt"] {
            all += &http::get_ok(&format!("{link}{file}")).await.text();
        }
        all
    };
    for (who, streams) in [
        ("anna", json!("erased")),
        ("tutor", json!("kept")),
        ("tutor --streams", json!("erased")),
        ("ben", Value::Null),
    ] {
        let line = format!("participant erase --tenant north --dry-run {who}");
        assert_eq!(
            run(&it.backbone, &line)["recordings"][0]["streams"],
            streams
        );
    }
    let before = served().await;
    assert!(before.contains("doctor") && before.contains("streams/anna/"));

    for left in [it.erase("anna").await, served().await] {
        assert!(!left.contains("anna") && !left.contains("doctor"));
        assert!(left.contains("fractions"));
    }
    assert_eq!(it.open(text(&own["token"])).await.status, 403);
    let recording = it.school.api.get(&format!("/recordings/{}", it.id)).await;
    assert!(
        recording["is_complete"] == true && recording["streams"] == 1,
        "{recording}"
    );

    let left = it.erase("tutor").await;
    assert!(!left.contains("fractions") && left.contains("streams/camera/"));
    assert_eq!(status(&link, "streams/camera/download.mp4").await, 200);
    assert!(!it.erase("tutor --streams").await.contains("tutor"));
}
