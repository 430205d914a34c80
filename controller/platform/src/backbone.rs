//! How services reach the leader's loop: its state, and the nodes' sessions.

use std::{sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, FutureExt, join_all};
use longspan_api::{Applied, UnreachedEdge};
use longspan_core::state::{
    Keys, State,
    jobs::{RoomActivity, room_activity},
};
use longspan_proto::{
    control::{SnapshotEntry, answer::Reply, query},
    ids::{NodeId, RoomName},
};
use longspan_store::{self as store, Revision};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::timeout,
};

use crate::{Error, feed::Feed};

/// How long edges have to answer a poll, which is repeated. The farthest needs half a second.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// The same for a user's request, whose response reports them. It allows for a retransmission, or a busy machine.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the state may take to learn of a change from the store's watch.
const WATCH_TIMEOUT: Duration = Duration::from_secs(3);

/// Receives a node's reply to a query, or why there is none.
pub type Replier = oneshot::Sender<Result<Reply, String>>;

/// Reads the state.
pub type View = Box<dyn FnOnce(&State) + Send>;

/// A request to the loop. It is dropped if this controller does not lead.
pub enum Request {
    /// Reads the state.
    Inspect(View),
    /// The same, once no computation of routes is running.
    InspectRoutes(View),
    /// A request to a node.
    Query(NodeId, Box<query::Request>, Replier),
    /// The keys of users' tokens, for edges.
    UserKeys(Box<Keys>),
    /// All entries of relays' snapshots that have this prefix.
    SnapshotEntries(&'static str, Vec<SnapshotEntry>),
}

/// See the [module](self).
#[derive(Clone)]
pub struct Backbone {
    send: Arc<dyn Fn(Request) -> BoxFuture<'static, ()> + Send + Sync>,
    watched: watch::Receiver<Option<Revision>>,
    /// Events as JSON.
    pub events: Feed,
}

impl Backbone {
    /// `watched`: the state has all changes in the store up to this revision; none: this controller does not lead.
    pub fn new<M: From<Request> + Send + 'static>(
        inbox: mpsc::Sender<M>,
        watched: watch::Receiver<Option<Revision>>,
        events: Feed,
    ) -> Backbone {
        let send = Arc::new(move |request: Request| {
            let inbox = inbox.clone();
            // Fails only while the controller stops.
            async move { drop(inbox.send(request.into()).await) }.boxed()
        });
        Backbone {
            send,
            watched,
            events,
        }
    }

    pub(crate) async fn send(&self, request: Request) {
        if self.watched.borrow().is_some() {
            (self.send)(request).await;
        }
    }

    /// Replaces the entries with this prefix in relays' snapshots. Their keys include it.
    pub async fn set_snapshot_entries(&self, prefix: &'static str, entries: Vec<SnapshotEntry>) {
        self.send(Request::SnapshotEntries(prefix, entries)).await;
    }

    /// Reads the leader's state.
    pub async fn inspect<T: Send + 'static>(
        &self,
        read: impl FnOnce(&State) -> T + Send + 'static,
    ) -> Result<T, Error> {
        self.read(Request::Inspect, read).await
    }

    /// The activity in a room.
    pub(crate) async fn activity(&self, room: &RoomName) -> Result<RoomActivity, Error> {
        let name = room.clone();
        self.inspect(move |state| room_activity(state, &name)).await
    }

    /// Reads the state for explanations and previews of routes, which wait for a computation in progress.
    pub async fn inspect_routes<T: Send + 'static>(
        &self,
        read: impl FnOnce(&State) -> T + Send + 'static,
    ) -> Result<T, Error> {
        self.read(Request::InspectRoutes, read).await
    }

    async fn read<T: Send + 'static>(
        &self,
        request: fn(View) -> Request,
        read: impl FnOnce(&State) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let (reply, answer) = oneshot::channel();
        let read = Box::new(move |state: &State| drop(reply.send(read(state))));
        self.send(request(read)).await;
        answer.await.map_err(|_| store::Error::Deposed.into())
    }

    /// Waits until the state has the change of this revision.
    pub(crate) async fn in_effect(&self, revision: Revision) -> Result<(), Error> {
        let mut watched = self.watched.clone();
        let reached = watched.wait_for(|watched| *watched >= Some(revision));
        match timeout(WATCH_TIMEOUT, reached).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(Error::Unavailable(
                "the change is stored, but is not in effect yet".into(),
            )),
        }
    }

    /// Sends a request to a node and waits at most `wait` for its reply. The error says why there is none.
    pub(crate) async fn query(
        &self,
        node: &NodeId,
        request: query::Request,
        wait: Duration,
    ) -> Result<Reply, String> {
        let (reply, answer) = oneshot::channel();
        let query = async {
            self.send(Request::Query(node.clone(), request.into(), reply))
                .await;
            answer.await
        };
        match timeout(wait, query).await {
            Ok(Ok(Ok(Reply::Error(why)))) => Err(why),
            Ok(Ok(reply)) => reply,
            Ok(Err(_)) => Err(store::Error::Deposed.to_string()),
            Err(_) => Err(format!("no response within {wait:?}")),
        }
    }

    /// A node's `/metrics`, or why it has not sent them.
    pub async fn metrics_of(&self, node: &NodeId) -> Result<String, String> {
        let request = query::Request::Metrics(Default::default());
        match self.query(node, request, REQUEST_TIMEOUT).await? {
            Reply::Metrics(text) => Ok(text),
            _ => Err("its reply is unknown".into()),
        }
    }

    /// Polls all these edges at once. Returns their replies, and the edges that sent none.
    pub(crate) async fn query_edges(
        &self,
        requests: Vec<(NodeId, query::Request)>,
    ) -> (Vec<(NodeId, Reply)>, Applied) {
        self.query_all(requests, POLL_TIMEOUT).await
    }

    async fn query_all(
        &self,
        requests: Vec<(NodeId, query::Request)>,
        wait: Duration,
    ) -> (Vec<(NodeId, Reply)>, Applied) {
        let queries = requests.into_iter().map(async |(edge, request)| {
            let reply = self.query(&edge, request, wait).await;
            (edge, reply)
        });
        let (mut replies, mut applied) = (Vec::new(), Applied::default());
        for (edge, reply) in join_all(queries.collect::<Vec<_>>()).await {
            match reply {
                Ok(reply) => replies.push((edge, reply)),
                Err(reason) => applied.unreached.push(UnreachedEdge {
                    edge: edge.into(),
                    reason,
                }),
            }
        }
        (replies, applied)
    }

    /// Sends a user's request to all these nodes. Returns their replies, and the nodes that sent none.
    pub async fn broadcast(
        &self,
        edges: Vec<NodeId>,
        request: query::Request,
    ) -> (Vec<(NodeId, Reply)>, Applied) {
        let requests = edges.into_iter().map(|edge| (edge, request.clone()));
        self.query_all(requests.collect(), REQUEST_TIMEOUT).await
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_longer_for_a_slow_edge_than_a_poll_and_names_a_silent_one() {
        let ((inbox, mut requests), (_leads, watched)) =
            (mpsc::channel(8), watch::channel(Some(1)));
        tokio::spawn(async move {
            while let Some(Request::Query(edge, _, reply)) = requests.recv().await {
                tokio::spawn(async move {
                    sleep(Duration::from_secs(if &*edge == "slow" { 2 } else { 60 })).await;
                    reply.send(Ok(Reply::Connections(1))).is_ok()
                });
            }
        });
        let backbone = Backbone::new(inbox, watched, Feed::new(1));
        let [slow, silent]: [NodeId; 2] = ["slow", "silent"].map(|id| id.parse().unwrap());
        let (request, began) = (query::Request::Direct(Default::default()), Instant::now());

        let (replies, applied) = backbone
            .broadcast(vec![slow.clone(), silent], request.clone())
            .await;
        assert_eq!(replies, [(slow.clone(), Reply::Connections(1))]);
        assert_eq!(applied.unreached[0].edge, "silent");
        assert_eq!(backbone.query_edges(vec![(slow, request)]).await.0, []);
        assert_eq!(began.elapsed(), REQUEST_TIMEOUT + POLL_TIMEOUT);
    }
}
