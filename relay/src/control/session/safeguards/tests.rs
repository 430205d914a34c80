use longspan_proto::control::AuthWebhook;

use super::*;

fn name() -> RoomName {
    longspan_autonomy::rooms::name("school", "math").unwrap()
}

fn room(version: u64, country: Option<&str>, banned: &[&str]) -> RoomState {
    let ban = |identity: &&str| Restriction {
        identity: (*identity).into(),
        banned_until_ms: 9,
        ..Default::default()
    };
    RoomState {
        residency: country.into_iter().map(Into::into).collect(),
        media_ticket: Terms {
            version,
            ..Terms::default()
        }
        .ticket(),
        control: Some(RoomControl {
            restrictions: banned.iter().map(ban).collect(),
            ..Default::default()
        }),
        ..Default::default()
    }
}

fn revoked(node: &str, accepted_key: &str) -> Revoked {
    Revoked {
        node: node.into(),
        accepted_key: accepted_key.into(),
        ..Default::default()
    }
}

fn tell(safeguards: &mut Safeguards, era: u32, is_unaccepted: bool) -> bool {
    let store = StoreState {
        era,
        is_unaccepted,
        ..Default::default()
    };
    let rooms = || vec![(name(), Arc::new(room(7, Some("CN"), &["bob"])))];
    safeguards.handle_store(Some(store), &[revoked("stolen", "")], rooms)
}

/// The IDs in use after the store has sent these, one letter each. `n` was created after the loss.
fn keys(safeguards: &mut Safeguards, ids: &str) -> String {
    let key = |id: char| UserKey {
        id: id.into(),
        tenant: "school".into(),
        ..UserKey::default()
    };
    let mut keyring = Keyring {
        keys: ids.chars().map(key).collect(),
        created_after_loss: vec!["n".into()],
        ..Default::default()
    };
    safeguards.complete_keys(&mut keyring);
    keyring.keys.into_iter().map(|key| key.id).collect()
}

#[test]
fn only_changes_after_the_loss_add_or_revoke_keys() {
    let it = &mut Safeguards::default();
    assert_eq!(keys(it, "bc"), "bc");
    tell(it, 1, true);
    assert_eq!(keys(it, ""), "bc", "an empty store");
    tell(it, 2, true);
    assert_eq!(keys(it, "ab"), "bc", "a backup from before a was revoked");
    assert_eq!(
        it.warning(&[], &BTreeMap::new()).unwrap(),
        "keeps what the store has lost: the revocation of stolen, the revocation of key a of school, key c of school"
    );
    assert_eq!(keys(it, "ad"), "cd", "b is revoked and d created");
    assert!(tell(it, 2, false));
    assert_eq!(keys(it, "ad"), "ad");
}

#[test]
fn a_key_that_was_created_after_the_loss_reaches_an_edge_that_connects_later() {
    let safeguards = &mut Safeguards::default();
    keys(safeguards, "b");
    tell(safeguards, 1, true);
    assert_eq!(keys(safeguards, "an"), "bn");
    assert_eq!(keys(safeguards, "an"), "bn");
    assert_eq!(keys(safeguards, "a"), "b");
}

#[test]
fn the_authorization_webhook_stays_until_it_is_changed_or_the_loss_is_accepted() {
    let safeguards = &mut Safeguards::default();
    let called = |safeguards: &mut Safeguards, stored: Option<&str>| {
        let mut keyring = Keyring {
            auth_webhook: stored.map(|url| AuthWebhook {
                url: url.into(),
                ..AuthWebhook::default()
            }),
            ..Keyring::default()
        };
        safeguards.complete_keys(&mut keyring);
        keyring.auth_webhook.unwrap_or_default().url
    };
    assert_eq!(called(safeguards, Some("current")), "current");
    tell(safeguards, 1, true);
    assert_eq!(called(safeguards, None), "current");
    tell(safeguards, 2, true);
    assert_eq!(called(safeguards, Some("old")), "current");
    let warning = safeguards.warning(&[], &BTreeMap::new()).unwrap();
    assert!(warning.ends_with("the authorization webhook"), "{warning}");
    assert_eq!(called(safeguards, Some("new")), "new");
    tell(safeguards, 2, false);
    assert_eq!(called(safeguards, None), "");
}

#[test]
fn the_lost_revocation_of_a_key_from_a_file_is_named_until_it_is_repeated() {
    let safeguards = &mut Safeguards::default();
    let mut is_named = |era, is_revoked: bool| {
        tell(safeguards, era, era > 0);
        let mut keyring = Keyring {
            superseded: Vec::from_iter(is_revoked.then(|| "first".to_owned())),
            ..Keyring::default()
        };
        safeguards.complete_keys(&mut keyring);
        assert_eq!(keyring.superseded, ["first"]);
        let warning = safeguards.warning(&[], &BTreeMap::new());
        warning.is_some_and(|text| text.contains("the revocation of key first"))
    };
    assert!(!is_named(0, true));
    assert!(is_named(1, false));
    assert!(!is_named(1, true));
}

#[test]
fn a_room_keeps_its_ban_and_residency_and_takes_new_ones() {
    let it = &mut Safeguards::default();
    tell(it, 1, true);
    for (sent, used) in [
        (room(0, None, &[]), room(7, Some("CN"), &["bob"])),
        (
            room(5, Some("HK"), &["eve"]),
            room(7, Some("CN"), &["bob", "eve"]),
        ),
        (room(9, None, &["al"]), room(7, Some("CN"), &["al", "bob"])),
        (room(9, Some("SG"), &[]), room(9, Some("SG"), &["bob"])),
    ] {
        assert_eq!(it.complete_room(&name(), &sent), Some(used));
    }
    tell(it, 1, false);
    assert_eq!(it.complete_room(&name(), &room(0, None, &[])), None);
}

#[test]
fn a_revoked_node_stays_out_whatever_an_older_store_has_accepted() {
    let it = &mut Safeguards::default();
    tell(it, 1, true);
    for mut sent in [vec![], vec![revoked("stolen", "ab")]] {
        it.complete_revoked(&mut sent);
        assert_eq!(sent, [revoked("stolen", "")]);
    }
}
