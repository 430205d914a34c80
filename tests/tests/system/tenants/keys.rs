//! A key opens the rooms of its tenant only, and lives in the store.

use std::sync::{Arc, Mutex};

use aws_lc_rs::{
    rand::SystemRandom,
    signature::{
        ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, RSA_PKCS1_SHA256, RsaKeyPair,
    },
};
use axum::{Router, http::StatusCode, routing::get};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use longspan_proto::{control::SealedParts, safeguards::Seal};
use longspan_tests::{eventually, http};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ED25519, PKCS_RSA_SHA256};
use tokio::net::TcpListener;

use super::{erasure::run, *};

const ARGS: [&str; 3] = ["--no-sample", "--regions", "hk,sg"];

/// The tenant whose room a token opens, or the error's slug.
async fn opens(edge: &str, token: &str) -> String {
    let answer = http::get_as(&format!("{edge}/rooms/math"), Some(token))
        .await
        .unwrap()
        .json();
    answer["tenant"]
        .as_str()
        .or(answer["error"].as_str())
        .unwrap()
        .to_owned()
}

async fn until(edge: &str, token: &str, expected: &str) {
    eventually(expected, async || opens(edge, token).await == expected).await;
}

fn signed(algorithm: &str, kid: &str, pair: &KeyPair) -> String {
    let (der, random) = (pair.serialize_der(), SystemRandom::new());
    jwt(
        &json!({"alg": algorithm, "kid": kid}),
        &claims("math", "anna"),
        |text| match algorithm {
            "RS256" => {
                let key = RsaKeyPair::from_pkcs8(&der).unwrap();
                let mut signature = vec![0; key.public_modulus_len()];
                key.sign(&RSA_PKCS1_SHA256, &random, text, &mut signature)
                    .unwrap();
                signature
            }
            "ES256" => {
                let key = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &der).unwrap();
                key.sign(&random, text).unwrap().as_ref().to_vec()
            }
            _ => Ed25519KeyPair::from_pkcs8(&der)
                .unwrap()
                .sign(text)
                .as_ref()
                .to_vec(),
        },
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_key_opens_other_tenants_only_while_it_is_bound_to_all() {
    let backbone = Backbone::start(&ARGS);
    let (admin, edge) = (Api::admin(&backbone), backbone.region("sg").http);
    let north = School::create(&admin, "north").await;
    until(&edge, &north.student("math", "anna"), "north").await;
    let [own, foreign] = ["default", "north"].map(|tenant| {
        let token = backbone.run_ok(&["key", "token", "--room", "math", "--tenant", tenant]);
        token.trim().to_owned()
    });
    until(&edge, &own, "default").await;
    assert_eq!(opens(&edge, &foreign).await, "forbidden");

    // The key of `up` is only in the edges' own file.
    let bind = |option: &str| backbone.run(&["key", "bind", "up", option]);
    eventually("an edge has reported it", async || {
        bind("--all-tenants").0 == 0
    })
    .await;
    assert_eq!(opens(&edge, &foreign).await, "north");
    assert!(
        backbone
            .run_ok(&["key", "ls", "--stored"])
            .contains("(all)")
    );
    assert_eq!(bind("--tenant=north").0, 4);
    assert_eq!(bind("--tenant=default").0, 0);
    assert_eq!(opens(&edge, &foreign).await, "forbidden");
    backbone.run_line("key revoke up");
    assert_eq!(opens(&edge, &own).await, "token_invalid");
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_sign_for_their_tenant_only_and_survive_a_restart() {
    let backbone = Backbone::start(&ARGS);
    let (admin, edge) = (Api::admin(&backbone), backbone.region("sg").http);
    let (north, south) = (
        School::create(&admin, "north").await,
        School::create(&admin, "south").await,
    );
    let (anna, ben) = (north.student("math", "anna"), south.student("math", "ben"));
    until(&edge, &anna, "north").await;
    until(&edge, &ben, "south").await;
    for tenant in ["south", "default"] {
        let mut foreign = claims("math", "anna");
        foreign["tenant"] = tenant.into();
        assert_eq!(opens(&edge, &north.sign(&foreign)).await, "forbidden");
    }
    let revoke = format!("/keys/{}/revoke", south.key["id"].as_str().unwrap());
    assert_eq!(north.api.try_post(&revoke, json!({})).await.0, 404);

    for (name, algorithm) in [
        ("RS256", &PKCS_RSA_SHA256),
        ("ES256", &PKCS_ECDSA_P256_SHA256),
        ("EdDSA", &PKCS_ED25519),
    ] {
        let pair = KeyPair::generate_for(algorithm).unwrap();
        north
            .api
            .post(
                "/keys",
                json!({"public_key": pair.public_key_pem(), "kid": name}),
            )
            .await;
        until(&edge, &signed(name, name, &pair), "north").await;
        let other = KeyPair::generate_for(algorithm).unwrap();
        assert_eq!(
            opens(&edge, &signed(name, name, &other)).await,
            "token_invalid"
        );
        // A public key is no secret for HS256.
        let key = json!({"id": name, "secret": pair.public_key_pem()});
        let forger = School {
            key,
            api: admin.clone(),
        };
        assert_eq!(
            opens(&edge, &forger.student("math", "anna")).await,
            "token_invalid"
        );
    }

    let set = Arc::new(Mutex::new(None::<String>));
    let served = set.clone();
    let server = Router::new().route(
        "/jwks",
        get(async move || {
            served
                .lock()
                .unwrap()
                .clone()
                .ok_or(StatusCode::BAD_GATEWAY)
        }),
    );
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let source = json!({"jwks_url": format!("http://{}/jwks", listener.local_addr().unwrap())});
    tokio::spawn(async { axum::serve(listener, server).await });
    assert_eq!(south.api.try_post("/keys", source.clone()).await.0, 400);
    let rotate = |kid: &str| {
        let pair = KeyPair::generate_for(&PKCS_ED25519).unwrap();
        let x = URL_SAFE_NO_PAD.encode(pair.public_key_raw());
        let keys = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": kid, "x": x}]});
        *set.lock().unwrap() = Some(keys.to_string());
        signed("EdDSA", kid, &pair)
    };
    let first = rotate("first");
    south.api.post("/keys", source).await;
    until(&edge, &first, "south").await;
    let second = rotate("second");
    until(&edge, &second, "south").await;
    assert_eq!(opens(&edge, &first).await, "token_invalid");

    south
        .api
        .post(&revoke, json!({"owner": "somebody else"}))
        .await;
    until(&edge, &ben, "token_invalid").await;
    eventually("the audit log names the token", async || {
        let records = admin.get("/audit").await;
        let mut revoked = records
            .as_array()?
            .iter()
            .filter(|it| it["change"] == "revoked");
        revoked
            .next()
            .map(|it| assert_eq!(it["actor"], "operator token:south"))
    })
    .await;

    // With another admin token and CA, and while the key set's server fails.
    *set.lock().unwrap() = None;
    let backbone = backbone.start_again(&ARGS);
    let (admin, edge) = (Api::admin(&backbone), backbone.region("hk").http);
    until(&edge, &anna, "north").await;
    assert_eq!(opens(&edge, &first).await, "token_invalid");
    assert_eq!(opens(&edge, &second).await, "south");
    let south = Api {
        base: admin.base.clone(),
        ..south.api
    };
    eventually("a warning", async || {
        south.get("/keys").await[0]["warnings"][0]
            .as_str()
            .map(drop)
    })
    .await;
    let store = std::fs::read(backbone.data().join("store.redb")).unwrap();
    let contains = |text: &str| store.windows(text.len()).any(|it| it == text.as_bytes());
    assert!(contains(north.key["id"].as_str().unwrap()));
    assert!(!contains(north.key["secret"].as_str().unwrap()) && !contains(&south.token));

    assert_eq!(
        admin.try_post("/tenants/north/remove", json!({})).await.0,
        409
    );
    admin
        .post("/tenants/north/remove", json!({"force": true}))
        .await;
    until(&edge, &anna, "token_invalid").await;
    let north = Api {
        base: admin.base.clone(),
        ..north.api
    };
    assert_eq!(north.try_post("/keys", json!({})).await.0, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_store_relaxes_nothing_until_it_is_accepted() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk"]);
    let (admin, edge) = (Api::admin(&backbone), backbone.region("hk").http);
    let [store, backup] = ["store.redb", "backup"].map(|name| backbone.data().join(name));
    let copy = async |from, to| {
        run(&backbone, "lab node kill controller-1");
        std::fs::copy(from, to).unwrap();
        run(&backbone, "lab node restart controller-1");
        eventually("the controller leads", async || {
            backbone.run(&["tenant", "ls"]).0 == 0
        })
        .await;
    };
    let north = School::create(&admin, "north").await;
    copy(&store, &backup).await;
    let south = School::create(&admin, "south").await;
    let (eve, ben) = (north.student("math", "eve"), south.student("math", "ben"));
    until(&edge, &ben, "south").await;
    let _anna = Socket::join(&edge, "math", &north.student("math", "anna"))
        .await
        .unwrap();
    run(
        &backbone,
        "participant ban math eve --ttl 1h --tenant north",
    );
    until(&edge, &eve, "banned").await;
    assert_eq!(admin.get("/outages").await["store_loss"], Value::Null);

    copy(&backup, &store).await;
    eventually("the loss is reported", async || {
        backbone.run(&["status"]).1.contains("has lost changes")
    })
    .await;
    // The edge applies these after the older store's keys and bans.
    let west = School::create(&admin, "west").await;
    until(&edge, &west.student("math", "cem"), "west").await;
    run(
        &backbone,
        "participant ban math max --ttl 1h --tenant north",
    );
    until(&edge, &north.student("math", "max"), "banned").await;
    assert_eq!(opens(&edge, &eve).await, "banned");
    assert_eq!(opens(&edge, &ben).await, "south");

    run(&backbone, "store accept --reason restored");
    until(&edge, &eve, "north").await;
    until(&edge, &ben, "token_invalid").await;
    assert_eq!(admin.get("/outages").await["store_loss"], Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn bans_revocations_and_erasures_outlast_an_older_store_and_a_restart_of_every_process() {
    let backbone = Backbone::start(&ARGS);
    let (admin, hk, sg) = (
        Api::admin(&backbone),
        backbone.region("hk"),
        backbone.region("sg"),
    );
    let [store, backup] = ["store.redb", "backup"].map(|name| backbone.data().join(name));
    let restart = async |nodes: &[&str], from, to| {
        for node in nodes {
            run(&backbone, &format!("lab node kill {node}"));
        }
        std::fs::copy(from, to).unwrap();
        for node in nodes {
            run(&backbone, &format!("lab node restart {node}"));
        }
        eventually("the controller leads", async || {
            backbone.run(&["tenant", "ls"]).0 == 0
        })
        .await;
    };
    let north = School::create(&admin, "north").await;
    run(&backbone, "room create math --tenant north");
    restart(&["controller-1"], &store, &backup).await;
    let ben = School::create(&admin, "south").await.student("math", "ben");
    until(&hk.http, &ben, "south").await;
    let [eve, max] = ["eve", "max"].map(|name| north.student("math", name));
    for change in [
        "ban math eve --ttl 1h",
        "ban math max --ttl 1h",
        "unban math max",
    ] {
        run(&backbone, &format!("participant {change} --tenant north"));
    }
    run(
        &backbone,
        &format!("node revoke {} --reason stolen", sg.edge),
    );
    run(&backbone, "participant erase zoe --tenant north");
    let has_tombstone = || {
        let (file, key) = (std::fs::read(&store).unwrap(), b"platform/tombstones/");
        file.windows(key.len()).any(|bytes| bytes == key)
    };
    let secret = std::fs::read(backbone.data().join("ticket-secret")).unwrap();
    let sealed = backbone
        .data()
        .join(format!("nodes/{}/data/safeguards.bin", hk.relay));
    eventually("a relay has saved the last change", async || {
        let file = std::fs::read(&sealed).unwrap_or_default();
        let held = longspan_relay::decode_file::<SealedParts>(&file).unwrap_or_default();
        let seal = Seal::new([&secret[..]]);
        let parts = held.parts.iter().filter_map(|part| seal.open(part));
        let mut safeguards = parts.flat_map(|part| part.safeguards);
        safeguards.any(|safeguard| safeguard.key.contains("/tombstones/"))
    })
    .await;

    // A revoked node never becomes ready, so it stays down.
    run(&backbone, &format!("lab node kill {}", sg.edge));
    let all = ["controller-1", &hk.relay, &sg.relay, &hk.edge];
    restart(&all, &backup, &store).await;
    let kept = [
        "the revocation of sg-edge-1",
        "the settings of tenant south",
        "the restriction of eve in room north/math",
    ];
    eventually("the leader has them back", async || {
        admin.get("/outages").await["store_loss"]["kept"] == json!(kept)
    })
    .await;
    until(&hk.http, &eve, "banned").await;
    until(&hk.http, &max, "north").await;
    assert_eq!(opens(&hk.http, &ben).await, "south");
    eventually("the erasure is stored again", async || has_tombstone()).await;
}

fn jwt(header: &Value, claims: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let [header, claims] = [header, claims].map(|it| URL_SAFE_NO_PAD.encode(it.to_string()));
    let text = format!("{header}.{claims}");
    format!("{text}.{}", URL_SAFE_NO_PAD.encode(sign(text.as_bytes())))
}
