//! Both ends of the call between an edge and a registry (WIRE.md, "Registries").

use std::{collections::VecDeque, ops::RangeInclusive, sync::Arc, time::Duration};

use bytes::Bytes;
use longspan_autonomy::Input;
use longspan_proto::{
    backoff::Backoff,
    control::{FromRegistry, ToRegistry, from_registry},
    ids::{Generation, NodeId, Room, RoomName, Tenant},
    patch::{LARGE, Patches},
    version::{CURRENT, Version},
    wire::call::{MAX_CALL_MESSAGE, Open, Verb},
};
use parking_lot::Mutex;
use prost::Message;
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::hub::{Hub, QUEUE, Request};
use crate::{
    calls::{
        call::{Call, IncomingCall},
        dial,
    },
    confinement::CONFINED,
    shared::Shared,
};

const RETRY: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(2);
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

/// Keeps a call to a registry until `end` is cancelled.
pub(super) async fn keep(shared: Arc<Shared>, registry: NodeId, end: CancellationToken) {
    let (mut backoff, mut peers) = (Backoff::default(), shared.peers.changes());
    let calling = async {
        loop {
            let routes = shared.derived_routes.borrow().clone();
            let paths = shared
                .autonomy
                .view(|core, _| core.paths(&routes, &registry));
            match dial::open(&shared, &registry, opening(&shared), paths).await {
                Ok(call) => {
                    backoff.reset();
                    register(&shared.autonomy, &registry, call).await;
                }
                Err(error) => tracing::debug!(%error, "cannot call a registry"),
            }
            let _ = timeout(backoff.next(RETRY, rand::random()), peers.changed()).await;
            // The routes follow a new neighbour.
            sleep(*RETRY.start()).await;
        }
    };
    end.run_until_cancelled(calling).await;
}

fn opening(shared: &Shared) -> Open {
    let directory = shared.directory.borrow().clone();
    let tenant = directory
        .tenant_edges
        .get(&shared.config.node)
        .and_then(|own| Tenant::new(&own.tenant).ok());
    Open {
        verb: Verb::Register,
        path: Vec::new(),
        crossed: Vec::new(),
        group: if tenant.is_some() { CONFINED } else { 0 },
        room: RoomName {
            tenant: tenant.unwrap_or_else(Tenant::default_tenant),
            room: Room::new("registry").expect("a constant of letters"),
        },
        generation: Generation::default(),
        ticket: Default::default(),
    }
}

async fn register(hub: &Hub, registry: &NodeId, call: Call) {
    let (mut sender, mut receiver) = call.split();
    let (queue, mut queued) = mpsc::channel::<Request>(QUEUE);
    hub.registries.lock().insert(registry.clone(), queue);
    hub.handle(Input::Registry(registry.clone(), true));
    hub.reached.notify_waiters();
    // Look-ups are answered in order.
    let waiting = Mutex::new(VecDeque::new());
    let send = async {
        while let Some((message, answer)) = queued.recv().await
            && !queued.is_closed()
        {
            waiting.lock().extend(answer);
            if sender.send(message).await.is_err() {
                break;
            }
        }
    };
    let receive = async {
        let mut patches = Patches::default();
        while let Ok(Some(message)) = receiver.recv().await
            && let Some(FromRegistry { message }) = decode(&mut patches, &message)
        {
            match message {
                Some(from_registry::Message::Room(room)) => {
                    hub.handle(Input::FromRegistry(registry.clone(), room.into()))
                }
                Some(from_registry::Message::Found(found)) => {
                    if let Some(answer) = waiting.lock().pop_front() {
                        let _ = answer.try_send(found);
                    }
                }
                // A message that only newer nodes know.
                None | Some(from_registry::Message::Patch(_)) => {}
            }
        }
    };
    tokio::select! {
        () = send => {}
        () = receive => {}
    }
    hub.registries.lock().remove(registry);
    hub.handle(Input::Registry(registry.clone(), false));
}

fn decode(patches: &mut Patches, encoded: &[u8]) -> Option<FromRegistry> {
    let received = FromRegistry::decode(encoded).ok()?;
    let Some(from_registry::Message::Patch(patch)) = &received.message else {
        return Some(received);
    };
    FromRegistry::decode(patches.apply(patch, MAX_CALL_MESSAGE).ok()?).ok()
}

/// A large message as a patch, if edges understand that.
fn patched(shared: &Shared, patches: &mut Patches, encoded: Bytes) -> Option<Bytes> {
    let version = || Version::from_wire(shared.directory.borrow().backbone_version);
    if encoded.len() < LARGE || version() < CURRENT {
        return Some(encoded);
    }
    let message = Some(from_registry::Message::Patch(patches.make(encoded).ok()?));
    Some(FromRegistry { message }.encode_to_vec().into())
}

/// Serves an edge's call until it ends.
pub(super) async fn serve(shared: Arc<Shared>, call: IncomingCall) {
    let (hub, open, id) = (
        &shared.autonomy,
        call.open().clone(),
        shared.engine.next_id(),
    );
    let (Some(edge), Ok(call)) = (open.crossed.first(), call.accept().await) else {
        return;
    };
    let (mut sender, mut receiver) = call.split();
    let (queue, mut queued) = mpsc::channel(QUEUE);
    hub.change(|core, now| {
        core.handle(
            now,
            Input::Called(
                id,
                edge.clone(),
                (open.group == CONFINED).then_some(open.room.tenant),
            ),
        );
        let mut edges = hub.edges.lock();
        edges.insert(id, queue);
        edges.retain(|call, _| core.has_call(*call));
    });
    let send = async {
        let mut patches = Patches::default();
        while let Some(message) = queued.recv().await
            && !queued.is_closed()
            && let Some(message) = patched(&shared, &mut patches, message)
        {
            // An edge that has stopped reading must not fill this relay's memory.
            if !matches!(
                timeout(SEND_TIMEOUT, sender.send(message)).await,
                Ok(Ok(()))
            ) {
                break;
            }
        }
    };
    let receive = async {
        while let Ok(Some(message)) = receiver.recv().await
            && let Ok(ToRegistry { message }) = ToRegistry::decode(&*message)
        {
            if let Some(message) = message {
                hub.handle(Input::FromEdge(id, message));
            }
        }
    };
    tokio::select! {
        () = send => {}
        () = receive => {}
    }
    hub.edges.lock().remove(&id);
    hub.handle(Input::CallEnded(id));
}
