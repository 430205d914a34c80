//! What the files of a school's edge allow, when the edge's own checks are not in the way.

use std::{fs, path::Path, time::Duration};

use longspan_edge::{
    access::controller,
    rooms::controller::{control_room, find_recordings},
};
use longspan_proto::{
    control::{FindRecordingsRequest, HttpRequest, Keyring, query::Request},
    ids::{Generation, RoomName, TrackId},
    wire::{EndReason, Role, Start},
};
use longspan_relay::{
    forward::LocalEvent,
    node::{CallError, CallOpen, CallStatus, ClaimError, Config, Node, Verb},
    tls::Identity,
};
use longspan_tests::{eventually, within};

use super::{BACKBONE, World, token};
use crate::relay::world::{Running, id, next, track};

fn contents(path: &Path) -> String {
    match fs::read_dir(path) {
        Ok(entries) => entries.map(|it| contents(&it.unwrap().path())).collect(),
        Err(_) => String::from_utf8_lossy(&fs::read(path).unwrap()).into_owned(),
    }
}

pub(super) fn its_files_hold_no_secret(world: &World) {
    let files = contents(&world.path("school"));
    let unbound: toml::Table = contents(&world.path("controller/jwt-keys.toml"))
        .parse()
        .unwrap();
    let unbound = unbound.values().map(|it| it.as_str().unwrap().to_owned());
    let tenants = [&world.north, &world.south].map(|it| it["secret"].as_str().unwrap().to_owned());
    let others = ["admin-token", "ticket-secret", "ca.key"];
    let others = others.map(|name| contents(&world.path("controller").join(name)));
    for secret in unbound.chain(tenants).chain(others) {
        assert!(!files.contains(secret.trim()));
    }
}

/// A bare node with the edge's certificate asks for everything that edges may ask.
pub(super) async fn its_certificate_opens_no_other_tenant(world: &World) {
    let identity = Identity::Files {
        ca: world.path("school/ca.pem"),
        cert: world.path("school/cert.pem"),
        key: world.path("school/key.pem"),
    };
    let (region, listen) = ("sg".parse().unwrap(), "0.0.0.0:0".parse().unwrap());
    let mut config = Config::new(id("school"), Role::Edge, region, listen, identity.clone());
    config.controllers = vec![format!("https://{BACKBONE}:7440")];
    config.controller_tls = Some(identity);
    let bound = Node::bind(config.clone()).await.unwrap();
    let keys = controller::receive_keys(&bound.handle());
    let running = Running::run(bound, config);
    let node = &running.handle;
    let mut queries = node.queries();
    node.set_load(Default::default());
    eventually("it is attached", async || node.ready().is_ok()).await;

    // Nothing that signs.
    let keyring = eventually("its keys", async || keys.borrow().clone()).await;
    assert_eq!(*keyring, Keyring::default());
    assert_eq!(
        controller::refresh_keys(node).await.unwrap(),
        Keyring::default()
    );
    let loads = loop {
        match within("the loads", queries.recv()).await.unwrap().request {
            Request::Loads(loads) => break loads,
            Request::Jobs(_) => panic!("it is sent jobs"),
            _ => {}
        }
    };
    assert!(loads.whole && loads.key.is_empty());

    let [south, north] = ["south", "north"].map(|tenant| RoomName {
        tenant: tenant.parse().unwrap(),
        room: "math".parse().unwrap(),
    });
    let foreign = node.watch_room(south.clone());
    let own = node.watch_room(north.clone());
    eventually("its own room", async || own.state().borrow().is_some()).await;

    let refused = |result: Result<(), ClaimError>| {
        assert!(
            matches!(result, Err(ClaimError::Refused { .. })),
            "{result:?}"
        );
    };
    let stream = "intruder".parse().unwrap();
    node.claim(&north, &stream, "anna").await.unwrap();
    refused(node.claim(&south, &stream, "anna").await.map(drop));
    refused(node.release(&south, &stream, Generation(1)).await);
    controller::verify_token(node, &token(&world.north, "anna"))
        .await
        .unwrap();
    refused(controller::verify_token(node, &token(&world.south, "anna")).await);
    let key =
        world.run("key stream create --tenant south --room math --stream camera --identity carl");
    refused(
        controller::check_stream_key(node, key["key"].as_str().unwrap())
            .await
            .map(drop),
    );
    refused(
        control_room(node, &south, "anna", &HttpRequest::default())
            .await
            .map(drop),
    );
    for (tenant, link) in [("south", ""), ("north", "any")] {
        let request = FindRecordingsRequest {
            tenant: tenant.into(),
            room: "math".into(),
            link: link.into(),
            ..Default::default()
        };
        let error = find_recordings(node, request).await.unwrap_err();
        assert!(error.to_string().contains("confined"), "{error}");
    }

    let video = TrackId {
        room: south.clone(),
        ..track("video")
    };
    let mut subscription = node.subscribe(video, id("edge"), Start::Latest, Duration::ZERO);
    match next(&mut subscription).await {
        LocalEvent::End { reason, .. } => assert_eq!(reason, EndReason::Forbidden),
        other => panic!("{other:?}"),
    }
    // For its tenant, and not only for want of a ticket.
    let admin = &world.run("node show relay")["admin"];
    let metrics = (world.backbone).run(&format!("curl -sS --noproxy '*' {admin}/metrics"));
    assert!(metrics.contains(r#"longspan_rejected_total{reason="tenant"}"#));
    for (verb, room) in [
        (Verb::State, &south),
        (Verb::Publish, &south),
        (Verb::Move, &north),
    ] {
        let open = CallOpen {
            verb,
            path: Vec::new(),
            crossed: Vec::new(),
            room: room.clone(),
            generation: Default::default(),
            ticket: Default::default(),
            group: 1,
        };
        match within("the answer", node.call(&id("relay"), open)).await {
            Err(CallError::Refused {
                status: CallStatus::Forbidden,
                message,
                ..
            }) => assert!(message.contains("confined"), "{message}"),
            other => panic!("{verb:?}: {:?}", other.err()),
        }
    }
    assert!(foreign.state().borrow().is_none());
    running.stop().await;
}
