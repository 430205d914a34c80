//! gRPC for nodes: the services of `control.proto` and `enrolment.proto`.
//!
//! Only the leader serves. Other controllers answer UNAVAILABLE and name the leader, to which nodes connect
//! at once. Nodes also have a list of all controllers.

mod actions;
mod admission;
mod api;
mod certificate;
mod confinement;
mod connection;
mod demands;
pub mod enrolment;
mod patching;
mod serve;
mod stream_keys;
mod user_tokens;

use std::{
    ops::Range,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_util::{FutureExt, Stream};
use longspan_core::parse;
use longspan_proto::{
    LEADER_METADATA, RETRY_METADATA,
    control::{
        ActionsRecorded, AgentJobs, AgentWorker, ClaimReply, ClaimRequest, ControlRequest,
        DecksReply, DecksRequest, FindRecordingsRequest, FoundRecordings, FromNode, HttpReply,
        HttpRequest, Keyring, PingReply, PingRequest, RefreshKeysRequest, ReleaseReply,
        ReleaseRequest, Role, RoomActions, RoomServiceReply, RoomServiceRequest, StreamKeyReply,
        StreamKeyRequest, ToNode, TranscodesReply, TranscodesRequest, VerifyTokenReply,
        VerifyTokenRequest, from_node, nodes_server::Nodes,
    },
    ids::NodeId,
};
use prost::Message as _;
use tokio::sync::oneshot;
use tonic::{Request, Response, Status, Streaming};

use crate::driver::{Handle, Leadership, Message, Session, SessionEnd, pushes};
use admission::Gate;
use longspan_clock::unix_ms;
use longspan_core::{
    limits::Limits,
    state::{Caller, ClaimError, CloseReason, Conn, NodeMessage, State, query},
};
use longspan_platform::Services;
pub use serve::{client_config, serve, server_config};

/// How long a new session may take to send its join.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// How soon a relay asks a controller again that is about to lead, and within what range an edge does.
const TAKEOVER_RETRY: Duration = Duration::from_secs(1);
const EDGES_TAKEOVER_RETRY: Range<Duration> = Duration::from_secs(4)..Duration::from_secs(10);

/// The services of the leader.
fn services(handle: &Handle) -> Result<Arc<Services>, Status> {
    check_leading(handle)?;
    handle.services().ok_or_else(deposed)
}

fn deposed() -> Status {
    Status::unavailable("this controller is no longer the leader")
}

/// The node shall ask again after this time.
fn retry_after(wait: Duration, why: &str) -> Status {
    let mut status = Status::unavailable(why);
    let ms = wait.as_millis() as u64;
    status.metadata_mut().insert(RETRY_METADATA, ms.into());
    status
}

/// The service.
pub struct Service {
    handle: Handle,
    limits: Limits,
    /// The operator API.
    api: axum::Router,
    gate: Gate,
}

impl Service {
    pub fn new(handle: Handle, api: axum::Router, limits: Limits) -> Service {
        Service {
            handle,
            limits,
            api,
            gate: Gate::new(),
        }
    }

    /// Reads the leader's state.
    async fn inspect<T: Send + 'static>(
        &self,
        read: impl FnOnce(&State) -> T + Send + 'static,
    ) -> Result<T, Status> {
        let value = self.handle.backbone.inspect(read).await;
        value.map_err(|why| Status::unavailable(why.to_string()))
    }

    /// Sends a request to the loop. It drops the reply if it does not lead any more.
    async fn request<T>(
        &self,
        message: impl FnOnce(oneshot::Sender<T>) -> Message,
    ) -> Result<T, Status> {
        check_leading(&self.handle)?;
        self.handle.request(message).await.ok_or_else(deposed)
    }
}

/// Only the leader serves; the error of another controller names it.
fn check_leading(handle: &Handle) -> Result<(), Status> {
    match &*handle.leadership.borrow() {
        Leadership::Own => Ok(()),
        Leadership::Other(leader) => {
            let mut status = Status::unavailable(format!(
                "this controller is not the leader; the leader is {} at {}",
                leader.id, leader.url
            ));
            if let Ok(url) = leader.url.parse() {
                status.metadata_mut().insert(LEADER_METADATA, url);
            }
            Err(status)
        }
        Leadership::Unknown(why) => Err(Status::unavailable(format!(
            "no controller is the leader: {why}"
        ))),
    }
}

#[tonic::async_trait]
impl Nodes for Service {
    type SessionStream = Pushes;
    type ForwardStream = api::Replies;

    async fn session(
        &self,
        request: Request<Streaming<FromNode>>,
    ) -> Result<Response<Pushes>, Status> {
        let is_taking_over = *self.handle.leadership.borrow() == Leadership::taking_over();
        if !is_taking_over {
            check_leading(&self.handle)?;
        }
        let certificates = request.peer_certs();
        let address = request.remote_addr().map(|addr| addr.ip().to_canonical());
        let mut messages = request.into_inner();
        let first = tokio::time::timeout(JOIN_TIMEOUT, messages.message())
            .await
            .map_err(|_| Status::deadline_exceeded("no join message received within 10 s"))??;
        let Some(from_node::Message::Join(mut join)) = first.and_then(|m| m.message) else {
            return Err(rejected("not_joined", "the first message must be join"));
        };
        if is_taking_over {
            let wait = match join.node.is_some_and(|it| it.role() == Role::Relay) {
                true => TAKEOVER_RETRY,
                false => rand::random_range(EDGES_TAKEOVER_RETRY),
            };
            return Err(retry_after(wait, "the leader is reading the store"));
        }
        let (digest, entries) = (join.directory, std::mem::take(&mut join.directory_entries));
        let mut join = parse::join(join).map_err(|why| rejected("bad_join", &why))?;
        let certificates = certificates.as_deref().map(Vec::as_slice);
        let peer = certificate::identify(certificates, &join.node.id, Some(join.node.role))?;
        let node = join.node.id.clone();
        (self
            .gate
            .begin(&node, join.node.role, self.handle.is_behind()))
        .map_err(|wait| retry_after(wait, "the leader is admitting other nodes"))?;
        let scope = peer.as_ref().and_then(|peer| peer.scope.clone());
        if let Some(scope) = &scope {
            join = confinement::join(scope, join);
        }
        let tenant = scope.map(|scope| scope.tenant);
        join.caller = Caller {
            key: peer.map(|peer| peer.key),
            address: address.map(|ip| ip.to_string()).unwrap_or_default(),
        };

        // A tenant's edge begins with a whole directory, from which its filter learns what it may see.
        let held = match tenant {
            Some(_) => pushes::Held::default(),
            None => pushes::Held {
                digest,
                entries,
                joins_parts: true,
            },
        };
        let (pushes, queue) = pushes::channel(self.limits.session_queue, held);
        let (close, closed) = oneshot::channel();
        let to = Session { pushes, close };
        let conn = self
            .request(|reply| Message::Join {
                join: Box::new(join),
                to,
                reply,
            })
            .await?
            .map_err(status)?;
        let (refuse, refused) = oneshot::channel();
        let reader = Reader {
            handle: self.handle.clone(),
            conn,
            max_links: self.limits.links_per_report,
            tenant: tenant.clone(),
            joining: Some((self.gate.clone(), node)),
        };
        let reading = tokio::spawn(reader.run(messages, refuse));
        Ok(Response::new(Pushes {
            queue,
            unflushed: 0,
            filter: tenant.map(confinement::Outgoing::new),
            patching: patching::Patching::default(),
            closed: Some(closed),
            refused: Some(refused),
            reading: reading.abort_handle(),
            _disconnect: Disconnect {
                handle: self.handle.clone(),
                conn,
            },
        }))
    }

    async fn claim(&self, request: Request<ClaimRequest>) -> Result<Response<ClaimReply>, Status> {
        certificate::check_tenant(&request, &request.get_ref().tenant)?;
        let certificates = request.peer_certs();
        let claim =
            parse::claim(request.into_inner()).map_err(|why| rejected("bad_claim", &why))?;
        let certificates = certificates.as_deref().map(Vec::as_slice);
        certificate::identify(certificates, &claim.edge, None)?;
        let granted = self.request(|reply| Message::Claim(claim, reply)).await?;
        let granted = granted.map_err(status)?;
        Ok(Response::new(ClaimReply {
            generation: granted.generation.0,
            hls_base: granted.hls_base,
        }))
    }

    async fn release(
        &self,
        request: Request<ReleaseRequest>,
    ) -> Result<Response<ReleaseReply>, Status> {
        certificate::check_tenant(&request, &request.get_ref().tenant)?;
        let release = request.into_inner();
        let (room, stream) =
            parse::release(&release).map_err(|why| rejected("bad_release", &why))?;
        self.request(|reply| Message::Release {
            session: release.session,
            room,
            stream,
            generation: longspan_proto::ids::Generation(release.generation),
            reply,
        })
        .await?;
        Ok(Response::new(ReleaseReply {}))
    }

    async fn check_stream_key(
        &self,
        request: Request<StreamKeyRequest>,
    ) -> Result<Response<StreamKeyReply>, Status> {
        check_leading(&self.handle)?;
        let edge = self.any_edge(&request, &request.get_ref().edge).await?;
        stream_keys::check(&self.handle, &edge, request).await
    }

    async fn verify_token(
        &self,
        request: Request<VerifyTokenRequest>,
    ) -> Result<Response<VerifyTokenReply>, Status> {
        self.verified_token(request).await.map(Response::new)
    }

    async fn record_actions(
        &self,
        request: Request<RoomActions>,
    ) -> Result<Response<ActionsRecorded>, Status> {
        self.recorded_actions(request).await.map(Response::new)
    }

    async fn control_room(
        &self,
        request: Request<ControlRequest>,
    ) -> Result<Response<HttpReply>, Status> {
        self.serve_room_admin(request).await.map(Response::new)
    }

    async fn room_service(
        &self,
        request: Request<RoomServiceRequest>,
    ) -> Result<Response<RoomServiceReply>, Status> {
        let services = services(&self.handle)?;
        self.any_edge(&request, &request.get_ref().edge).await?;
        let tenant = certificate::tenant(&request)?;
        let reply = services.room_service(request.get_ref(), tenant.as_deref());
        Ok(Response::new(reply.await))
    }

    async fn agents(&self, request: Request<AgentWorker>) -> Result<Response<AgentJobs>, Status> {
        let services = services(&self.handle)?;
        api::edge(&request, &request.get_ref().edge)?;
        let changes = services.agents.report(request.into_inner()).await;
        changes
            .map(Response::new)
            .map_err(|why| Status::failed_precondition(why.to_string()))
    }

    async fn forward(
        &self,
        request: Request<HttpRequest>,
    ) -> Result<Response<api::Replies>, Status> {
        self.serve_follower(request).await.map(Response::new)
    }

    async fn find_recordings(
        &self,
        request: Request<FindRecordingsRequest>,
    ) -> Result<Response<FoundRecordings>, Status> {
        self.found_recordings(request).await.map(Response::new)
    }

    async fn decks(&self, request: Request<DecksRequest>) -> Result<Response<DecksReply>, Status> {
        self.served_decks(request).await.map(Response::new)
    }

    async fn transcodes(
        &self,
        request: Request<TranscodesRequest>,
    ) -> Result<Response<TranscodesReply>, Status> {
        self.offered_transcodes(request).await.map(Response::new)
    }

    async fn refresh_keys(
        &self,
        request: Request<RefreshKeysRequest>,
    ) -> Result<Response<Keyring>, Status> {
        self.refreshed_keys(request).await.map(Response::new)
    }

    async fn ping(&self, request: Request<PingRequest>) -> Result<Response<PingReply>, Status> {
        let mut reply = PingReply {
            unix_ms: unix_ms(),
            ..PingReply::default()
        };
        if request.get_ref().with_relays {
            let relays = self.handle.inspect(query::relays_for_nodes).await;
            reply.relays = relays.unwrap_or_default();
            if certificate::tenant(&request)?.is_some() {
                reply.relays = reply.relays.into_iter().map(confinement::node).collect();
            }
            if let Leadership::Other(leader) = &*self.handle.leadership.borrow() {
                reply.leader.clone_from(&leader.url);
            }
        }
        Ok(Response::new(reply))
    }
}

/// Passes a node's messages to the loop, until the session ends or a message is invalid.
struct Reader {
    handle: Handle,
    conn: Conn,
    max_links: usize,
    /// The tenant to which the node is confined.
    tenant: Option<String>,
    /// Until the node's first heartbeat.
    joining: Option<(Gate, NodeId)>,
}

impl Reader {
    async fn run(mut self, mut messages: Streaming<FromNode>, refuse: oneshot::Sender<Status>) {
        while let Ok(Some(message)) = messages.message().await {
            match parse::message(message, self.max_links) {
                Ok(message) => {
                    let message = match &self.tenant {
                        Some(tenant) => confinement::incoming(tenant, message),
                        None => Some(message),
                    };
                    let Some(message) = message else {
                        continue;
                    };
                    let joined = self.joining.take_if(|_| message == NodeMessage::Heartbeat);
                    let message = Message::Received(self.conn, message);
                    if self.handle.messages.send(message).await.is_err() {
                        return;
                    }
                    if let Some((gate, node)) = joined {
                        // The loop has handled the node's rooms when it answers this.
                        self.handle.inspect(|_| ()).await;
                        gate.end(&node);
                    }
                }
                Err(why) => {
                    let _ = refuse.send(rejected("bad_message", &why));
                    return;
                }
            }
        }
        // The node has closed its side of the stream, so this side is closed too.
        let _ = refuse.send(Status::cancelled("the node closed its session"));
    }
}

/// Tells the loop when it is dropped that the session has ended.
struct Disconnect {
    handle: Handle,
    conn: Conn,
}

impl Drop for Disconnect {
    fn drop(&mut self) {
        let (messages, conn) = (self.handle.messages.clone(), self.conn);
        tokio::spawn(async move { messages.send(Message::Disconnected(conn)).await });
    }
}

/// The messages to a node. When the session is closed, the reason is sent before the rest of the queue: a
/// slow node would not read as far as its end.
pub struct Pushes {
    queue: pushes::Receiver,
    /// The bytes of the messages since the stream was last pending.
    unflushed: usize,
    /// Set for a tenant's edge.
    filter: Option<confinement::Outgoing>,
    patching: patching::Patching,
    closed: Option<oneshot::Receiver<SessionEnd>>,
    refused: Option<oneshot::Receiver<Status>>,
    reading: tokio::task::AbortHandle,
    _disconnect: Disconnect,
}

impl Stream for Pushes {
    type Item = Result<ToNode, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        if let Some(refused) = &mut this.refused
            && let Poll::Ready(status) = refused.poll_unpin(cx)
        {
            this.refused = None;
            this.queue.close();
            if let Ok(status) = status {
                return Poll::Ready(Some(Err(status)));
            }
        }
        if let Some(closed) = &mut this.closed
            && let Poll::Ready(why) = closed.poll_unpin(cx)
        {
            this.closed = None;
            this.queue.close();
            let status = match why {
                Ok(why @ SessionEnd::Closed(CloseReason::Revoked { .. })) => {
                    Status::permission_denied(why.to_string())
                }
                Ok(why @ SessionEnd::Closed(CloseReason::NameInUse { .. })) => {
                    Status::already_exists(why.to_string())
                }
                Ok(why @ SessionEnd::Closed(CloseReason::TooOld(_))) => {
                    Status::failed_precondition(why.to_string())
                }
                Ok(why @ SessionEnd::Closed(CloseReason::Outdated)) => {
                    Status::unavailable(why.to_string())
                }
                Ok(why @ SessionEnd::Slow(_)) => Status::resource_exhausted(why.to_string()),
                Ok(why @ SessionEnd::Closed(_)) => Status::aborted(why.to_string()),
                Err(_) => deposed(),
            };
            return Poll::Ready(Some(Err(status)));
        }
        // tonic gathers messages until the stream is pending, in a buffer that never shrinks.
        let unflushed = std::mem::take(&mut this.unflushed);
        if unflushed >= pushes::PART {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        while let Some(message) = ready!(this.queue.poll_recv(cx)) {
            let message = match &mut this.filter {
                Some(filter) => filter.pass(message),
                None => Some(message),
            };
            if let Some(message) = message {
                let message = this.patching.pass(message)?;
                this.unflushed = unflushed + message.encoded_len();
                return Poll::Ready(Some(Ok(message)));
            }
        }
        // The loop drops a session's queue and its `close` one after the other, and the node needs the reason.
        match this.closed.is_some() && this.refused.is_some() {
            true => Poll::Pending,
            false => Poll::Ready(None),
        }
    }
}

impl Drop for Pushes {
    fn drop(&mut self) {
        self.reading.abort();
    }
}

fn rejected(reason: &'static str, why: &str) -> Status {
    metrics::counter!("longspan_rejected_total", "reason" => reason).increment(1);
    Status::invalid_argument(why)
}

fn status(error: ClaimError) -> Status {
    let why = error.to_string();
    match error {
        ClaimError::Held { .. } => Status::failed_precondition(why),
        ClaimError::Reserved(_) | ClaimError::Residency { .. } => Status::invalid_argument(why),
        ClaimError::Limit { .. } => Status::resource_exhausted(why),
        ClaimError::NoSession { .. } | ClaimError::Unavailable(_) => Status::unavailable(why),
    }
}
