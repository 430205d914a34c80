//! Mutual TLS between nodes and controllers.

use std::{
    io::{self, Read},
    net::TcpStream,
    sync::Arc,
    time::Duration,
};

use longspan_proto::control::{Role, nodes_client::NodesClient};
use longspan_tests::{eventually, nodes::Ca, within};
use rcgen::CertificateParams;
use rustls::{ClientConfig, ClientConnection, HandshakeKind, StreamOwned};
use tonic::{
    Code,
    transport::{Certificate, Channel, ClientTlsConfig, Identity},
};

use super::{
    Running, Tls,
    node::{self, Node},
};

fn issue(ca: &Ca, name: &str) -> (String, String) {
    ca.issue(&CertificateParams::new([name.to_owned()]).unwrap())
}

async fn client(url: &str, ca: &Ca, id: Option<(&Ca, &str)>) -> Option<NodesClient<Channel>> {
    let mut tls = ClientTlsConfig::new()
        .ca_certificate(Certificate::from_pem(ca.pem()))
        .domain_name("controller-1");
    if let Some((ca, id)) = id {
        let (certificate, key) = issue(ca, id);
        tls = tls.identity(Identity::from_pem(certificate, key));
    }
    let endpoint = Channel::from_shared(url.replace("http://", "https://")).unwrap();
    let endpoint = endpoint.tls_config(tls).unwrap();
    within("a connection", endpoint.connect())
        .await
        .ok()
        .map(NodesClient::new)
}

#[tokio::test]
async fn node_name_must_match_its_certificate() {
    let (ca, stranger) = (Ca::default(), Ca::default());
    let (cert, key) = issue(&ca, "controller-1");
    let tls = Tls {
        ca: ca.pem().into(),
        cert: cert.into(),
        key: key.into(),
    };
    let controller = Running::embedded_with(|config| config.tls = Some(tls)).await;
    let info = node::info("hk-edge", Role::Edge, 1);

    let own = client(&controller.grpc, &ca, Some((&ca, "hk-edge"))).await;
    let edge = Node::join_by(own.unwrap(), info.clone(), 0, 0, None)
        .await
        .unwrap();
    edge.claim("class", "teacher", "ann").await.unwrap();

    let other = client(&controller.grpc, &ca, Some((&ca, "sg-edge"))).await;
    let mut other = other.unwrap();
    let result = Node::join_by(other.clone(), info.clone(), 0, 0, None).await;
    let result = result.err().expect("refused");
    assert_eq!(result.code(), Code::PermissionDenied);
    assert!(result.message().contains("hk-edge"), "{result}");
    let request = longspan_proto::control::ClaimRequest {
        proposal: None,
        session: edge.session,
        connection: 0,
        edge: "hk-edge".into(),
        tenant: "default".into(),
        room: "class".into(),
        stream: "teacher".into(),
        identity: "ann".into(),
    };
    let result = within("a claim", other.claim(request)).await.unwrap_err();
    assert_eq!(result.code(), Code::PermissionDenied, "{result}");

    // Without a certificate of this authority no call is possible.
    for id in [None, Some((&stranger, "hk-edge"))] {
        if let Some(client) = client(&controller.grpc, &ca, id).await {
            let result = Node::join_by(client, info.clone(), 0, 0, None).await;
            let result = result.err().expect("refused");
            assert_ne!(result.code(), Code::Ok);
        }
    }
}

/// Connects, and reads the controller's first bytes, which follow its tickets.
fn handshake(config: &Arc<ClientConfig>, address: &str) -> io::Result<Option<HandshakeKind>> {
    let session = ClientConnection::new(config.clone(), "controller-1".try_into().unwrap());
    let mut stream = StreamOwned::new(session.unwrap(), TcpStream::connect(address)?);
    stream.read_exact(&mut [0])?;
    Ok(stream.conn.handshake_kind())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tls_session_is_resumed_until_the_nodes_certificate_expires() {
    let ca = Ca::default();
    let tls = |(cert, key): (String, String)| Tls {
        ca: ca.pem().into(),
        cert: cert.into(),
        key: key.into(),
    };
    let own = tls(issue(&ca, "controller-1"));
    let controller = Running::embedded_with(|config| config.tls = Some(own)).await;
    let address = controller.grpc.rsplit('/').next().unwrap();

    let mut params = CertificateParams::default();
    let expires = longspan_clock::unix_time() + Duration::from_secs(8);
    params.not_after = rcgen::date_time_ymd(1970, 1, 1) + expires;
    let node = tls(ca.issue(&params));
    let certificate = longspan_tls::Certificate::new(&node.cert, &node.key).unwrap();
    let config = crate::grpc::client_config(&node, certificate).unwrap();
    assert_eq!(
        handshake(&config, address).unwrap(),
        Some(HandshakeKind::Full)
    );
    assert_eq!(
        handshake(&config, address).unwrap(),
        Some(HandshakeKind::Resumed)
    );
    eventually("it is refused", async || {
        handshake(&config, address).is_err()
    })
    .await;
}
