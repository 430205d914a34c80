//! The commands for tenants, their keys and their rooms, in cases that a healthy backbone does not show.

use std::fs;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use longspan_tests::process;
use serde_json::{Value, json};

use super::{
    refused,
    responses::{Controller, assert_lines, error},
    run,
};
use crate::kit::command::longspan;

fn unreached() -> Value {
    json!([{"edge": "sg-edge-1", "reason": "not connected"}])
}

#[test]
fn every_change_names_the_edges_that_were_not_reached() {
    let controller = Controller::start(|_| {
        let response = json!({"id": "k", "room": "math", "tenant": "school", "created_ms": 0, "streams": [],
                              "edges": [], "unreached": unreached()});
        (200, response)
    });
    for line in [
        "tenant rm school",
        "key create --tenant school",
        "key bind k --tenant school",
        "key revoke k",
        "room create math",
        "room end math",
        "room end math -o json",
        "room rm math",
        "participant remove math ann",
        "participant ban math ann --ttl 1h",
        "participant unban math ann",
        "participant allow math ann audio",
        "participant forbid math ann audio,video",
        "participant reset math ann",
        "stream stop math ann",
    ] {
        let (code, _, errors) = run(&controller.args(line));
        let is_enforced = [
            "key bind",
            "key revoke",
            "room end",
            "participant",
            "stream",
        ]
        .iter()
        .any(|it| line.starts_with(it));
        assert_eq!(code, if is_enforced { 5 } else { 0 }, "{line}: {errors}");
        let warning = "edge sg-edge-1 was not reached (not connected)";
        assert!(errors.contains(warning), "{line}: {errors}");
    }
}

#[test]
fn participants_are_listed_from_all_pages() {
    let controller = Controller::start(|path| {
        let (identity, next) = match path {
            "/rooms/math/participants?limit=1000" => ("a&b", Some("a&b")),
            "/rooms/math/participants?limit=1000&after=a%26b" => ("c\x1b[2J", None),
            _ => return error(404, "not_found", path),
        };
        let participant = json!({"identity": identity, "name": "", "joined_ms": 0, "edges": ["hk"], "protocols": [],
                                 "streams": [], "permissions": {"audio": true, "messages": false}});
        let page = json!({"participants": [participant], "next": next, "unreached": unreached()});
        (200, page)
    });
    let expected = [
        "a&b - 1970-01-01T00:00:00Z hk - - audio messages",
        r"c\u{1b}[2J - 1970-01-01T00:00:00Z hk - - audio messages",
    ];
    assert_lines(&controller.output("participant ls math"), &expected);
    let all = controller.json("participant ls math");
    assert_eq!(all["participants"][1]["identity"], "c\x1b[2J");
    assert_eq!(all["unreached"], unreached());
}

#[test]
fn version_names_an_unbound_key_and_the_remedy() {
    let controller = Controller::start(|path| match path {
        "/controllers" => (200, json!({"leader": "c1", "controllers": []})),
        "/version" => (
            200,
            json!({"version": "0.9", "target": "0.10", "hold": null, "behind": [], "unbound_keys": ["app"]}),
        ),
        _ => (200, json!([])),
    });
    let remedy =
        "run longspan key bind app --tenant TENANT, or longspan key bind app --all-tenants";
    let expected = [
        "Rises to: 0.10, when all keys are bound",
        &format!("app: {remedy}"),
    ];
    assert_lines(&controller.output("version"), &expected);
}

#[test]
fn a_token_is_signed_with_a_secret_from_the_environment() {
    let sign = |line: &str| {
        let mut command = longspan(&line.split(' ').collect::<Vec<_>>());
        command.env("LONGSPAN_KEY_SECRET", "s".repeat(64));
        process::run(&mut command)
    };
    let (code, token, errors) = sign("key token --room math --id k --admin --name Ann");
    assert_eq!(code, 0, "{errors}");
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1).expect("claims"));
    let claims: Value = serde_json::from_slice(&claims.expect("base64")).expect("JSON");
    assert!(
        claims["iat"].is_f64() && claims["name"] == "Ann",
        "{claims}"
    );
    assert_eq!(claims["video"]["roomAdmin"], true);
    let (_, token, _) = sign("key token --room math --id k --role student");
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1).expect("claims"));
    let claims: Value = serde_json::from_slice(&claims.expect("base64")).expect("JSON");
    assert_eq!(claims["video"], json!({"room": "math", "role": "student"}));
    let (code, _, errors) = sign("key token --room math");
    assert!(code == 2 && errors.contains("--id"), "{errors}");
}

#[test]
fn wrong_usage_sends_no_request() {
    let controller = Controller::start(|_| error(500, "unavailable", "a request was sent"));
    let directory = tempfile::tempdir().expect("a directory");
    let [pem, jwk] = ["key.pem", "key.json"].map(|name| directory.path().join(name));
    let private = rcgen::KeyPair::generate().expect("a key").serialize_pem();
    fs::write(&pem, private).expect("written");
    fs::write(&jwk, r#"{"kty": "OKP", "x": "a", "d": "b"}"#).expect("written");
    let [pem, jwk] = [pem, jwk].map(|file| format!("key create --public-key {}", file.display()));
    for (line, words) in [
        (&*pem, "private key"),
        (&*jwk, "private key"),
        ("key create --file keys.toml", "--id"),
        ("key create --file keys.toml --id k --tenant t", "--tenant"),
        ("key create --public-key f --jwks-url u", "--jwks-url"),
        ("key token --room math --secret-file f", "--id"),
        ("key token --room math --role host", "assistant or student"),
        ("api-token create backend --role app", "--tenant"),
        ("tenant set school", "nothing to change"),
        ("participant ban math ann", "--ttl"),
        ("participant forbid math ann chat", "messages"),
    ] {
        refused(&controller.args(line), 2, &[words]);
    }
}
