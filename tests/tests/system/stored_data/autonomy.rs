//! The fixture of release 0.9.0. `f7f5c4c` adds a scheduled room, encrypted webhook URLs, and the nodes' snapshots and keyrings
//! to the resources of `1937b12`.

use std::{fs, path::Path};

use longspan_tests::{eventually, http, process::Process, token::sign_with};
use serde_json::{Value, json};

use super::{
    Clock, open,
    platform::{ARGS, assert_described},
    unpack,
};
use crate::kit::{backbone::autonomy, command::longspan, namespace::has_run_inside};

const FIXTURE: &str = "f7f5c4c";
/// Unix time at the beginning of the hour after the fixture's. Its snapshots have not expired then.
const NEXT_HOUR: i64 = 1_799_100_000;
const EDGE: &str = "127.0.0.1:8101";

#[tokio::test(flavor = "multi_thread")]
async fn resources_and_the_recording_can_be_read() {
    if has_run_inside() {
        return;
    }
    let clock = Clock::at(NEXT_HOUR);
    let backbone = open(FIXTURE, &ARGS, &clock.env()).await;
    assert_described(&backbone, &clock).await;
}

/// `up` deletes snapshots and keyrings, so the nodes start without it. They have their former ports, in a network namespace.
#[tokio::test(flavor = "multi_thread")]
async fn without_a_controller_snapshots_and_keyrings_admit_users() {
    if has_run_inside() {
        return;
    }
    let (data, clock) = (unpack(FIXTURE), Clock::at(NEXT_HOUR));
    let edge = format!(
        "http.listen = '{EDGE}'\nrtmp.listen = '127.0.0.1:1935'\nauth.jwt_keys = '../../jwt-keys.toml'"
    );
    let _relay = start(data.path(), &clock, "relay", [7443, 9101], "");
    let _edge = start(data.path(), &clock, "edge", [7543, 9201], &edge);
    let ready = eventually("the edge listens", async || {
        http::get("http://127.0.0.1:9201/readyz").await
    });
    ready.await;

    let expected = fs::read(data.path().join("expected.json")).expect("the description");
    let expected: Value = serde_json::from_slice(&expected).expect("JSON");
    let ask = async |key: &Value, room: &str, path: &str| {
        let video = json!({ "room": room, "roomJoin": true, "canPublish": false });
        let claims = json!({ "sub": "anna", "iat": NEXT_HOUR, "exp": u32::MAX, "video": video });
        http::get(&format!(
            "http://{EDGE}/{path}?token={}",
            sign_with(key, &claims)
        ))
        .await
    };
    // Only the keyring has the tenant's secret, and only the relay's snapshot has the settings of its rooms.
    let key = &expected["key"];
    for (room, path, answer) in [
        ("art", "rooms/art", "\"streams\""),
        ("chemistry", "live/chemistry/teacher.flv", "not_started"),
        (
            "physics",
            "live/physics/teacher.flv",
            "only other countries",
        ),
    ] {
        eventually(answer, async || {
            let found = ask(key, room, path).await.map(|it| it.text().into_owned());
            let found = found.unwrap_or_default();
            found.contains(answer).then_some(()).ok_or(found)
        })
        .await;
    }
    let other = json!({ "id": key["id"], "secret": "0".repeat(64) });
    let refusal = ask(&other, "art", "rooms/art").await;
    assert_eq!(refusal.expect("the edge answers").status, 401);
    for admin in ["http://127.0.0.1:9101", "http://127.0.0.1:9201"] {
        let status = autonomy(admin).await;
        assert_eq!(status["has_controller"], false, "{status}");
        assert!(status["remaining_s"].as_u64() > Some(0), "{status}");
    }
}

/// Starts a node of Beijing on its stored data.
fn start(data: &Path, clock: &Clock, role: &str, [quic, admin]: [u16; 2], more: &str) -> Process {
    let id = format!("cn-beijing-{role}-1");
    let config = format!(
        "node = {{ id = '{id}', region = 'cn-beijing', country = 'CN' }}\n\
         quic.listen = '127.0.0.1:{quic}'\n\
         admin.listen = '127.0.0.1:{admin}'\n\
         tls = {{ ca = '../../ca.pem', cert = 'cert.pem', key = 'key.pem' }}\n\
         controller.urls = ['http://127.0.0.1:7440']\n\
         data.dir = 'data'\n\
         {more}\n"
    );
    let file = data.join(format!("nodes/{id}/config.toml"));
    fs::write(&file, config).expect("written");
    let mut command = longspan(&[role, "--config"]);
    Process::spawn(&id, command.arg(file).envs(clock.env()))
}
