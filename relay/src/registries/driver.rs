//! Carries out the core's outputs.

use std::{collections::HashMap, hash::Hash, sync::Arc, time::Duration};

use longspan_autonomy::{Input, Output};
use longspan_proto::{
    ids::NodeId,
    wire::{Role, call::Verb},
};
use parking_lot::Mutex;
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{calls, requests};
use crate::shared::Shared;

/// How often the snapshot's age is saved while nothing changes.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// The pause after saving is this multiple of the time that it took, up to [`MAX_SAVE_PAUSE`].
const SAVE_PAUSE_FACTOR: u32 = 20;
const MAX_SAVE_PAUSE: Duration = Duration::from_secs(2);

/// Never returns.
pub(crate) async fn run(shared: Arc<Shared>) {
    let (hub, clock) = (&shared.autonomy, shared.engine.clock());
    let (mut directory, mut peers) = (shared.directory.subscribe(), shared.peers.changes());
    let is_edge = shared.config.role == Role::Edge;
    let mut incoming = shared.served.serve(Verb::Register);
    let (mut tasks, mut called) = (JoinSet::new(), HashMap::new());
    let nodes_changed = || {
        let directory = shared.directory.borrow().clone();
        let mut attached = shared.attached();
        attached.sort_by_key(|relay| {
            shared
                .peers
                .get(relay)
                .is_none_or(|peer| peer.link.is_down())
        });
        hub.handle(Input::Nodes(directory, attached));
    };
    directory.mark_changed();
    if is_edge {
        incoming.close();
    }
    loop {
        let (outputs, due) = hub.view(|core, now| {
            (
                Vec::from_iter(std::iter::from_fn(|| core.poll_output(now))),
                core.poll_timeout(),
            )
        });
        for output in outputs {
            carry_out(&shared, &mut tasks, &mut called, output);
        }
        tokio::select! {
            () = hub.changed.notified() => {}
            () = shared.rooms.touched.notified() => {}
            () = sleep_until(clock.instant(due.unwrap_or_default())), if due.is_some() => {}
            Ok(()) = directory.changed(), if is_edge => nodes_changed(),
            Ok(()) = peers.changed(), if is_edge => nodes_changed(),
            Some(call) = incoming.recv() => drop(tasks.spawn(calls::serve(shared.clone(), call))),
            Some(_) = tasks.join_next() => {}
        }
    }
}

fn carry_out(
    shared: &Arc<Shared>,
    tasks: &mut JoinSet<()>,
    called: &mut HashMap<NodeId, DropGuard>,
    output: Output,
) {
    let (hub, shared) = (&shared.autonomy, shared.clone());
    match output {
        Output::Registries(wanted) => {
            called.retain(|registry, _| wanted.contains(registry));
            hub.registries
                .lock()
                .retain(|registry, _| wanted.contains(registry));
            for registry in wanted {
                called.entry(registry.clone()).or_insert_with(|| {
                    let end = CancellationToken::new();
                    tasks.spawn(calls::keep(shared.clone(), registry, end.clone()));
                    end.drop_guard()
                });
            }
        }
        Output::ToRegistry(registry, message) => enqueue(
            &hub.registries,
            &registry,
            (requests::encode(*message), None),
        ),
        Output::ToEdge(call, message) => enqueue(&hub.edges, &call, message),
        Output::Claimed(id, result) => {
            if let Some(publisher) = hub.claims.lock().remove(&id) {
                let _ = publisher.send(result);
            }
        }
        Output::Propose(id, claimant, proposal) => {
            tasks.spawn(async move {
                let answer = shared
                    .control
                    .send_claim(&shared.config.node, &claimant, proposal)
                    .await;
                shared.autonomy.handle(Input::Answered(id, answer));
            });
        }
        Output::Release(room, stream, generation) => {
            drop(tasks.spawn(requests::release(shared, room, stream, generation)))
        }
        Output::Record(actions) => {
            tasks.spawn(async move {
                let recorded = requests::record(&shared, actions, false).await;
                let recorded =
                    recorded.inspect_err(|why| tracing::debug!(%why, "cannot record room actions"));
                shared.autonomy.handle(Input::Recorded(recorded.is_ok()));
            });
        }
        Output::Room(room, true) => shared.apply_policy(&room),
        Output::Room(_, false) => {}
        Output::Routes => shared.update_routes(),
        Output::Save => hub.unsaved.notify_one(),
    }
}

/// Ends a call whose queue is full.
fn enqueue<K: Eq + Hash, T>(queues: &Mutex<HashMap<K, mpsc::Sender<T>>>, to: &K, message: T) {
    let mut queues = queues.lock();
    if queues
        .get(to)
        .is_some_and(|queue| queue.try_send(message).is_err())
    {
        queues.remove(to);
    }
}

/// Keeps the disk up to date until the node has stopped.
pub(crate) async fn keep_saved(shared: Arc<Shared>) {
    let mut pause = Duration::ZERO;
    loop {
        let due = async {
            sleep(pause).await;
            let _ = timeout(SAVE_INTERVAL, shared.autonomy.unsaved.notified()).await;
        };
        let is_last = shared.stop.run_until_cancelled(due).await.is_none();
        let began = Instant::now();
        let failure = match shared.autonomy.knowledge().age {
            Some(_) => requests::save(&shared).await.err(),
            None => None,
        };
        pause = (began.elapsed() * SAVE_PAUSE_FACTOR).min(MAX_SAVE_PAUSE);
        if failure.is_some() {
            pause = MAX_SAVE_PAUSE;
            shared.autonomy.unsaved.notify_one();
        }
        shared.set_warning(
            "snapshot",
            failure.map(|why| {
                format!("cannot save the snapshot, so a restart needs a controller: {why}")
            }),
        );
        if is_last {
            return;
        }
    }
}
