//! A room's data stays in the countries that an operator names.

use std::{collections::BTreeSet, time::Duration};

use longspan_tests::{eventually, http, process};
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::kit::{
    backbone::Backbone,
    flv::{Recording, Viewer},
    media::{self, Publisher},
    member::Member,
};

/// Keeps a member below its rate limit.
const PACE: Duration = Duration::from_millis(50);

pub(super) fn publish(backbone: &Backbone, region: &str, room: &str) -> Publisher {
    Publisher::start(
        &format!("{}/live/{room}/teacher", backbone.region(region).rtmp),
        0,
    )
}

fn flv_url(backbone: &Backbone, region: &str, room: &str) -> String {
    format!("{}/live/{room}/teacher.flv", backbone.region(region).http)
}

pub(super) async fn view(backbone: &Backbone, region: &str, room: &str) -> Recording {
    let url = flv_url(backbone, region, room);
    let viewer = Viewer::once_live(&url);
    viewer.await.record()
}

pub(super) async fn continues(viewer: &Recording) {
    let before = viewer.pictures().len();
    eventually("video", async || viewer.pictures().len() > before + 60).await;
}

async fn join(backbone: &Backbone, region: &str, room: &str, who: u64) -> Member {
    let (http, session) = (backbone.region(region).http, format!("0{who}").repeat(16));
    Member::join(&http, room, &session).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lesson_goes_around_a_country_that_it_may_not_cross() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "cn-shanghai,hk,sg"]);
    let publisher = publish(&backbone, "cn-shanghai", "class");
    let viewer = view(&backbone, "sg", "class").await;
    let goes = async |regions: &[&str]| {
        eventually("the way that is allowed", async || {
            let path = backbone.path("sg", "class", "teacher").await;
            path == regions
        })
        .await;
        continues(&viewer).await;
    };
    goes(&["cn-shanghai", "hk", "sg"]).await;

    let policy = ["room", "policy", "class", "--reason", "the law", "--detach"];
    let set = |countries: &str| {
        let residency = ["--residency", countries, "--residency-scope", "media"];
        backbone.run(&[&policy[..], &residency].concat())
    };
    let (code, told, errors) = set("CN,SG");
    assert_eq!(code, 0, "{errors}");
    assert!(told.contains("interactive, within CN, SG"), "{told}");
    // Neither the publisher nor the viewer connects again.
    goes(&["cn-shanghai", "sg"]).await;
    assert_eq!(set("any").0, 0);
    goes(&["cn-shanghai", "hk", "sg"]).await;
    assert!(!media::runs(&[&publisher], &viewer.pictures()).is_empty());

    let (code, _, errors) = set("CN,Singapore");
    assert_eq!(code, 2, "{errors}");
    assert!(
        errors.contains("\"Singapore\": expected two capital letters"),
        "{errors}"
    );
}

/// Sends numbers, each when the one before has come back, and a last one after `stop`. Each must come back once.
async fn talk(mut member: Member, who: u64, stop: watch::Receiver<bool>) {
    for n in 1.. {
        let is_last = *stop.borrow();
        let body = json!({ "who": who, "n": n });
        let request = json!({ "t": "pub", "n": n, "class": "log", "topic": "chat", "body": body });
        member.send(request.clone()).await;
        let mut heard = Vec::new();
        while heard.is_empty() {
            let message = member.next().await.expect("the edge stays");
            if message["t"] == "err" {
                // A move or an election may take too long on a busy machine.
                assert_eq!(message["error"], "unavailable");
                member.send(request.clone()).await;
            }
            let events = message["evs"]
                .as_array()
                .into_iter()
                .flatten()
                .chain([&message]);
            let own = events.map(|it| &it["body"]).filter(|it| it["who"] == who);
            heard.extend(own.cloned());
        }
        assert_eq!(heard, [body]);
        if is_last {
            return;
        }
        tokio::time::sleep(PACE).await;
    }
}

/// The kinds of data that an audit lists in a country.
fn data_in<'a>(audit: &'a Value, country: &str) -> BTreeSet<&'a str> {
    let places = audit["places"].as_array().expect("places").iter();
    let there = places.filter(|it| it["country"] == country);
    there.filter_map(|it| it["data"].as_str()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scope_all_takes_a_running_class_out_of_a_country_and_the_audit_shows_it() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "cn-shanghai,hk,sg"]);
    let confine = |room: &str, more: &[&str]| {
        let policy = [
            "room",
            "policy",
            room,
            "--reason",
            "the law",
            "--deadline",
            "60s",
        ];
        let residency = ["--residency", "CN,SG"];
        backbone.run(&[&policy[..], &residency, more].concat())
    };
    let (code, _, errors) = confine("exam", &[]);
    assert_eq!(code, 4, "{errors}");
    assert!(errors.contains("needs 3 relays"), "{errors}");
    assert_eq!(confine("exam", &["--force"]).0, 0);

    // The exam is confined from its start. The class opens in Hong Kong, so its log is there.
    let mut abroad = join(&backbone, "hk", "class", 9).await;
    let _publishers = ["class", "exam"].map(|room| publish(&backbone, "cn-shanghai", room));
    let viewer_abroad = view(&backbone, "hk", "class").await;
    let viewer = view(&backbone, "sg", "class").await;
    let _examinee = view(&backbone, "sg", "exam").await;
    let (stop, stopped) = watch::channel(false);
    let mut talking = Vec::new();
    for (who, (region, room)) in (0..).zip([
        ("cn-shanghai", "class"),
        ("sg", "class"),
        ("sg", "exam"),
        ("cn-shanghai", "exam"),
    ]) {
        let member = join(&backbone, region, room, who).await;
        talking.push(tokio::spawn(talk(member, who, stopped.clone())));
    }
    continues(&viewer_abroad).await;

    let (code, told, errors) = confine("class", &["--force"]);
    assert_eq!(code, 0, "{errors}");
    assert!(told.contains("within CN, SG (scope all)"), "{told}");
    let room = backbone.api("/api/v1/rooms/class").await;
    assert!(
        !room["placement"].to_string().contains("hk-relay"),
        "{room:#}"
    );

    // Users in Hong Kong are disconnected, and then sent to an allowed edge.
    let mut last = Value::Null;
    while let Some(message) = abroad.next().await {
        last = message;
    }
    assert!(last.to_string().contains("outside_residency"), "{last}");
    eventually("the viewer's end", async || viewer_abroad.is_over()).await;
    let url = flv_url(&backbone, "hk", "class");
    let location = eventually("a redirect", async || {
        let response = http::Request::new("GET", &url).open().await.ok()?;
        Some(
            response
                .headers()
                .get("location")?
                .to_str()
                .ok()?
                .to_owned(),
        )
    });
    let location = location.await;
    assert!(!location.starts_with(&backbone.region("hk").http));
    Viewer::open(&location)
        .await
        .expect("the other edge serves it");
    let refused = http::get(&format!("{url}?redirected=1"))
        .await
        .expect("an answer");
    assert_eq!(refused.json()["error"], "outside_residency");
    assert!(
        Member::connect(&backbone.region("hk").http, "class")
            .await
            .is_none()
    );

    // Everybody else has stayed, and has missed no message.
    continues(&viewer).await;
    assert_eq!(
        backbone.path("sg", "class", "teacher").await,
        ["cn-shanghai", "sg"]
    );
    stop.send_replace(true);
    for task in talking {
        task.await.expect("every message came back once");
    }

    let audit = async |room: &str, country: &str| {
        eventually("records", async || {
            let audit = backbone
                .api(&format!("/api/v1/rooms/{room}/residency"))
                .await;
            let all = BTreeSet::from(["log", "media", "messages", "users"]);
            (data_in(&audit, country) == all).then_some(audit)
        })
        .await
    };
    audit("class", "HK").await;
    let exam = audit("exam", "SG").await;
    assert_eq!(exam["countries"], json!(["CN", "SG"]), "{exam:#}");
    let (_, told, _) = backbone.run(&["audit", "residency", "class"]);
    assert!(
        told.contains("outside the current residency, in HK"),
        "{told}"
    );

    let relay = backbone.child("hk-relay-1");
    process::signal(relay, "STOP");
    let (code, told, errors) = backbone.run(&["audit", "residency", "exam"]);
    process::signal(relay, "CONT");
    assert!(code == 5 && errors.contains("hk-relay-1"), "{errors}");
    assert!(told.contains("no record shows a violation"), "{told}");
    let is_named =
        |line: &str| line.starts_with("hk-relay-1") && line.contains("could not be read");
    assert!(told.lines().any(is_named), "{told}");
}

mod soak {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_wrong_residency_is_warned_of_counted_as_lost_and_undone() {
        let backbone = Backbone::start(&["--no-sample", "--regions", "hk,sg"]);
        let run = |line: &str| backbone.run(&Vec::from_iter(line.split_whitespace()));
        let _publisher = publish(&backbone, "hk", "class");
        let viewer = view(&backbone, "sg", "class").await;
        continues(&viewer).await;
        let wrong = "room policy class --residency JP --residency-scope media --force --detach";
        eventually("the controller knows the viewer", async || {
            run(&format!("{wrong} --dry-run"))
                .2
                .contains("stops 1 running class")
        })
        .await;
        let (code, _, warning) = run(&format!("{wrong} --reason mistake"));
        assert_eq!(code, 0, "{warning}");
        eventually("the share falls", async || {
            let status: Value = serde_json::from_str(&run("status -o json").1).unwrap();
            status["on_time"]["video"]
                .as_f64()
                .is_some_and(|share| share < 0.8)
        })
        .await;
        let undo = warning
            .lines()
            .find_map(|line| line.split_once("to undo it: longspan "));
        assert_eq!(run(undo.expect(&warning).1).0, 0);
        continues(&view(&backbone, "sg", "class").await).await;
    }
}
