//! The first requests after `up`, or a node that has restarted, reports that it is ready. None is repeated.

use longspan_tests::http;
use serde_json::json;
use tokio::process::Command;

use crate::{
    kit::backbone::Backbone,
    structure::root,
    system::{
        recording::run,
        tenants::{Api, School},
    },
};

#[tokio::test(flavor = "multi_thread")]
async fn requests_wait_for_what_is_still_starting() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "cn-beijing,sg"]);
    let school = School::create(&Api::admin(&backbone), "north").await;
    let (edge, token) = (backbone.region("sg").http, school.teacher("art", "li"));
    let message = async {
        school.api.post("/rooms", json!({"room": "math"})).await;
        let message = json!({"topic": "chat", "body": "welcome"});
        school.api.post("/rooms/math/messages", message).await;
        let kept = school.api.get("/rooms/math/messages").await;
        assert_eq!(kept["messages"][0]["body"], "welcome", "{kept}");
    };
    let regions = async {
        let url = format!("{edge}/settings/regions");
        let listed = http::get_as(&url, Some(&token)).await.unwrap().json();
        assert!(listed["regions"][0]["url"].is_string(), "{listed}");
    };
    let slides = async {
        let mut curl = Command::new("curl");
        curl.current_dir(root())
            .args(["-sS", "--fail-with-body", "--oauth2-bearer", &token]);
        curl.args(["-F", "page=@tests/fuzz/corpus/lesson/png"]);
        let output = curl
            .arg(format!("{edge}/rooms/art/decks"))
            .output()
            .await
            .unwrap();
        let deck = String::from_utf8_lossy(&output.stdout);
        assert!(deck.contains(r#""pages":1"#), "{output:?}");
    };
    tokio::join!(message, regions, slides);
}

/// The controller is in Hong Kong, so the edge in Frankfurt has its relay long before it has a session.
#[tokio::test(flavor = "multi_thread")]
async fn after_a_restart_a_moderator_waits_for_the_keys_and_the_bans() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk,de-frankfurt"]);
    let school = School::create(&Api::admin(&backbone), "north").await;
    let far = backbone.region("de-frankfurt");
    for (node, room) in [(&*far.edge, "math"), ("controller-1", "art")] {
        school.api.post("/rooms", json!({"room": room})).await;
        run(
            &backbone,
            &format!("participant ban {room} eve --ttl 1h --tenant north"),
        );
        run(&backbone, &format!("lab node restart {node}"));
        let url = format!("{}/api/v1/rooms/{room}/restrictions", far.http);
        let ask = async |user| {
            http::get_as(&url, Some(&school.teacher(room, user)))
                .await
                .unwrap()
        };
        let (teacher, banned) = tokio::join!(ask("li"), ask("eve"));
        assert_eq!(teacher.status, 200, "{node}: {}", teacher.json());
        assert_eq!(banned.json()["error"], "banned", "{node}");
    }
}
