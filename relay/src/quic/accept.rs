//! Accepts connections from nodes that dial this one.

use std::{net::SocketAddr, sync::Arc};

use longspan_task::essential;
use longspan_tls::Listener;
use tokio::{sync::Semaphore, task::JoinSet};
use tokio_util::task::TaskTracker;

use super::{
    hello, limits, peer,
    refusal::{Refusal, refuse},
    tcp,
    worker::Worker,
};
use crate::shared::Shared;

/// Accepts connections for as long as it is polled.
pub(crate) async fn accept(shared: Arc<Shared>, tasks: TaskTracker) {
    let handshakes = Arc::new(Semaphore::new(shared.config.limits.handshakes));
    let mut accepting = JoinSet::new();
    for (index, port) in shared.endpoint.ports.iter().enumerate() {
        for worker in &port.workers {
            let udp = accept_udp(
                worker.clone(),
                handshakes.clone(),
                shared.clone(),
                tasks.clone(),
            );
            accepting.spawn(essential("QUIC listener", udp));
        }
        if let Some(listener) = port.listener.lock().take() {
            let listener = Listener::new(listener, shared.endpoint.tcp.server.clone());
            let tcp = accept_tcp(
                listener,
                index,
                handshakes.clone(),
                shared.clone(),
                tasks.clone(),
            );
            accepting.spawn(essential("TCP listener", tcp));
        }
    }
    while accepting.join_next().await.is_some() {}
}

async fn accept_udp(
    worker: Arc<Worker>,
    handshakes: Arc<Semaphore>,
    shared: Arc<Shared>,
    tasks: TaskTracker,
) {
    let limit = shared.config.limits.handshakes;
    while let Some(incoming) = worker.quic.accept().await {
        if handshakes.available_permits() <= limit / 2 && !incoming.remote_address_validated() {
            // It fails only for a validated address.
            let _ = incoming.retry();
            continue;
        }
        let address = incoming.remote_address();
        let Ok(handshake) = handshakes.clone().try_acquire_owned() else {
            too_many(&shared, address);
            incoming.refuse();
            continue;
        };
        let (shared, tracker, worker) = (shared.clone(), tasks.clone(), worker.clone());
        tasks.spawn(async move {
            let _under_way = handshake;
            greet(&shared, &tracker, &worker, address, async {
                Some(incoming)
            })
            .await;
        });
    }
}

async fn accept_tcp(
    mut listener: Listener,
    port: usize,
    handshakes: Arc<Semaphore>,
    shared: Arc<Shared>,
    tasks: TaskTracker,
) {
    let port = &shared.endpoint.ports[port];
    while let Some(stream) = listener.next().await {
        let Ok(address) = stream.get_ref().0.peer_addr() else {
            continue;
        };
        let Ok(handshake) = handshakes.clone().try_acquire_owned() else {
            too_many(&shared, address);
            continue;
        };
        let socket = tcp::Socket::start(stream.into(), &port.worker(address).thread.runtime);
        let worker = match socket.and_then(|socket| shared.endpoint.over_tcp(port, socket, true)) {
            Ok(worker) => worker,
            Err(error) => {
                Refusal::Protocol(error.to_string()).log(address);
                continue;
            }
        };
        let (shared, tracker) = (shared.clone(), tasks.clone());
        tasks.spawn(async move {
            let _under_way = handshake;
            let greeting = greet(&shared, &tracker, &worker, address, worker.quic.accept());
            tokio::select! {
                () = greeting => worker.quic.set_server_config(None),
                () = worker.broken.cancelled() => {}
                () = shared.stop.cancelled() => {}
            }
        });
    }
}

fn too_many(shared: &Shared, address: SocketAddr) {
    let limit = shared.config.limits.handshakes;
    Refusal::Limit(format!(
        "the limit of {limit} concurrent handshakes is reached"
    ))
    .log(address);
}

async fn greet(
    shared: &Arc<Shared>,
    tasks: &TaskTracker,
    worker: &Arc<Worker>,
    address: SocketAddr,
    incoming: impl Future<Output = Option<quinn::Incoming>>,
) {
    let greet = async {
        let incoming = incoming
            .await
            .ok_or(quinn::ConnectionError::LocallyClosed)?;
        let conn = incoming.accept()?.await?;
        let greeted = hello::acceptor(&conn, shared, worker).await;
        Ok::<_, Refusal>((conn, greeted))
    };
    match tokio::time::timeout(limits::HANDSHAKE, greet).await {
        Ok(Ok((conn, greeted))) => {
            let begun = greeted
                .and_then(|g| peer::begin(shared, tasks, worker, conn.clone(), g, false, None));
            if let Err(refusal) = begun {
                refuse(&conn, &refusal);
            }
        }
        Ok(Err(refusal)) => refusal.log(address),
        // Dropping the unfinished connection closes it.
        Err(_) => Refusal::Timeout(limits::HANDSHAKE).log(address),
    }
}
