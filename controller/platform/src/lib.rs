//! What a platform runs its business on: tenants, credentials and room control.
//!
//! Its records are below `platform/` in the store, where older controllers ignore them. Handlers change them by
//! compare-and-swap. The leader's state learns of a change from the store's watch, and sends it to edges.
//!
//! * [`tenants`], [`api_tokens`], [`keys`]: who may do what.
//! * [`rooms`]: creates and ends rooms, and restricts participants; [`usage`]: counts participants.
//! * `events`: webhooks, events and attendance; [`messages`]: the application's messages to rooms.
//! * `metering`: totals of usage and their reports; tariffs and budgets.
//! * [`node_records`]: reads the records on nodes' disks; `history`: stores the events of nodes and links.
//! * `cdns`: the CDNs of tenants and rooms.
//! * `residency`: where a room's data has been.
//! * `loads`: sends edges each other's load, by which they steer users.
//! * [`jobs`]: assigns work to edges; [`recordings`], [`restreams`]: such work.
//! * [`records`]: typed access to the store; [`vault`]: encrypts secrets; [`outbound`]: requests to tenants' servers.

pub mod api_tokens;
mod cdns;
mod events;
mod history;
pub mod jobs;
pub mod keys;
mod loads;
pub mod messages;
mod metering;
pub mod node_records;
pub mod outbound;
pub mod recordings;
pub mod records;
mod residency;
pub mod restreams;
pub mod rooms;
pub mod tenants;
#[cfg(test)]
mod tests;
pub mod usage;
pub mod vault;

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use aws_lc_rs::rand;
use futures_util::future::join_all;
use longspan_api::{Applied, Event, UnreachedEdge};
use longspan_proto::{
    control::{answer::Reply, query::Request},
    ids::NodeId,
    text::hex,
};
use tokio::time::timeout;

use self::{outbound::Outbound, vault::Vault};
use crate::{
    driver::{Handle, Leadership, Message},
    state::{RequestError, State},
    store::{self, Revision, Store},
};

/// How long edges have to answer. The farthest needs half a second.
const EDGE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the store's watch may take to report a change of this controller.
const WATCH_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// It is malformed.
    #[error("{0}")]
    Invalid(String),
    /// It names something that does not exist.
    #[error("{0} not found")]
    NotFound(String),
    /// It conflicts with the current state, or exceeds a limit.
    #[error("{0}")]
    Refused(String),
    /// It may succeed later.
    #[error("{0}")]
    Unavailable(String),
}

impl From<store::Error> for Error {
    fn from(error: store::Error) -> Error {
        match error {
            store::Error::Invalid(_) => Error::Refused(error.to_string()),
            _ => Error::Unavailable(error.to_string()),
        }
    }
}

impl From<RequestError> for Error {
    fn from(error: RequestError) -> Error {
        match error {
            RequestError::NotFound { what, .. } | RequestError::Refused(what) => {
                Error::Refused(what)
            }
            RequestError::Unavailable(why) => Error::Unavailable(why),
        }
    }
}

/// Who makes a change and why, for the audit log.
#[derive(Debug, Clone)]
pub struct Author {
    /// The operator, `token:NAME` or `user:IDENTITY`.
    pub owner: String,
    /// May be empty.
    pub reason: String,
}

/// The services of one controller. All but the import of key files need the leader.
pub struct Platform {
    /// This controller.
    pub id: NodeId,
    /// Its loop.
    pub handle: Handle,
    /// Encrypts secrets for the store.
    pub vault: Vault,
    /// Sends requests to tenants' servers.
    pub outbound: Outbound,
    /// This controller's file of users' keys.
    pub key_file: Option<PathBuf>,
    /// The state of [`keys`].
    pub keys: keys::Locks,
    /// This month's usage, for budgets.
    pub month: tokio::sync::Mutex<metering::Month>,
    /// The edges' jobs.
    pub jobs: jobs::Board,
    /// The state of [`recordings`].
    pub recordings: recordings::Recordings,
    /// The state of [`restreams`].
    pub restreams: restreams::Restreams,
    /// Why the last request to a webhook failed, by its ID.
    pub webhook_errors: parking_lot::Mutex<BTreeMap<String, String>>,
}

impl Platform {
    /// Does the background work, for as long as the controller runs.
    pub async fn run(self: Arc<Self>) {
        tokio::join!(self.import_key_file(), self.lead());
    }

    async fn lead(&self) {
        let mut leadership = self.handle.leadership.clone();
        let mut tenant_metrics = metering::TenantMetrics::new();
        while leadership
            .wait_for(|it| *it == Leadership::Own)
            .await
            .is_ok()
        {
            leadership.mark_unchanged();
            tokio::select! {
                _ = leadership.changed() => {}
                _ = async {
                    tokio::join!(
                        self.follow_keys(),
                        self.follow_key_sets(),
                        self.share_loads(),
                        self.keep_history(),
                        self.count_participants(),
                        self.meter_usage(&mut tenant_metrics),
                        self.deliver_events(),
                        self.manage_recordings(),
                        self.manage_restreams(),
                        self.delete_expired_controls(),
                    )
                } => {}
            }
        }
    }

    /// The store.
    pub fn store(&self) -> &dyn Store {
        &*self.handle.store
    }

    /// Reads the leader's state.
    pub async fn inspect<T: Send + 'static>(
        &self,
        read: impl FnOnce(&State) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let value = self.handle.inspect(read).await;
        value.ok_or_else(|| Error::Unavailable("this controller is no longer the leader".into()))
    }

    /// Waits until the state has the change of this revision.
    pub async fn mirrored(&self, revision: Revision) -> Result<(), Error> {
        let mut watched = self.handle.watched.clone();
        match timeout(WATCH_TIMEOUT, watched.wait_for(|it| *it >= revision)).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(Error::Unavailable(
                "the change is stored, but is not in effect yet".into(),
            )),
        }
    }

    /// Records a change in the audit log: `kind` `name` was `action`.
    pub async fn audit(&self, author: &Author, kind: &str, name: impl ToString, action: &str) {
        let event = Event::Changed {
            kind: kind.to_owned(),
            name: name.to_string(),
            action: action.to_owned(),
            reason: author.reason.clone(),
            owner: author.owner.clone(),
        };
        // Fails only while the controller stops.
        let _ = self.handle.messages.send(Message::Report(event)).await;
    }

    /// Sends a request to all these edges at once. Returns their replies, and the edges that sent none.
    async fn query_edges(
        &self,
        requests: impl IntoIterator<Item = (NodeId, Request)>,
    ) -> (Vec<(NodeId, Reply)>, Applied) {
        let queries = requests.into_iter().map(async |(edge, request)| {
            let reply = self.handle.query(&edge, request, EDGE_TIMEOUT).await;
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
}

/// Runs a function when it is dropped.
struct Finally<F: FnMut()>(F);

impl<F: FnMut()> Drop for Finally<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

/// Random bytes from the system.
pub fn random<const N: usize>() -> Result<[u8; N], Error> {
    let mut bytes = [0; N];
    rand::fill(&mut bytes)
        .map_err(|_| Error::Unavailable("the system's random number generator failed".into()))?;
    Ok(bytes)
}

/// A name for any text that can be part of a key in the store.
pub fn hashed(text: &str) -> String {
    let hash = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, text.as_bytes());
    hex(&hash.as_ref()[..16])
}
