//! Accepts connections from nodes that dial this one.

use std::sync::Arc;

use longspan_task::essential;
use tokio::{sync::Semaphore, task::JoinSet};
use tokio_util::task::TaskTracker;

use super::{
    hello, limits, peer,
    refusal::{Refusal, refuse},
};
use crate::shared::Shared;

/// Accepts connections for as long as it is polled.
pub(crate) async fn accept(shared: Arc<Shared>, tasks: TaskTracker) {
    let handshakes = Arc::new(Semaphore::new(shared.config.limits.handshakes));
    let workers = shared.endpoint.workers.iter();
    let accepting = workers.map(|worker| {
        let (quic, handshakes) = (worker.quic.clone(), handshakes.clone());
        let accepting = accept_at(quic, handshakes, shared.clone(), tasks.clone());
        essential("QUIC listener", accepting)
    });
    let mut accepting: JoinSet<()> = accepting.collect();
    while accepting.join_next().await.is_some() {}
}

async fn accept_at(
    quic: quinn::Endpoint,
    handshakes: Arc<Semaphore>,
    shared: Arc<Shared>,
    tasks: TaskTracker,
) {
    let limit = shared.config.limits.handshakes;
    while let Some(incoming) = quic.accept().await {
        if handshakes.available_permits() <= limit / 2 && !incoming.remote_address_validated() {
            // It fails only for a validated address.
            let _ = incoming.retry();
            continue;
        }
        let Ok(handshake) = handshakes.clone().try_acquire_owned() else {
            let why = format!("the limit of {limit} concurrent handshakes is reached");
            Refusal::Limit(why).log(incoming.remote_address());
            incoming.refuse();
            continue;
        };
        let (shared, tracker) = (shared.clone(), tasks.clone());
        tasks.spawn(async move {
            let _under_way = handshake;
            let address = incoming.remote_address();
            let greet = async {
                let conn = incoming.accept()?.await?;
                let greeted = hello::acceptor(&conn, &shared.config).await;
                Ok::<_, Refusal>((conn, greeted))
            };
            match tokio::time::timeout(limits::HANDSHAKE, greet).await {
                Ok(Ok((conn, greeted))) => {
                    let begun = greeted
                        .and_then(|g| peer::begin(&shared, &tracker, conn.clone(), g, false));
                    if let Err(refusal) = begun {
                        refuse(&conn, &refusal);
                    }
                }
                Ok(Err(refusal)) => refusal.log(address),
                // Dropping the unfinished connection closes it.
                Err(_) => Refusal::Timeout(limits::HANDSHAKE).log(address),
            }
        });
    }
}
