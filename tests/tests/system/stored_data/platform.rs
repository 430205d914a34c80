//! The fixture `4372360`: a tenant with a resource of every kind, a recording, and usage.
//!
//! Its webhook, restream and bucket are at fixed ports, so each test has a network namespace of its own.

use std::{collections::BTreeSet, fs, net::SocketAddr, process::Stdio, sync::Arc};

use aws_lc_rs::hmac;
use axum::{Router, http::HeaderMap, routing::post};
use base64::{Engine, engine::general_purpose::STANDARD};
use longspan_tests::{eventually, http, token::sign_with};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::{Clock, REGIONS, holds, join, open, unpack};
use crate::{
    kit::{backbone::Backbone, command::longspan, media, namespace::has_run_inside},
    system::{
        recording::{items, link, run, s3::S3, text},
        restream::servers::Nginx,
    },
};

const FIXTURE: &str = "4372360";
pub(super) const ARGS: [&str; 5] = ["--no-sample", "--regions", REGIONS, "--nets", "line"];
/// Unix time at the beginning of the hour after the fixture's, so that its usage stays as it is.
const NEXT_HOUR: i64 = 1_798_365_600;

/// The secrets that the fixture's store holds encrypted.
const WEBHOOK_SECRET: &str = "QYBxBU8jOxBbeDzXkQEORHcPsz0zItGs8Dvw8cUbCuM=";
const BUCKET_CREDENTIALS: [&str; 2] = ["fixture", "fixture-secret"];
const RESTREAM_KEY: &str = "key";

/// The fixture's own description.
pub(super) fn expected(backbone: &Backbone) -> Value {
    let file = fs::read(backbone.data().join("expected.json")).expect("the description");
    serde_json::from_slice(&file).expect("JSON")
}

/// A user's token for `north/physics`, signed with the tenant's stored key.
fn token(expected: &Value, identity: &str) -> String {
    let video = json!({ "room": "physics", "roomJoin": true, "canPublish": true });
    let claims = json!({ "sub": identity, "iat": NEXT_HOUR, "exp": u32::MAX, "video": video });
    sign_with(&expected["key"], &claims)
}

/// A request with the tenant's stored API token.
async fn as_backend(backbone: &Backbone, path: &str) -> http::Answer {
    let url = format!("{}api/v1/{path}", text(&backbone.info["dashboard"]));
    let expected = expected(backbone);
    let answer = http::get_as(&url, Some(text(&expected["api_token"]))).await;
    answer.expect("the controller answers")
}

/// The hash of each video frame.
fn frames(input: &str) -> Vec<String> {
    let mut ffmpeg = media::ffmpeg();
    ffmpeg.args(["-i", input, "-map", "0:v", "-c", "copy"]);
    ffmpeg.args(["-f", "framemd5", "-"]);
    let output = ffmpeg.stderr(Stdio::inherit()).output();
    let listing = String::from_utf8(output.expect("ffmpeg runs").stdout).expect("text");
    let rows = listing.lines().filter(|line| !line.starts_with('#'));
    rows.filter_map(|row| Some(row.split(',').nth(5)?.trim().to_owned()))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_resource_can_be_read() {
    if has_run_inside() {
        return;
    }
    let clock = Clock::at(NEXT_HOUR);
    let backbone = open(FIXTURE, &ARGS, &clock.env()).await;
    assert_described(&backbone, &clock).await;

    let url = format!(
        "{}api/v1/events?follow=false&recent=500",
        text(&backbone.info["dashboard"])
    );
    let history = http::get_as(&url, Some(text(&backbone.info["admin_token"]))).await;
    let history = history.expect("the controller answers").body;
    let history = String::from_utf8_lossy(&history);
    // The time at which the first node joined.
    assert!(history.contains("1798363364476"), "{history}");

    let path = "/api/v1/links/cn-beijing-relay-1/hk-relay-1/history?net=line&window_ms=3600000";
    let history = backbone.api(path).await;
    let reroute = json!({ "at_ms": 1_798_363_417_847_u64, "kind": "reroute" });
    assert!(holds(&history["marks"][0], &reroute), "{history}");
}

/// Checks what a fixture's `expected.json` describes.
pub(super) async fn assert_described(backbone: &Backbone, clock: &Clock) {
    let expected = expected(backbone);

    for (line, words) in expected["lists"].as_object().expect("commands") {
        let mut command = longspan(&Vec::from_iter(line.split(' ')));
        command.env("LONGSPAN_DATA_DIR", backbone.data());
        let output = command.envs(clock.env()).output().expect("longspan runs");
        assert!(output.status.success(), "{line}: {output:?}");
        let shown = String::from_utf8_lossy(&output.stdout);
        for word in items(words) {
            assert!(shown.contains(text(word)), "{line}: no {word} in {shown}");
        }
    }

    // The API token has its role and its tenant.
    let keys = as_backend(backbone, "keys").await.json();
    assert_eq!(keys[0]["id"], expected["key"]["id"], "{keys}");
    for path in ["nodes", "rooms?tenant=default"] {
        assert_eq!(as_backend(backbone, path).await.status, 403, "{path}");
    }

    // Edges know the key and the ban.
    let query = format!("?token={}", token(&expected, "anna"));
    join(backbone, "physics", &query, json!({})).await;
    let edge = backbone.region("cn-beijing").http;
    let banned = format!("{edge}/rooms/physics?token={}", token(&expected, "ben"));
    let refusal = http::get(&banned).await.expect("the edge answers").json();
    assert_eq!(refusal["error"], "banned", "{refusal}");

    let link = link(&edge, "math").await;
    assert!(link.contains(text(&expected["recording"])), "{link}");
    for file in ["index.m3u8", "download.mp4"] {
        let frames = frames(&format!("{link}streams/teacher/{file}"));
        assert_eq!(json!(frames), expected["frames"], "{file}");
    }
}

/// Receives the stored webhook's calls. Returns the types of the events that are signed with its secret.
async fn webhook(address: SocketAddr) -> Arc<Mutex<BTreeSet<String>>> {
    let types = Arc::new(Mutex::new(BTreeSet::new()));
    let secret = STANDARD.decode(WEBHOOK_SECRET).expect("base64");
    let (key, received) = (hmac::Key::new(hmac::HMAC_SHA256, &secret), types.clone());
    let receive = async move |headers: HeaderMap, body: String| {
        let header = |name: &str| headers[name].to_str().expect("text");
        let signed = [header("webhook-id"), header("webhook-timestamp"), &body].join(".");
        let tag = STANDARD.encode(hmac::sign(&key, signed.as_bytes()));
        assert_eq!(header("webhook-signature"), format!("v1,{tag}"));
        let event: Value = serde_json::from_str(&body).expect("JSON");
        received.lock().insert(text(&event["type"]).to_owned());
    };
    let listener = TcpListener::bind(address).await.expect("a free port");
    tokio::spawn(axum::serve(listener, Router::new().route("/hook", post(receive))).into_future());
    types
}

/// With the real clock, since S3 refuses requests from the past.
#[tokio::test(flavor = "multi_thread")]
async fn stored_secrets_and_policies_are_in_force() {
    if has_run_inside() {
        return;
    }
    let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
    let events = webhook(at(19_080)).await;
    let destination = Nginx::at(at(19_350)).await;
    let store = S3::at(at(19_000), "north-lessons", BUCKET_CREDENTIALS).await;
    let backbone = Backbone::start_in(unpack(FIXTURE), &ARGS, &[]);
    let ingest = backbone.region("cn-beijing").rtmp;

    let encoder = media::publish(&format!("{ingest}/live/history/teacher"), None);
    eventually("the restream's video", async || {
        let tags = destination.tags(RESTREAM_KEY, 0);
        tags.iter().any(|tag| tag.is_picture())
    })
    .await;
    drop(encoder);

    let token = token(&expected(&backbone), "ms-li");
    let _encoder = media::publish(
        &format!("{ingest}/live/physics/teacher?token={token}"),
        None,
    );
    eventually("a recording in the tenant's bucket", async || {
        store.bucket().join("north/physics").exists()
    })
    .await;
    for kind in ["stream.started", "recording.started"] {
        eventually(kind, async || events.lock().contains(kind)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_resources_can_be_changed_and_deleted() {
    if has_run_inside() {
        return;
    }
    let backbone = Backbone::start_in(unpack(FIXTURE), &ARGS, &[]);
    let audit = async |backbone: &Backbone| backbone.api("/api/v1/audit?limit=1000").await;
    let before = audit(&backbone).await;

    for line in [
        "tenant create north",
        "key create --tenant north --id north-1",
    ] {
        let (code, _, errors) = backbone.run(&Vec::from_iter(line.split(' ')));
        assert!(code != 0 && errors.contains("north"), "{line}: {errors}");
    }
    let recording = text(&expected(&backbone)["recording"]).to_owned();
    for line in [
        "tariff rm line",
        "restream rm rs-1a2b6cf4aed876267",
        &format!("recording rm {recording}"),
        "tenant rm north --force",
    ] {
        run(&backbone, line);
    }
    eventually("the recording's files are gone", async || {
        let folder = backbone.data().join("recordings/default/math");
        !folder.join(&recording).join("manifest.json").exists()
    })
    .await;

    let backbone = backbone.start_again(&ARGS);
    assert_eq!(as_backend(&backbone, "keys").await.status, 401);
    eventually("the tenant's bucket is forgotten", async || {
        backbone.api("/api/v1/recording-stores").await == json!([])
    })
    .await;
    eventually("the groups have erased the tenant", async || {
        let (code, _, errors) = backbone.run(&["tenant", "create", "north"]);
        assert!(code == 0 || errors.contains("being erased"), "{errors}");
        code == 0
    })
    .await;
    // The new tenant of that name inherits no resource.
    for path in [
        "api-tokens",
        "cdns?tenant=north",
        "keys?tenant=north",
        "recording-policies?tenant=north",
        "restreams",
        "webhooks?tenant=north",
    ] {
        let found = backbone.api(&format!("/api/v1/{path}")).await;
        assert_eq!(found, json!([]), "{path}");
    }
    let rooms = backbone.api("/api/v1/rooms?tenant=north").await;
    let mut rooms = rooms.as_array().expect("a list").iter();
    assert!(rooms.all(|room| room["closed"] == true), "an open room");
    let tariffs = backbone.api("/api/v1/tariffs").await;
    let mut nets = tariffs["nets"].as_array().expect("a list").iter();
    assert!(nets.all(|net| net["price"].is_null()), "{tariffs}");
    // The newest come first, and none has replaced a stored one.
    let after = audit(&backbone).await;
    assert!(items(&after).len() > items(&before).len(), "{after}");
    assert!(items(&after).ends_with(items(&before)), "{after}");
}
