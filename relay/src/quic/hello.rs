//! The hellos, the first messages on the dialer's first bidirectional stream (WIRE.md, "Connections").

use std::sync::Arc;

use bytes::BytesMut;
use longspan_proto::{
    ids::{BootId, NodeId, Region},
    release_0_9,
    wire::{FEATURE_LANES, Hello, IS_LANE, MAX_MESSAGE, Message, Role, call::MessageReader},
};
use longspan_tls::PeerCertificate;
use quinn::{Connection, RecvStream, SendStream};
use rustls::pki_types::CertificateDer;

use super::{lanes, limits, refusal::Refusal, worker::Worker};
use crate::{config::Config, peer::Peer, shared::Shared, tls};

/// The control stream after the hellos. `reader` may already hold later messages.
pub(crate) struct Greeted {
    pub send: SendStream,
    pub recv: RecvStream,
    pub reader: MessageReader,
    pub node: NodeId,
    pub role: Role,
    pub boot: BootId,
    pub features: u64,
    pub region: Region,
    pub certificate: PeerCertificate,
    /// Of a lane: the first connection of its link.
    pub primary: Option<Arc<Peer>>,
}

fn own_hello(config: &Config, is_lane: bool) -> Message {
    let accepts_lanes = config.hooks.socket.is_none();
    let lanes = if accepts_lanes { FEATURE_LANES } else { 0 };
    let lane = if is_lane { IS_LANE } else { 0 };
    Message::Hello(Hello {
        version: limits::VERSION,
        min_version: limits::MIN_VERSION,
        features: release_0_9::LINK_FEATURES | lanes | lane,
        node: config.node.clone(),
        role: config.role,
        boot: config.boot,
        region: config.region.clone(),
    })
}

async fn send_hello(send: &mut SendStream, config: &Config, is_lane: bool) -> Result<(), Refusal> {
    let mut out = BytesMut::new();
    own_hello(config, is_lane).encode(&mut out);
    send.write_chunk(out.freeze())
        .await
        .map_err(|e| Refusal::Lost(format!("cannot send hello: {e}")))
}

/// Exchanges hellos with a node that this one dialed.
pub(crate) async fn dialer(
    conn: &Connection,
    config: &Config,
    expected: &NodeId,
    primary: Option<Arc<Peer>>,
) -> Result<Greeted, Refusal> {
    let (mut send, recv) = conn.open_bi().await?;
    send_hello(&mut send, config, primary.is_some()).await?;
    let greeted = receive_hello(conn, config, send, recv).await?;
    if greeted.node != *expected {
        return Err(Refusal::Identity(format!(
            "dialed {expected}, but {} responded",
            greeted.node
        )));
    }
    if primary
        .as_ref()
        .is_some_and(|primary| primary.boot != greeted.boot)
    {
        return Err(Refusal::Lost("the node has restarted".into()));
    }
    Ok(Greeted { primary, ..greeted })
}

/// Exchanges hellos with a node that dialed this one.
pub(crate) async fn acceptor(
    conn: &Connection,
    shared: &Shared,
    worker: &Worker,
) -> Result<Greeted, Refusal> {
    let config = &shared.config;
    let (send, recv) = conn.accept_bi().await?;
    let mut greeted = receive_hello(conn, config, send, recv).await?;
    // Before the answer, after which the dialer requests tracks over it.
    if greeted.features & IS_LANE != 0 {
        greeted.primary = Some(lanes::admit(shared, worker, &greeted.node, greeted.boot)?);
    }
    send_hello(&mut greeted.send, config, false).await?;
    Ok(greeted)
}

async fn receive_hello(
    conn: &Connection,
    config: &Config,
    send: SendStream,
    mut recv: RecvStream,
) -> Result<Greeted, Refusal> {
    let mut reader = MessageReader::new("control message", MAX_MESSAGE);
    let first = loop {
        match reader.poll() {
            Ok(Some(message)) => break message,
            Ok(None) => {}
            Err(e) => return Err(Refusal::Protocol(format!("invalid first message: {e}"))),
        }
        match recv.read_chunk(MAX_MESSAGE, true).await {
            Ok(Some(chunk)) => reader.push(&chunk.bytes),
            Ok(None) => return Err(Refusal::Protocol("it sent no hello".into())),
            Err(quinn::ReadError::ConnectionLost(e)) => return Err(e.into()),
            Err(e) => return Err(Refusal::Lost(e.to_string())),
        }
    };
    let hello = match Message::decode(first) {
        Ok(Some(Message::Hello(hello))) => hello,
        Ok(_) => return Err(Refusal::Protocol("its first message is not a hello".into())),
        Err(e) => return Err(Refusal::Protocol(format!("invalid hello: {e}"))),
    };
    let certificate = check(conn, config, &hello)?;
    Ok(Greeted {
        send,
        recv,
        reader,
        node: hello.node,
        role: hello.role,
        boot: hello.boot,
        features: hello.features,
        region: hello.region,
        certificate,
        primary: None,
    })
}

fn check(conn: &Connection, config: &Config, hello: &Hello) -> Result<PeerCertificate, Refusal> {
    if hello.min_version > limits::VERSION || hello.version < limits::MIN_VERSION {
        return Err(Refusal::Version {
            theirs: hello.version,
            theirs_min: hello.min_version,
            ours: limits::VERSION,
            ours_min: limits::MIN_VERSION,
        });
    }
    let identity = conn
        .peer_identity()
        .and_then(|any| any.downcast::<Vec<CertificateDer<'static>>>().ok())
        .filter(|chain| !chain.is_empty())
        .ok_or_else(|| Refusal::Certificate("no certificate".into()))?;
    tls::verify_name(&identity[0], &hello.node).map_err(|why| Refusal::Name {
        node: hello.node.clone(),
        why,
    })?;
    let certificate = PeerCertificate::read(&identity[0])
        .map_err(|error| Refusal::Certificate(error.to_string()))?;
    let role = match hello.role {
        Role::Relay => longspan_tls::Role::Relay,
        Role::Edge => longspan_tls::Role::Edge,
    };
    certificate.check_role(role).map_err(|why| Refusal::Name {
        node: hello.node.clone(),
        why,
    })?;
    if hello.node == config.node {
        return Err(Refusal::Identity(format!(
            "the peer is also named {}: this node dialed itself, or two nodes share a name",
            hello.node
        )));
    }
    if hello.role == Role::Edge && config.role == Role::Edge {
        return Err(Refusal::Identity(
            "edges do not connect to each other".into(),
        ));
    }
    Ok(certificate)
}
