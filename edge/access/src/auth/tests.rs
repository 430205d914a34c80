use jsonwebtoken::{EncodingKey, Header};
use longspan_proto::{
    control::{UserKey, user_key::Material},
    version::{CURRENT, PREVIOUS},
    wire::envelope::Class,
};
use serde_json::{Value, json};

use super::*;

const NOW: u64 = 1_800_000_000;
const SECRET: &str = "0123456789abcdef0123456789abcdef";

fn auth(open: bool) -> Auth {
    Auth::new(&Config {
        open,
        jwt_keys: [("school".to_owned(), SECRET.to_owned())].into(),
        streams_end: false,
        ..Config::default()
    })
    .unwrap()
}

fn room() -> Room {
    Room::new("math").unwrap()
}

fn sign(claims: &Value, secret: &str) -> String {
    let key = EncodingKey::from_secret(secret.as_bytes()).unwrap();
    jsonwebtoken::encode(&Header::default(), claims, &key).unwrap()
}

fn claims() -> Value {
    json!({"sub": "teacher-7", "iss": "school", "exp": NOW + 60,
           "video": {"room": "math", "roomJoin": true}})
}

fn admit(claims: Value, verb: Verb) -> Result<Access, Denied> {
    auth(false).admit(Some(&sign(&claims, SECRET)), &room(), verb, NOW)
}

fn with(path: &str, value: Value) -> Value {
    let mut claims = claims();
    match path.split_once('.') {
        Some((outer, inner)) => claims[outer][inner] = value,
        None => claims[path] = value,
    }
    claims
}

#[test]
fn a_livekit_token_gives_access_to_its_room() {
    let access = admit(with("tenant", json!("default")), Verb::Publish).unwrap();
    assert_eq!(access.room.to_string(), "default/math");
    assert_eq!(access.identity, "teacher-7");
    assert_eq!(access.expires, Some(NOW + 60));
    assert_eq!(access.grants.check(Class::Log, "chat", None), Ok(()));
    assert!(!access.hidden);
    let hidden = admit(with("video.hidden", json!(true)), Verb::Join);
    assert!(hidden.unwrap().hidden);
    assert_eq!(
        admit(claims(), Verb::Watch).unwrap().room.to_string(),
        "default/math"
    );
}

#[test]
fn a_key_from_a_file_signs_for_other_tenants_only_if_it_is_allowed_to() {
    let auth = auth(false);
    let opens_north = |id: &str| {
        let mut claims = with("tenant", json!("north"));
        claims["iss"] = id.into();
        let admitted = auth.admit(Some(&sign(&claims, SECRET)), &room(), Verb::Join, NOW);
        admitted.map(drop).map_err(|denied| denied.slug())
    };
    let (yes, no) = (Ok(()), Err("forbidden"));
    assert_eq!(opens_north("school"), no, "before any keyring");
    let of_controller = UserKey {
        id: "app".into(),
        material: Some(Material::Secret(SECRET.into())),
        ..UserKey::default()
    };
    for (backbone, allowed, expected) in [
        (CURRENT, "other", [no, no]),
        (CURRENT, "school", [yes, no]),
        (CURRENT, "app", [no, yes]),
        (PREVIOUS, "other", [yes, yes]),
    ] {
        auth.set_keyring(&Keyring {
            keys: vec![of_controller.clone()],
            all_tenants: vec![allowed.into()],
            backbone_version: backbone.to_wire(),
            ..Keyring::default()
        });
        let found = ["school", "app"].map(opens_north);
        assert_eq!(found, expected, "{backbone}, {allowed}");
    }
}

#[test]
fn video_grants_are_applied() {
    for (path, verb) in [
        ("video.roomAdmin", Verb::Administer),
        ("video.canSubscribe", Verb::Watch),
        ("video.roomJoin", Verb::Join),
    ] {
        let denied = admit(with(path, json!(false)), verb).unwrap_err();
        assert_eq!(denied.slug(), "forbidden", "{path}");
    }
    assert!(
        !admit(with("video.canPublish", json!(false)), Verb::Watch)
            .unwrap()
            .can_publish
    );
    let without_data = admit(with("video.canPublishData", json!(false)), Verb::Join).unwrap();
    assert!(!without_data.can_publish_data);
    let other = admit(with("video.room", json!("physics")), Verb::Watch).unwrap_err();
    assert_eq!(
        other.to_string(),
        r#"the token does not grant access: it is for the room "physics""#
    );
}

#[test]
fn exp_and_nbf_have_a_leeway() {
    let at = |path, value: u64| admit(with(path, json!(value)), Verb::Watch);
    assert!(at("exp", NOW - LEEWAY + 1).is_ok());
    assert_eq!(at("exp", NOW - LEEWAY).unwrap_err().slug(), "token_invalid");
    assert!(at("nbf", NOW + LEEWAY).is_ok());
    assert_eq!(
        at("nbf", NOW + LEEWAY + 1).unwrap_err().to_string(),
        "the token is not valid: it becomes valid in 11 s"
    );
    let mut eternal = claims();
    eternal.as_object_mut().unwrap().remove("exp");
    assert!(admit(eternal, Verb::Watch).is_err());
}

#[test]
fn exp_and_nbf_may_have_a_fraction() {
    let at = |path, value: f64| admit(with(path, json!(value)), Verb::Watch);
    let now = NOW as f64;
    assert_eq!(at("exp", now + 59.25).unwrap().expires, Some(NOW + 60));
    assert!(at("exp", now - LEEWAY as f64 - 0.5).is_err());
    assert!(at("exp", -1.5).is_err());
    assert!(at("nbf", now + LEEWAY as f64 + 0.5).is_ok());
    assert!(at("nbf", now + LEEWAY as f64 + 1.5).is_err());
    let text = admit(with("exp", json!("tomorrow")), Verb::Watch).unwrap_err();
    assert!(text.to_string().contains("expected f64"), "{text}");
}

#[test]
fn a_session_lasts_until_its_token_expires() {
    let access = admit(claims(), Verb::Watch).unwrap();
    let left = |at| access.time_left(Duration::from_secs(at));
    assert_eq!(left(NOW), Some(Duration::from_secs(60 + LEEWAY)));
    assert_eq!(left(NOW + 60 + LEEWAY), Some(Duration::ZERO));
    assert_eq!(left(NOW + 1_000), Some(Duration::ZERO));
    let anonymous = auth(true).admit(None, &room(), Verb::Watch, NOW).unwrap();
    assert_eq!(anonymous.time_left(Duration::ZERO), None);
}

#[test]
fn invalid_tokens_are_refused_with_the_reason() {
    let refused = |token: &str| {
        let denied = auth(true).admit(Some(token), &room(), Verb::Watch, NOW);
        denied.unwrap_err().to_string()
    };
    let other = sign(&claims(), "another secret of at least 32 bytes");
    assert_eq!(
        refused(&other),
        "the token is not valid: its signature is invalid"
    );
    let unknown = sign(&with("iss", json!("nobody")), SECRET);
    assert!(refused(&unknown).contains("is unknown"));
    assert!(refused("garbage").contains("cannot be parsed"));
    assert!(refused(&"x".repeat(MAX_TOKEN + 1)).contains("the limit is 8192"));
    // {"alg":"none"}
    let none = "eyJhbGciOiJub25lIn0.eyJzdWIiOiJhIn0.";
    assert!(refused(none).contains("cannot be parsed"));
    let anonymous = sign(&with("sub", json!("")), SECRET);
    assert!(refused(&anonymous).contains("subject"));
}

#[test]
fn only_an_open_edge_needs_no_token() {
    let anonymous = auth(true).admit(None, &room(), Verb::Publish, NOW).unwrap();
    assert_eq!((anonymous.identity.as_str(), anonymous.expires), ("", None));
    assert_eq!(
        auth(false).admit(None, &room(), Verb::Watch, NOW),
        Err(Denied::Missing)
    );
}

#[test]
fn unsafe_keys_are_refused() {
    let config = |open, secret: Option<&str>| Config {
        open,
        jwt_keys: secret
            .map(|s| ("k".to_owned(), s.to_owned()))
            .into_iter()
            .collect(),
        streams_end: false,
        ..Config::default()
    };
    assert_eq!(
        Auth::new(&config(false, None)).unwrap_err(),
        ConfigError::NobodyEnters
    );
    assert!(matches!(
        Auth::new(&config(true, Some(&SECRET[1..]))),
        Err(ConfigError::ShortSecret { len: 31, .. })
    ));
    assert!(!format!("{:?}", config(true, Some(SECRET))).contains(SECRET));
}

#[test]
fn the_claim_messages_narrows_what_may_be_published() {
    let claim = json!({"publish": [{"topic": "hand", "keys": ["hand/$member"]}]});
    let access = admit(with("messages", claim.clone()), Verb::Join).unwrap();
    let own = Grants::read(claim.clone(), "teacher-7").unwrap();
    assert_eq!(access.grants, own);
    let mut without_data = with("messages", claim);
    without_data["video"]["canPublishData"] = json!(false);
    let without_data = admit(without_data, Verb::Join).unwrap();
    assert!(!without_data.can_publish_data);
    let misspelt = json!({"publish": [{"topic": "hand", "key": ["hand/$member"]}]});
    let denied = admit(with("messages", misspelt), Verb::Watch).unwrap_err();
    assert_eq!(
        denied.to_string(),
        "the token is not valid: its claim messages: unknown field `key`, expected one of `topic`, `class`, `keys`"
    );
}

#[test]
fn an_issue_time_in_the_future_counts_as_none() {
    let issued_ms = |iat| admit(with("iat", iat), Verb::Watch).unwrap().issued_ms;
    assert_eq!(issued_ms(json!(NOW as f64 - 0.5)), NOW * 1_000 - 500);
    assert_eq!(issued_ms(json!(NOW + LEEWAY)), (NOW + LEEWAY) * 1_000);
    for iat in [json!(NOW + LEEWAY + 1), json!(NOW * 1_000), json!("now")] {
        assert_eq!(issued_ms(iat), 0);
    }
}

#[test]
fn a_past_nbf_stands_in_for_a_missing_iat() {
    let issued_ms = |claims| admit(claims, Verb::Watch).unwrap().issued_ms;
    assert_eq!(issued_ms(with("nbf", json!(NOW))), NOW * 1_000);
    assert_eq!(issued_ms(with("nbf", json!(NOW + 1))), 0);
    let mut both = with("nbf", json!(NOW));
    both["iat"] = json!(NOW - 9);
    assert_eq!(issued_ms(both), (NOW - 9) * 1_000);
}

fn with_role(role: &str) -> Value {
    with("video", json!({"room": "math", "role": role}))
}

#[test]
fn a_role_expands_to_grants() {
    for (role, teaches) in [("teacher", true), ("assistant", true), ("student", false)] {
        let access = admit(with_role(role), Verb::Watch).unwrap();
        assert_eq!((access.can_publish, access.is_admin), (teaches, teaches));
        assert_eq!(admit(with_role(role), Verb::Present).is_ok(), teaches);
        let may_set = |key: &str| {
            let topic = key.split('/').next().unwrap();
            access.grants.check(Class::State, topic, Some(key)).is_ok()
        };
        for key in
            "board/page room/chat stage/ben poll/open breakout/open caption/en hand/ben vote/ben"
                .split(' ')
        {
            assert_eq!(may_set(key), teaches, "{role}: {key}");
        }
        assert!(may_set("hand/teacher-7") && may_set("vote/teacher-7"));
        assert!(!may_set("quiz/1") && !may_set("chat/1"));
        assert_eq!(access.grants.check(Class::Log, "chat", None), Ok(()));
    }
}

#[test]
fn claims_override_a_role_and_add_to_its_messages() {
    let changed = |role, name: &str, value: bool| {
        let mut claims = with_role(role);
        claims["video"][name] = value.into();
        claims["messages"] = json!({"publish": [{"topic": "quiz"}]});
        admit(claims, Verb::Join)
    };
    assert!(!changed("teacher", "roomAdmin", false).unwrap().is_admin);
    assert!(changed("teacher", "roomJoin", false).is_err());
    let student = changed("student", "canPublish", true).unwrap();
    let may_send = |topic| student.grants.check(Class::Log, topic, None).is_ok();
    assert!(student.can_publish && may_send("quiz") && may_send("chat") && !may_send("board"));
}

#[test]
fn an_unknown_role_is_refused() {
    let denied = admit(with("video.role", json!("Student")), Verb::Join).unwrap_err();
    let why = r#"video.role: unknown role "Student"; expected teacher, assistant or student"#;
    assert_eq!(denied, invalid(why));
    for role in [json!(""), json!(2), json!(["student"])] {
        let mut claims = with("video.role", role);
        claims["video"]["roomAdmin"] = true.into();
        assert_eq!(
            admit(claims, Verb::Join).unwrap_err().slug(),
            "token_invalid"
        );
    }
}

#[test]
fn without_a_role_a_token_keeps_its_topics_and_is_a_student_in_the_classroom() {
    let may_set = |claims, topic, key| {
        let grants = admit(claims, Verb::Join).unwrap().grants;
        grants.check(Class::State, topic, Some(key)).is_ok()
    };
    for (topic, key) in [
        ("quiz", "quiz/1"),
        ("board", "boards"),
        ("hand", "hand/teacher-7"),
    ] {
        assert!(may_set(claims(), topic, key), "{key}");
    }
    for (topic, key) in [
        ("room", "room/chat"),
        ("quiz", "room/chat"),
        ("board", "board/stroke/1/a"),
        ("stage", "stage/teacher-7"),
        ("hand", "hand/ben"),
        ("caption", "caption/en"),
    ] {
        assert!(!may_set(claims(), topic, key), "{key}");
        let granted = with("messages", json!({"publish": [{"topic": "*"}]}));
        let trusted = ["video.roomAdmin", "video.agent"].map(|grant| with(grant, true.into()));
        for claims in trusted.into_iter().chain([granted]) {
            assert!(may_set(claims, topic, key), "{key}");
        }
    }
}
