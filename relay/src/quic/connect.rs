//! One attempt to connect to a neighbour: resolves its names, dials its addresses, and exchanges hellos with the first
//! that answers.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use longspan_proto::ids::{Net, NodeId};
use quinn::Connection;
use tokio::{
    net::lookup_host,
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::task::TaskTracker;

use super::{
    hello, lane_dial, limits, peer,
    refusal::{Refusal, refuse},
    tcp,
    worker::Worker,
};
use crate::{dialer::Source, neighbours::Protocol, shared::Shared};

/// A resolver that does not answer must not hold up the other addresses for long.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// A connection that a node should have.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    pub node: NodeId,
    pub net: Net,
    pub protocol: Protocol,
}

/// The addresses of these `host:port` that a socket at `local` can reach, or why there are none.
pub(crate) async fn resolve(
    names: &[String],
    local: SocketAddr,
) -> Result<Vec<SocketAddr>, String> {
    let (mut addresses, mut why) = (Vec::new(), "it has no known address".to_owned());
    let serves = |to: &SocketAddr| {
        to.is_ipv4() == local.is_ipv4() || local.is_ipv6() && local.ip().is_unspecified()
    };
    for name in names {
        why = match timeout(LOOKUP_TIMEOUT, lookup_host(name)).await {
            Ok(Ok(found)) => {
                for address in found.filter(serves) {
                    if !addresses.contains(&address) {
                        addresses.push(address);
                    }
                }
                format!("{name} cannot be reached from {local}: the IP versions differ")
            }
            Ok(Err(error)) => format!("cannot resolve {name}: {error}"),
            Err(_) => format!("cannot resolve {name}: timed out"),
        };
    }
    (!addresses.is_empty()).then_some(addresses).ok_or(why)
}

/// Connects within `patience` after the names are resolved.
pub(super) async fn connect(
    shared: &Arc<Shared>,
    tasks: &TaskTracker,
    target: &Target,
    source: Source,
    patience: Duration,
) -> Result<(), String> {
    let replaced = shared.peers.on(&target.node, &target.net, target.protocol);
    let directory = shared.directory.borrow().clone();
    let info = directory
        .get(&target.node)
        .and_then(|node| node.on(&target.net));
    let port = shared
        .endpoint
        .port(&target.net)
        .ok_or("this node is not on the net")?;
    let names = info.map(|info| info.addresses).unwrap_or_default();
    let addresses = resolve(&names, port.config.listen).await?;

    let greet = async {
        let (worker, conn) = first_handshake(shared, target, source, &addresses).await?;
        let greeted = hello::dialer(&conn, &shared.config, &target.node, None).await;
        let begun = greeted
            .and_then(|g| peer::begin(shared, tasks, &worker, conn.clone(), g, true, replaced));
        let peer = begun.map_err(|refusal| {
            refuse(&conn, &refusal);
            format!("{}: {refusal}", conn.remote_address())
        })?;
        tasks.spawn(lane_dial::run(shared.clone(), tasks.clone(), peer));
        Ok(())
    };
    timeout(patience, greet).await.unwrap_or_else(|_| {
        let refusal = Refusal::Timeout(patience);
        if target.protocol == Protocol::Udp {
            refusal.count();
        }
        Err(format!("{}: {refusal}", names.join(", ")))
    })
}

async fn first_handshake(
    shared: &Arc<Shared>,
    target: &Target,
    source: Source,
    addresses: &[SocketAddr],
) -> Result<(Arc<Worker>, Connection), String> {
    let mut attempts = JoinSet::new();
    for (place, address) in (0..).zip(addresses.iter().copied()) {
        let (shared, target) = (shared.clone(), target.clone());
        attempts.spawn(async move {
            if place > 0 {
                sleep(place * limits::NEXT_ADDRESS).await;
            }
            let from = |is_new_port| handshake(&shared, &target, address, is_new_port);
            let result = match source {
                Source::Own => from(false).await,
                Source::New => from(true).await,
                Source::Both(delay) => tokio::select! {
                    biased;
                    own = from(false) => own,
                    Ok(connected) = async { sleep(delay).await; from(true).await } => Ok(connected),
                },
            };
            result.map_err(|why| format!("{address}: {why}"))
        });
    }
    let mut errors = Vec::new();
    while let Some(Ok(attempt)) = attempts.join_next().await {
        match attempt {
            Ok(connected) => return Ok(connected),
            Err(why) => errors.push(why),
        }
    }
    Err(errors.join("; "))
}

async fn handshake(
    shared: &Shared,
    target: &Target,
    address: SocketAddr,
    is_new_port: bool,
) -> Result<(Arc<Worker>, Connection), String> {
    let endpoint = &shared.endpoint;
    let port = endpoint
        .port(&target.net)
        .ok_or("this node is not on the net")?;
    let mut worker = port.worker(address).clone();
    if target.protocol == Protocol::Tcp {
        let stream = endpoint
            .tcp
            .connect(&port.config, address, &target.node)
            .await;
        let socket = stream.and_then(|stream| tcp::Socket::start(stream, &worker.thread.runtime));
        let over_tcp = socket.and_then(|socket| endpoint.over_tcp(port, socket, false));
        worker = over_tcp.map_err(|error| error.to_string())?;
    } else if is_new_port {
        worker = (endpoint.on_new_port(port, &worker.thread)).map_err(|error| error.to_string())?;
    }
    let sending = is_new_port.then(|| worker.broken.clone().drop_guard());
    let connecting = worker
        .quic
        .connect_with(endpoint.client.clone(), address, &target.node);
    match connecting.map_err(|error| error.to_string())?.await {
        Ok(conn) => {
            if let Some(sending) = sending {
                worker.send_until_idle(sending);
            }
            Ok((worker, conn))
        }
        Err(error) => {
            let refusal = Refusal::from(error);
            refusal.log(address);
            Err(refusal.to_string())
        }
    }
}
