//! TURN on the HTTPS port: credentials belong to a session, and allocations are limited.

use aws_lc_rs::hmac;
use longspan_edge::Limits;
use longspan_tests::eventually;
use md5::{Digest, Md5};
use serde_json::json;
use str0m::ice::{StunMessage, StunMessageBuilder, TransId};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::client::TlsStream;

use super::{
    backbone::{Backbone, CLOSE_DEADLINE},
    client::{post, request, token},
    expiry::ending_in,
    secure::{Identity, connect, edge_with, identity},
    webrtc::{OFFER, offer},
};

/// A WHEP session, with what its `Link` header says.
#[derive(Clone)]
struct Session {
    path: String,
    username: String,
    password: String,
}

async fn open(edge: &Backbone, token: &str) -> Session {
    let path = format!("/whep/math/teacher?token={token}");
    let answer = post(edge, &path, "application/sdp", OFFER).await;
    let port = edge.addresses.https.unwrap().port();
    let link = format!("link: <turns:localhost:{port}?transport=tcp>; rel=\"ice-server\"");
    let (_, rest) = answer.head.split_once(&link).expect(&answer.head);
    let quoted: Vec<&str> = rest.split('"').collect();
    let location = answer.location();
    Session {
        path: location[location.find("/whep").unwrap()..].to_owned(),
        username: quoted[1].to_owned(),
        password: quoted[3].to_owned(),
    }
}

fn hmac_sha1(key: &[u8], parts: &[&[u8]]) -> [u8; 20] {
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, key);
    hmac::sign(&key, &parts.concat())
        .as_ref()
        .try_into()
        .unwrap()
}

async fn exchange(
    tls: &mut TlsStream<TcpStream>,
    request: StunMessage<'_>,
    key: Option<&[u8]>,
) -> Vec<u8> {
    let mut bytes = vec![0; 512];
    let len = request.to_bytes(key, &mut bytes, hmac_sha1).unwrap();
    tls.write_all(&bytes[..len]).await.unwrap();
    tls.read_exact(&mut bytes[..20]).await.unwrap();
    bytes.truncate(20 + usize::from(u16::from_be_bytes([bytes[2], bytes[3]])));
    tls.read_exact(&mut bytes[20..]).await.unwrap();
    bytes
}

/// The connection with its allocation, or the error code.
async fn allocate(
    edge: &Backbone,
    identity: &Identity,
    session: &Session,
) -> Result<TlsStream<TcpStream>, u16> {
    let mut tls = connect(edge, identity, "stun.turn").await;
    let request = StunMessageBuilder::new().allocate().request();
    let challenge = exchange(&mut tls, request.clone().build(TransId::new()), None).await;
    let challenge = StunMessage::parse(&challenge).unwrap();
    let (realm, nonce) = (challenge.realm().unwrap(), challenge.nonce().unwrap());
    let key = Md5::digest(format!("{}:{realm}:{}", session.username, session.password));
    let request = request
        .username(&session.username)
        .realm(realm)
        .nonce(nonce);
    let response = exchange(&mut tls, request.build(TransId::new()), Some(&key[..])).await;
    match StunMessage::parse(&response).unwrap().error_code() {
        Some((code, _)) => Err(code),
        None => Ok(tls),
    }
}

async fn is_closed(mut tls: TlsStream<TcpStream>) -> bool {
    let read = timeout(CLOSE_DEADLINE, tls.read(&mut [0])).await;
    matches!(read, Ok(Ok(0) | Err(_)))
}

#[tokio::test(flavor = "multi_thread")]
async fn allocations_are_limited_and_end_with_their_session() {
    let (identity, mut limits) = (identity(), Limits::default());
    (limits.turn.allocations, limits.turn.per_user) = (2, 1);
    let (edge, _folder) = edge_with(&identity, limits).await;
    let allocate = async |session: &Session| allocate(&edge, &identity, session).await;
    let open = async |user| open(&edge, &token(user, json!({}))).await;
    let (anna, ben, carl) = (open("anna").await, open("ben").await, open("carl").await);
    let mixed = Session {
        password: ben.password.clone(),
        ..anna.clone()
    };
    assert_eq!(allocate(&mixed).await.err(), Some(401));
    let annas = allocate(&anna).await.unwrap();
    assert_eq!(allocate(&open("anna").await).await.err(), Some(486));
    let _bens = allocate(&ben).await.unwrap();
    assert_eq!(allocate(&carl).await.err(), Some(508));

    assert_eq!(request(&edge, "DELETE", &anna.path, "").await.status, 200);
    assert!(is_closed(annas).await);
    assert_eq!(allocate(&anna).await.err(), Some(403));
    allocate(&carl).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_end_with_the_users_access() {
    let identity = identity();
    let (edge, _folder) = edge_with(&identity, Limits::default()).await;
    // Neither client connects. If that ended the sessions, the first one would end first.
    let lasting = open(&edge, &token("ben", json!({}))).await;
    let ending = open(&edge, &ending_in(3)).await;
    eventually("the credentials end", async || {
        allocate(&edge, &identity, &ending).await.err() == Some(403)
    })
    .await;
    allocate(&edge, &identity, &lasting).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edge_without_tls_or_allocations_offers_no_turn_server() {
    let mut limits = Limits::default();
    limits.turn.allocations = 0;
    for edge in [
        Backbone::open().await,
        edge_with(&identity(), limits).await.0,
    ] {
        let answer = offer(&edge).await;
        assert!(answer.status == 201 && !answer.headers.contains("ice-server"));
    }
}
