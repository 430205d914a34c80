//! Revoked nodes stay out, and certificates serve in their role only.

use longspan_proto::control::{
    EnrolReply, RenewRequest, Role, enrolment_client::EnrolmentClient, nodes_client::NodesClient,
};
use longspan_tests::within;
use rcgen::KeyPair;
use serde_json::{Value, json};
use tonic::{Code, Status, transport::Identity};

use super::{
    enrolment::{World, request},
    node::{self, Node},
};

struct Machine {
    key: KeyPair,
    reply: EnrolReply,
}

impl Machine {
    async fn enrol(world: &World, token: &str, name: &str) -> Machine {
        let key = KeyPair::generate().unwrap();
        let reply = world.enrol(token, &key, name).await.unwrap();
        Machine { key, reply }
    }

    fn identity(&self) -> Identity {
        Identity::from_pem(&self.reply.certificate, self.key.serialize_pem())
    }

    async fn join(&self, world: &World, role: Role, boot: u64) -> Result<Node, Status> {
        let client = NodesClient::new(world.channel(Some(self.identity())).await);
        let info = node::info(&self.reply.node, role, boot);
        Node::join_by(client, info, 0, 0, None).await
    }

    async fn renew(&self, world: &World) -> Result<(), Status> {
        let mut client = EnrolmentClient::new(world.channel(Some(self.identity())).await);
        let asked = RenewRequest {
            node: self.reply.node.clone(),
            certificate_request: request(&self.key).into(),
            ..RenewRequest::default()
        };
        within("a renewal", client.renew(asked)).await.map(drop)
    }
}

impl Machine {
    /// Renews a certificate for its key that has expired so many days ago, with a request for `key`.
    async fn renew_expired(&self, world: &World, days: u64, key: &KeyPair) -> Result<(), Status> {
        let day = std::time::Duration::from_secs(86_400);
        let issued = std::time::SystemTime::now() - day * (days as u32 + 1);
        let (own, names) = (request(&self.key), [self.reply.node.clone()]);
        let expired = (world.authority).sign(&own, &names, longspan_tls::Role::Edge, issued, day);
        let asked = RenewRequest {
            node: self.reply.node.clone(),
            certificate_request: request(key).into(),
            expired_certificate: expired.unwrap(),
        };
        let mut client = EnrolmentClient::new(world.channel(None).await);
        within("a renewal", client.renew(asked)).await.map(drop)
    }
}

#[tokio::test]
async fn an_expired_certificate_is_renewed_only_for_the_present_member() {
    let (world, other_backbone) = (World::new().await, World::new().await);
    let tokens = json!({"role": "edge", "region": "sg", "uses": 3});
    let token = world.token(tokens.clone()).await;
    let old = Machine::enrol(&world, &token, "school").await;
    old.renew_expired(&world, 89, &old.key).await.unwrap();
    refused(
        old.renew_expired(&world, 91, &old.key).await,
        "tls.renew_expired_days",
    );
    let thief = KeyPair::generate().unwrap();
    let stolen = old.renew_expired(&world, 1, &thief).await.unwrap_err();
    assert!(stolen.message().contains("another key"), "{stolen}");

    let foreign = Machine::enrol(
        &other_backbone,
        &other_backbone.token(tokens).await,
        "school",
    )
    .await;
    let asked = RenewRequest {
        node: "school".into(),
        certificate_request: request(&foreign.key).into(),
        expired_certificate: foreign.reply.certificate.clone(),
    };
    let forged = EnrolmentClient::new(world.channel(None).await)
        .renew(asked)
        .await;
    assert!(forged.unwrap_err().message().contains("another CA"));

    for (verb, why) in [
        ("revoke", "is revoked"),
        ("unrevoke", ""),
        ("remove", "has been removed"),
    ] {
        assert_eq!(change(&world, "school", verb).await.0, 200);
        match old.renew_expired(&world, 1, &old.key).await {
            renewed if why.is_empty() => renewed.unwrap(),
            renewed => refused(renewed, why),
        }
    }
    let new = Machine::enrol(&world, &token, "school").await;
    refused(
        old.renew_expired(&world, 1, &old.key).await,
        "another machine",
    );
    new.renew_expired(&world, 1, &new.key).await.unwrap();
}

fn refused<T>(result: Result<T, Status>, why: &str) {
    let status = result.err().expect("refused");
    assert_eq!(status.code(), Code::PermissionDenied, "{status}");
    assert!(status.message().contains(why), "{status}");
}

async fn change(world: &World, node: &str, verb: &str) -> (u16, Value) {
    let path = format!("/api/v1/nodes/{node}/{verb}");
    let body = json!({"reason": "stolen from the van"});
    world.controller.post(&path, body).await
}

#[tokio::test]
async fn a_revoked_machine_stays_out_and_another_may_take_its_name() {
    let world = World::new().await;
    let token = world
        .token(json!({"role": "edge", "region": "sg", "uses": 2}))
        .await;
    let old = Machine::enrol(&world, &token, "").await;
    let name = old.reply.node.clone();
    let mut session = old.join(&world, Role::Edge, 1).await.unwrap();
    old.renew(&world).await.unwrap();

    let (status, answer) = change(&world, &name, "revoke").await;
    assert_eq!(
        (status, &answer["changed"]),
        (200, &json!(true)),
        "{answer}"
    );
    refused(session.until(|_| false).await, "stolen from the van");
    refused(old.join(&world, Role::Edge, 2).await, "is revoked");
    refused(old.renew(&world).await, "is revoked");
    // It asks again with the token that it joined with.
    refused(world.enrol(&token, &old.key, "").await, "is revoked");
    let nodes = world.controller.get("/api/v1/nodes").await;
    assert_eq!(
        (&nodes[0]["id"], &nodes[0]["state"]),
        (&json!(name), &json!("revoked"))
    );

    // Nobody gets the name by chance.
    let new = Machine::enrol(&world, &token, "").await;
    assert_ne!(new.reply.node, name);
    let token = world.token(json!({"role": "edge", "region": "sg"})).await;
    let new = Machine::enrol(&world, &token, &name).await;
    let _session = new.join(&world, Role::Edge, 3).await.unwrap();
    new.renew(&world).await.unwrap();
    refused(old.join(&world, Role::Edge, 4).await, "is revoked");
    refused(old.renew(&world).await, "is revoked");
    let up = world
        .controller
        .until("/api/v1/nodes", |nodes| nodes[0]["state"] == "up");
    up.await;

    let (status, answer) = change(&world, &name, "unrevoke").await;
    assert_eq!(status, 409, "{answer}");
    let (status, answer) = change(&world, "sg-edge-9", "revoke").await;
    assert_eq!(status, 404, "{answer}");
    assert!(
        answer["message"]
            .as_str()
            .unwrap()
            .contains("did you mean sg-edge-")
    );
}

#[tokio::test]
async fn each_machine_that_is_removed_stays_out() {
    let world = World::new().await;
    let token = json!({"role": "edge", "region": "sg", "uses": 3});
    let token = world.token(token).await;
    for _ in 0..2 {
        let removed = Machine::enrol(&world, &token, "school").await;
        removed.renew(&world).await.unwrap();
        assert_eq!(change(&world, "school", "remove").await.0, 200);
        refused(removed.join(&world, Role::Edge, 1).await, "is revoked");
        refused(removed.renew(&world).await, "is revoked");
    }
    let new = Machine::enrol(&world, &token, "school").await;
    new.join(&world, Role::Edge, 2).await.unwrap();
}

#[tokio::test]
async fn a_revocation_is_taken_back() {
    let world = World::new().await;
    let token = world.token(json!({"role": "relay", "region": "sg"})).await;
    let relay = Machine::enrol(&world, &token, "").await;
    drop(relay.join(&world, Role::Relay, 1).await.unwrap());
    let name = &relay.reply.node;
    for changed in [true, false] {
        let (_, answer) = change(&world, name, "revoke").await;
        assert_eq!(answer["changed"], changed);
    }
    refused(relay.join(&world, Role::Relay, 2).await, "is revoked");
    let (status, answer) = change(&world, name, "unrevoke").await;
    assert_eq!(status, 200, "{answer}");
    let _session = relay.join(&world, Role::Relay, 3).await.unwrap();
    let (status, answer) = change(&world, name, "remove").await;
    assert_eq!(status, 409, "{answer}");
}

#[tokio::test]
async fn an_edges_certificate_opens_nothing_to_a_relay() {
    let world = World::new().await;
    let token = world.token(json!({"role": "edge", "region": "sg"})).await;
    let edge = Machine::enrol(&world, &token, "").await;
    refused(
        edge.join(&world, Role::Relay, 1).await,
        "for role edge, not relay",
    );
    edge.join(&world, Role::Edge, 1).await.unwrap();
}
