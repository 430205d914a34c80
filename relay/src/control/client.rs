//! What the node asks of the controllers: streams that are published here are claimed and released.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use longspan_autonomy::{Claimant, Knowledge, rooms::ClaimError};
use longspan_proto::{
    control::{ClaimReply, ClaimRequest, Proposal, ReleaseRequest, nodes_client::NodesClient},
    ids::{Generation, NodeId, RoomName, Stream},
};
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::{Code, transport::Channel};

use super::{connect::Controllers, last_good::LastGood, own_address::OwnAddress};
use crate::config::{BindError, Config};

/// A request takes this long at most; half of it may be spent waiting for a session.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How much longer a user waits for a session: an election, and the node's pause before it finds the new leader.
const FAILOVER_WAIT: Duration = Duration::from_secs(5);

/// An open session with a controller.
#[derive(Clone)]
pub struct Session {
    /// The client on the session's connection.
    pub client: NodesClient<Channel>,
    /// The node's lease.
    pub id: i64,
    /// The number that the controller gave to the session's connection.
    pub connection: u64,
}

/// The node's client of the controllers.
pub(crate) struct Client {
    pub(crate) controllers: Controllers,
    pub(crate) own_address: OwnAddress,
    pub(super) last_good: LastGood,
    /// An edge's keys from its last run, until the session takes them.
    pub saved_keys: Mutex<Option<longspan_proto::control::Keyring>>,
    pub(super) current: watch::Sender<Option<Session>>,
    /// Why there is no session, for operators.
    pub(super) error: watch::Sender<String>,
    /// A controller has sent this process a table.
    pub(super) has_table: AtomicBool,
    /// The neighbour that the last connection led through.
    via: Mutex<Option<NodeId>>,
}

impl Client {
    pub fn new(config: &Config) -> Result<Client, BindError> {
        Ok(Client {
            controllers: Controllers::new(config)?,
            own_address: OwnAddress::new(),
            saved_keys: Mutex::default(),
            last_good: LastGood::new(config.data_dir.as_deref()),
            current: watch::Sender::new(None),
            error: watch::Sender::new("no controller has been contacted yet".into()),
            has_table: AtomicBool::new(false),
            via: Mutex::default(),
        })
    }

    pub fn last_good(&self) -> &LastGood {
        &self.last_good
    }

    /// Whether there is a session; else why not.
    pub fn state(&self) -> Result<(), String> {
        match self.current.borrow().is_some() {
            true => Ok(()),
            false => Err(self.error.borrow().clone()),
        }
    }

    pub(super) fn via(&self) -> Option<NodeId> {
        self.via.lock().clone()
    }

    pub(super) fn set_via(&self, via: Option<NodeId>) {
        match (std::mem::replace(&mut *self.via.lock(), via.clone()), via) {
            (None, Some(via)) => {
                tracing::warn!(%via, "no direct connection to a controller; using the mesh")
            }
            (Some(_), None) => tracing::info!("connected to a controller directly again"),
            _ => {}
        }
    }

    /// What an operator should know of the session.
    pub fn warning(&self, knowledge: Knowledge) -> Option<String> {
        match (self.state(), self.via()) {
            _ if self.controllers.is_empty() => None,
            (Err(why), _) if knowledge.check().is_ok() => Some(format!(
                "no controller is reachable; running streams continue, and new ones can start for {} more minutes: {why}",
                knowledge.remaining().as_secs().div_ceil(60)
            )),
            (Err(why), _) => Some(format!(
                "no controller is reachable; running streams continue, new ones cannot start: {why}"
            )),
            (Ok(()), Some(via)) => Some(format!(
                "no direct connection to a controller; connected through {via}"
            )),
            (Ok(()), None) => None,
        }
    }

    /// Whether the table in use is current: a controller sent it, and changes would arrive over the session.
    pub fn is_up_to_date(&self) -> bool {
        self.current.borrow().is_some() && self.has_table.load(Ordering::Relaxed)
    }

    /// Whether a controller has served this process, or none is configured.
    pub fn has_had_controller(&self) -> bool {
        self.controllers.is_empty() || self.has_table.load(Ordering::Relaxed)
    }

    async fn session(
        &self,
        current: &mut watch::Receiver<Option<Session>>,
    ) -> Result<Session, ClaimError> {
        let open = current.wait_for(Option::is_some);
        let open = tokio::time::timeout(REQUEST_TIMEOUT / 2, open).await;
        open.ok()
            .and_then(Result::ok)
            .and_then(|current| current.clone())
            .ok_or_else(|| ClaimError::Unavailable(self.error.borrow().clone()))
    }

    /// Returns when there is a session, or after [`FAILOVER_WAIT`].
    pub async fn await_failover(&self) {
        let mut current = self.current.subscribe();
        let _ = tokio::time::timeout(FAILOVER_WAIT, current.wait_for(Option::is_some)).await;
    }

    /// Sends a request, and again over the next connection if that takes over the session from a silent one. A
    /// request that arrives twice does no harm: a claim names its connection, a release its generation.
    pub async fn request<T, A>(&self, send: impl Fn(Session) -> A) -> Result<T, ClaimError>
    where
        A: Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    {
        let mut current = self.current.subscribe();
        loop {
            let session = self.session(&mut current).await?;
            tokio::select! {
                biased;
                reply = reply(send(session)) => return reply,
                Ok(()) = current.changed() => {}
            }
        }
    }

    pub async fn send_claim(
        &self,
        edge: &str,
        claimant: &Claimant,
        proposal: Proposal,
    ) -> Result<ClaimReply, ClaimError> {
        let Claimant {
            room,
            stream,
            identity,
        } = claimant;
        let claim = |mut session: Session| {
            let request = ClaimRequest {
                proposal: Some(proposal),
                session: session.id,
                connection: session.connection,
                edge: edge.into(),
                tenant: room.tenant.to_string(),
                room: room.room.to_string(),
                stream: stream.to_string(),
                identity: identity.into(),
            };
            async move { session.client.claim(request).await }
        };
        self.request(claim).await
    }

    pub async fn release(
        &self,
        room: &RoomName,
        stream: &Stream,
        generation: Generation,
    ) -> Result<(), ClaimError> {
        let release = |mut session: Session| {
            let request = ReleaseRequest {
                session: session.id,
                tenant: room.tenant.to_string(),
                room: room.room.to_string(),
                stream: stream.to_string(),
                generation: generation.0,
            };
            async move { session.client.release(request).await }
        };
        self.request(release).await.map(drop)
    }
}

async fn reply<T>(
    request: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
) -> Result<T, ClaimError> {
    let unavailable = |why: String| Err(ClaimError::Unavailable(why));
    match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
        Err(_) => unavailable(format!("no response within {REQUEST_TIMEOUT:?}")),
        Ok(Ok(reply)) => Ok(reply.into_inner()),
        Ok(Err(status)) => {
            let message = status.message().to_owned();
            match status.code() {
                Code::FailedPrecondition => Err(ClaimError::Held { message }),
                Code::InvalidArgument
                | Code::PermissionDenied
                | Code::ResourceExhausted
                | Code::Unauthenticated => Err(ClaimError::Refused { message }),
                _ => unavailable(message),
            }
        }
    }
}
