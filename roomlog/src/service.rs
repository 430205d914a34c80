//! Accepts the calls `publish`, `state` and `move` (WIRE.md, "Room calls") of a relay.

use std::sync::Arc;

use longspan_proto::wire::call::{Status, Verb};
use longspan_relay::node::Handle;
use tokio_util::task::TaskTracker;

use super::{calls::RoomCalls, host::handle::HostHandle};

/// Most concurrent calls: one for each edge and room, and short ones for states. Further ones are answered `busy`.
// limit: room calls | node: share | The edge is answered `busy`, and tries again
const MAX_CALLS: usize = 16_384;

/// Serves calls until the node stops. Once per node. `host`: `None` if the relay stores no groups.
pub(crate) async fn run(node: Handle, host: Option<Arc<HostHandle>>) {
    let stopping = node.stopping();
    let calls = host.map(|host| Arc::new(RoomCalls::new(host)));
    let mut publish = node.serve(Verb::Publish);
    let mut state = node.serve(Verb::State);
    let mut transfer = node.serve(Verb::Move);
    let directory = node.directory();
    let permits = node.pools().add("room calls", MAX_CALLS);
    let tasks = TaskTracker::new();
    loop {
        let call = tokio::select! {
            () = stopping.cancelled() => break,
            Some(call) = publish.recv() => call,
            Some(call) = state.recv() => call,
            Some(call) = transfer.recv() => call,
        };
        let permit = permits.take(&call.open().room.tenant, None);
        let (calls, stopping) = (calls.clone(), stopping.clone());
        let directory = directory.clone();
        tasks.spawn(async move {
            let Some(_permit) = permit else {
                let why = format!("the limit of {MAX_CALLS} concurrent calls is reached");
                return call.refuse(Status::Busy, &why).await;
            };
            let Some(calls) = calls else {
                let group = call.open().group;
                let why = format!("this node is not a member of group {group}");
                return call.refuse(Status::Unavailable, &why).await;
            };
            let serve = async {
                match call.open().verb {
                    Verb::Move => calls.receive_room(call, &directory).await,
                    _ => calls.serve(call).await,
                }
            };
            tokio::select! {
                () = stopping.cancelled() => {}
                served = serve => if let Err(error) = served {
                    tracing::debug!(%error, "room call ended");
                }
            }
        });
    }
    tasks.close();
    tasks.wait().await;
}
