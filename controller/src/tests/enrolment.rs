//! Machines join by a token, and get what opens the controller to nodes.

use longspan_store::Store;
use longspan_tests::within;
use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use longspan_proto::{
    control::{
        EnrolReply, EnrolRequest, Role, enrolment_client::EnrolmentClient,
        nodes_client::NodesClient,
    },
    join_token::JoinToken,
};
use longspan_tls::authority::Authority;
use rcgen::{CertificateParams, KeyPair};
use serde_json::{Value, json};
use tonic::{
    Code, Status,
    transport::{Certificate, Channel, ClientTlsConfig, Identity},
};

use super::{
    Running, Tls,
    node::{self, Node},
};
use crate::tests::test_etcd;
use crate::{Access, Config, EnrolmentConfig, EtcdConfig, StoreConfig};

pub const DAY: Duration = Duration::from_secs(24 * 3_600);

pub struct World {
    pub controller: Running,
    ca: String,
    pub authority: Authority,
}

impl World {
    pub async fn new() -> World {
        World::with(|_| ()).await
    }

    async fn with(change: impl FnOnce(&mut Config)) -> World {
        World::on(None, change).await
    }

    pub async fn on(store: Option<Arc<dyn Store>>, change: impl FnOnce(&mut Config)) -> World {
        let now = SystemTime::now();
        let ca = Authority::create(now).unwrap();
        let authority = Authority::open(&ca.certificate, &ca.key).unwrap();
        let names = ["controller-1".to_owned(), "127.0.0.1".to_owned()];
        let own = authority.issue(&names, None, now, DAY).unwrap();
        let tls = Tls {
            ca: ca.certificate.clone().into(),
            cert: own.certificate.into(),
            key: own.key.into(),
        };
        let controller = Running::on(store, |config| {
            config.tls = Some(tls);
            config.enrolment = Some(EnrolmentConfig {
                ca_key: Some(ca.key),
                lifetime: DAY,
                user_keys: None,
                renew_own: false,
            });
            change(config);
        })
        .await;
        World {
            controller,
            ca: ca.certificate,
            authority,
        }
    }

    pub async fn channel(&self, identity: Option<Identity>) -> Channel {
        let mut tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(&self.ca));
        if let Some(identity) = identity {
            tls = tls.identity(identity);
        }
        let url = self.controller.grpc.replace("http://", "https://");
        let endpoint = Channel::from_shared(url).unwrap().tls_config(tls).unwrap();
        within("a connection", endpoint.connect()).await.unwrap()
    }

    pub async fn token(&self, body: Value) -> String {
        let (status, answer) = self.controller.post("/api/v1/join-tokens", body).await;
        assert_eq!(status, 200, "{answer}");
        answer["token"].as_str().unwrap().to_owned()
    }

    pub async fn enrol(
        &self,
        token: &str,
        key: &KeyPair,
        name: &str,
    ) -> Result<EnrolReply, Status> {
        let request = EnrolRequest {
            token: token.to_owned(),
            certificate_request: request(key).into(),
            node: name.to_owned(),
            // Counts for controllers only.
            hosts: vec!["127.0.0.1".to_owned()],
            version: longspan_proto::version::RELEASE.into(),
            ..EnrolRequest::default()
        };
        let mut client = EnrolmentClient::new(self.channel(None).await);
        within("an enrolment", client.enrol(request))
            .await
            .map(|reply| reply.into_inner())
    }
}

/// A request for a certificate.
pub fn request(key: &KeyPair) -> Vec<u8> {
    let request = CertificateParams::new(Vec::new()).unwrap();
    request.serialize_request(key).unwrap().der().to_vec()
}

#[tokio::test]
async fn a_machine_joins_with_a_token_and_is_a_node() {
    let world = World::new().await;
    let token = world
        .token(json!({"role": "edge", "region": "ap-east-1"}))
        .await;
    let key = KeyPair::generate().unwrap();
    let reply = world.enrol(&token, &key, "").await.unwrap();
    assert_eq!(reply.node, "ap-east-1-edge-1");
    assert_eq!(
        (reply.role(), &*reply.country, &*reply.city),
        (Role::Edge, "HK", "Hong Kong")
    );
    assert!(
        reply.controller.is_none(),
        "an edge gets no secrets of controllers"
    );

    // The same machine missed the answer.
    let again = world.enrol(&token, &key, "").await.unwrap();
    assert_eq!(again.node, reply.node);

    let identity = Identity::from_pem(&reply.certificate, key.serialize_pem());
    let client = NodesClient::new(world.channel(Some(identity)).await);
    let info = node::info(&reply.node, Role::Edge, 1);
    let edge = Node::join_by(client, info, 0, 0, None).await.unwrap();
    edge.claim("class", "teacher", "ann").await.unwrap();

    let tokens = world.controller.get("/api/v1/join-tokens").await;
    assert_eq!(tokens[0]["state"], "used");
    assert_eq!(tokens[0]["used_by"], json!([reply.node]));
    let audit = world.controller.until("/api/v1/audit", |audit| {
        audit.to_string().contains("node_enrolled")
    });
    assert!(audit.await.to_string().contains("join_token_made"));
}

#[tokio::test]
async fn an_edge_gets_no_key_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("app = \"{}\"", "s".repeat(32))).unwrap();
    let world = World::with(|config| {
        config.enrolment.as_mut().unwrap().user_keys = Some(file.path().into());
    });
    let world = world.await;
    let token = world.token(json!({"role": "edge", "region": "sg"})).await;
    let reply = world.enrol(&token, &KeyPair::generate().unwrap(), "").await;
    assert_eq!(reply.unwrap().user_keys, "");
}

#[tokio::test]
async fn a_further_controller_gets_what_opens_the_etcd() {
    let server = test_etcd::Server::start(&test_etcd::programs()[0]).await;
    let endpoints = vec![server.endpoint()];
    // It has no authentication, so the user is never asked for.
    let user = ("longspan".to_owned(), "secret".to_owned());
    let access = Access {
        user: Some(user),
        ..Access::default()
    };
    let etcd = EtcdConfig {
        prefix: "/school".into(),
        compact: Some(false),
        access: Arc::new(move || Ok(access.clone())),
        ..EtcdConfig::open_to_all(endpoints.clone())
    };
    let world = World::with(|config| config.store = StoreConfig::Etcd(etcd)).await;
    let token = json!({"role": "controller", "region": "sg"});
    let token = world.token(token).await;
    let key = KeyPair::generate().unwrap();
    let reply = world.enrol(&token, &key, "controller-2").await.unwrap();
    let secrets = reply.controller.expect("a controller's secrets");
    assert_eq!(secrets.etcd, endpoints);
    let opens = [
        &*secrets.etcd_user,
        &secrets.etcd_password,
        &secrets.etcd_prefix,
    ];
    assert_eq!(opens, ["longspan", "secret", "/school"]);
    assert_eq!(secrets.etcd_compact, Some(false));
    assert_eq!(secrets.etcd_ca + &secrets.etcd_cert + &secrets.etcd_key, "");
}

#[tokio::test]
async fn a_controller_that_moved_is_listed_at_its_new_address_only() {
    let server = test_etcd::Server::start(&test_etcd::programs()[0]).await;
    let store = || StoreConfig::Etcd(EtcdConfig::open_to_all(vec![server.endpoint()]));
    let world = World::with(|config| config.store = store()).await;
    let token = json!({"role": "controller", "region": "sg"});
    let (token, key) = (world.token(token).await, KeyPair::generate().unwrap());
    world.enrol(&token, &key, "controller-2").await.unwrap();
    let joined = world.controller.get("/api/v1/addresses").await;
    assert_eq!(
        joined["controllers"].as_array().unwrap().len(),
        2,
        "{joined}"
    );

    let moved = Running::start(Running::config("controller-2", store())).await;
    let expected = json!([joined["controllers"][0], moved.grpc]);
    let is_current = |all: &Value| all["controllers"] == expected;
    world
        .controller
        .until("/api/v1/addresses", is_current)
        .await;
}

#[tokio::test]
async fn what_does_not_open_says_why() {
    let world = World::new().await;
    let key = || KeyPair::generate().unwrap();
    let relay = json!({"role": "relay", "region": "sg"});
    let token = world.token(relay.clone()).await;
    world.enrol(&token, &key(), "sg-relay-9").await.unwrap();

    let refused = async |token: &str, name: &str, code: Code, why: &str| {
        let told = world.enrol(token, &key(), name).await.unwrap_err();
        assert_eq!(told.code(), code, "{told}");
        assert!(told.message().contains(why), "{told}");
    };
    refused(
        &token,
        "",
        Code::PermissionDenied,
        "already used by sg-relay-9",
    )
    .await;
    refused(
        "longspan-join-relay-00",
        "",
        Code::InvalidArgument,
        "copy the complete token",
    )
    .await;
    let parsed: JoinToken = token.parse().unwrap();
    let guessed = JoinToken {
        secret: [0; 16],
        ..parsed.clone()
    };
    refused(
        &guessed.to_string(),
        "",
        Code::PermissionDenied,
        "invalid join token",
    )
    .await;
    let unknown = JoinToken {
        id: [0; 4],
        ..parsed
    };
    refused(
        &unknown.to_string(),
        "",
        Code::PermissionDenied,
        "unknown join token",
    )
    .await;

    let fresh = world.token(relay.clone()).await;
    // Its certificate was made by hand.
    let names = ["by-hand".to_owned()];
    let pair = world
        .authority
        .issue(&names, None, SystemTime::now(), DAY)
        .unwrap();
    let identity = Identity::from_pem(pair.certificate, pair.key);
    let client = NodesClient::new(world.channel(Some(identity)).await);
    let info = node::info("by-hand", Role::Relay, 1);
    let _running = Node::join_by(client, info, 0, 0, None).await.unwrap();
    for name in ["sg-relay-9", "by-hand", "controller-1"] {
        refused(
            &fresh,
            name,
            Code::AlreadyExists,
            "another node or controller",
        )
        .await;
    }
    refused(&fresh, "UPPER", Code::InvalidArgument, "UPPER").await;
    let id = fresh.parse::<JoinToken>().unwrap().id_text();
    let (status, _) = world
        .controller
        .post(&format!("/api/v1/join-tokens/{id}/revoke"), json!({}))
        .await;
    assert_eq!(status, 200);
    refused(&fresh, "", Code::PermissionDenied, "unknown join token").await;

    for (body, why) in [
        (
            json!({"role": "controller", "region": "sg"}),
            "controllers require etcd",
        ),
        (
            json!({"role": "relay", "region": "singapur"}),
            "did you mean singapore?",
        ),
        (json!({"role": "relay", "region": "eu-west-1"}), "ie-dublin"),
        (
            json!({"role": "relay", "region": "sg", "uses": 0}),
            "uses must be between",
        ),
        (
            json!({"role": "relay", "region": "moon", "country": "SG"}),
            "must be set together",
        ),
    ] {
        let (status, answer) = world.controller.post("/api/v1/join-tokens", body).await;
        assert!(status >= 400, "{answer}");
        assert!(
            answer["message"].as_str().unwrap().contains(why),
            "{answer}"
        );
    }
}

#[tokio::test]
async fn only_joining_is_open_without_a_certificate() {
    let world = World::new().await;
    let mut client = NodesClient::new(world.channel(None).await);
    let told = within(
        "a ping",
        client.ping(longspan_proto::control::PingRequest::default()),
    )
    .await
    .unwrap_err();
    assert_eq!(told.code(), Code::Unauthenticated, "{told}");
}
