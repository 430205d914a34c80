//! Connections to controllers through the mesh, for a node that has no direct one (WIRE.md, "Tunnels"). Relays only carry
//! the bytes: TLS ends at the node and at the controller.

use std::{collections::BTreeSet, io, pin::pin, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use longspan_proto::{
    ids::NodeId,
    wire::{
        MAX_PATH, Priority, Role,
        tunnel::{OPENED, Tunnel},
    },
};
use quinn::SendStream;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream},
    task::JoinSet,
    time::{sleep, timeout},
};
use tonic::transport::Channel;

use crate::{
    config::Io,
    forward::urgency,
    peer::Peer,
    quic::{
        limits::stream,
        protected::{Receiver, Sender},
    },
    shared::Shared,
};

/// A direct connection has this long before tunnels are tried beside it.
const HEAD_START: Duration = Duration::from_millis(1_500);
/// Relays that are asked, and the time between two of them.
const CANDIDATES: usize = 8;
const NEXT_CANDIDATE: Duration = Duration::from_millis(200);
/// How long a relay may take to open a tunnel.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes that are copied at once, and that wait in each direction.
const CHUNK: usize = 16 << 10;

/// A connection to a controller.
#[derive(Clone)]
pub(crate) struct Connection {
    pub channel: Channel,
    /// The neighbour that it leads through; `None`: it is direct.
    pub via: Option<NodeId>,
}

/// Connects directly, or through a neighbour if that works first. The error is that of the direct attempt.
pub(crate) async fn connect(shared: &Arc<Shared>, url: &str) -> Result<Connection, String> {
    let client = &shared.control;
    let mut direct = pin!(async {
        let channel = client.controllers.connect(url).await?;
        Ok::<_, String>(Connection { channel, via: None })
    });
    let head_start = match client.via() {
        None => client.controllers.pace().timeout(HEAD_START),
        Some(_) => Duration::ZERO,
    };
    let mut tunnelled = pin!(through_mesh(shared, url));
    let failed = match timeout(head_start, &mut direct).await {
        Ok(result) => result,
        Err(_) => tokio::select! {
            result = &mut direct => result,
            result = &mut tunnelled => return match result {
                Some(connection) => Ok(connection),
                None => direct.await,
            },
        },
    };
    match failed {
        Ok(connection) => Ok(connection),
        Err(why) => tunnelled.await.ok_or(why),
    }
}

async fn through_mesh(shared: &Arc<Shared>, url: &str) -> Option<Connection> {
    // Without TLS a relay could read and change the session.
    if !url.starts_with("https://") {
        return None;
    }
    let mut relays = shared.peers.neighbours();
    relays.retain(|peer| peer.role == Role::Relay && peer.works());
    relays.sort_by_cached_key(|peer| peer.conn.rtt());
    // Relays of one region are usually cut off together, so the nearest of each region come first.
    let mut regions = BTreeSet::new();
    let (first, others): (Vec<_>, Vec<_>) = relays
        .into_iter()
        .partition(|peer| regions.insert(peer.region.clone()));

    let mut attempts = JoinSet::new();
    for (place, relay) in (0..).zip(first.into_iter().chain(others).take(CANDIDATES)) {
        let (shared, url) = (shared.clone(), url.to_owned());
        attempts.spawn(async move {
            sleep(place * NEXT_CANDIDATE).await;
            let crossed = vec![shared.config.node.clone()];
            let stream = open(
                &relay,
                Tunnel {
                    url: url.clone(),
                    crossed,
                },
            )
            .await
            .ok()?;
            let channel = shared
                .control
                .controllers
                .connect_over(&url, Box::new(stream))
                .await
                .ok()?;
            let via = Some(relay.node.clone());
            Some(Connection { channel, via })
        });
    }
    while let Some(attempt) = attempts.join_next().await {
        if let Ok(Some(connection)) = attempt {
            return Some(connection);
        }
    }
    None
}

async fn open(relay: &Arc<Peer>, tunnel: Tunnel) -> io::Result<DuplexStream> {
    let opening = async {
        let (send, recv) = relay.conn.open_bi().await?;
        let (mut send, recv) = (sender(send), Receiver::new(recv, relay.repair.clone(), 0));
        let mut opening = BytesMut::new();
        tunnel.encode(&mut opening);
        send.write(opening.freeze()).await?;
        let (mut near, far) = tokio::io::duplex(CHUNK);
        tokio::spawn(copy(relay.clone(), send, recv, far));
        match near.read_u8().await? {
            OPENED => Ok(near),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    };
    timeout(OPEN_TIMEOUT, opening).await?
}

/// Carries a neighbour's tunnel on the same route as this node's own session.
pub(crate) async fn serve(
    shared: &Shared,
    from: &Arc<Peer>,
    tunnel: Tunnel,
    send: SendStream,
    recv: Receiver,
) {
    let mut send = sender(send);
    match onward(shared, tunnel).await {
        Ok(stream) => {
            if send.write(Bytes::from_static(&[OPENED])).await.is_ok() {
                copy(from.clone(), send, recv, stream).await;
            }
        }
        Err(error) => {
            tracing::debug!(peer = %from.node, %error, "tunnel to a controller refused");
            send.reset(stream::UNWANTED);
        }
    }
}

async fn onward(shared: &Shared, mut tunnel: Tunnel) -> io::Result<Box<dyn Io>> {
    let (client, config) = (&shared.control, &shared.config);
    let refused = |why: &str| Err(io::Error::other(why));
    // A neighbour must not reach anything else from here.
    if config.role != Role::Relay
        || !tunnel.url.starts_with("https://")
        || !client.controllers.all().contains(&tunnel.url)
    {
        return refused("it is not for a known controller");
    }
    client.state().map_err(io::Error::other)?;
    let Some(via) = client.via() else {
        return client.controllers.dial(&tunnel.url).await;
    };
    tunnel.crossed.push(config.node.clone());
    match shared.peers.get(&via) {
        Some(next) if !tunnel.crossed.contains(&via) && tunnel.crossed.len() <= MAX_PATH => {
            Ok(Box::new(open(&next, tunnel).await?))
        }
        _ => refused("it would be a loop"),
    }
}

fn sender(stream: SendStream) -> Sender {
    let _ = stream.set_priority(urgency(Priority::State, 0));
    Sender::new(stream, None)
}

/// Copies in both directions until one ends or the link is down.
async fn copy(peer: Arc<Peer>, mut send: Sender, mut recv: Receiver, stream: impl Io) {
    let (mut reader, mut writer) = tokio::io::split(stream);
    let outwards = async {
        let mut buffer = BytesMut::with_capacity(CHUNK);
        while reader.read_buf(&mut buffer).await? > 0 {
            send.write(buffer.split().freeze()).await?;
            buffer.reserve(CHUNK / 4);
        }
        io::Result::Ok(())
    };
    let inwards = async {
        while let Some(chunk) = recv.read(CHUNK).await? {
            writer.write_all(&chunk).await?;
        }
        io::Result::Ok(())
    };
    tokio::select! {
        _ = outwards => {}
        _ = inwards => {}
        () = peer.link.down() => {}
    }
}
