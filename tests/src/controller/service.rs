//! Its gRPC service.

use std::{net::SocketAddr, sync::Arc, time::UNIX_EPOCH};

use longspan_proto::{
    LEADER_METADATA,
    control::{
        ActionsRecorded, AgentJobs, AgentWorker, ClaimReply, ClaimRequest, ControlRequest,
        DecksReply, DecksRequest, FindRecordingsRequest, FoundRecordings, FromNode, HttpReply,
        HttpRequest, Keyring, PingReply, PingRequest, RefreshKeysRequest, ReleaseReply,
        ReleaseRequest, RoomActions, RoomServiceReply, RoomServiceRequest, StreamKeyReply,
        StreamKeyRequest, StreamState, ToNode, TranscodesReply, TranscodesRequest,
        VerifyTokenReply, VerifyTokenRequest, nodes_server::Nodes,
    },
    ids::Generation,
};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::{Session, State};

type Reply<T> = Result<Response<T>, Status>;

pub(super) struct Service {
    pub mode: Mode,
    pub state: Arc<Mutex<State>>,
    pub sessions: mpsc::Sender<Session>,
}

/// What becomes of a new session.
pub(super) enum Mode {
    Automatic,
    Manual,
    Follower(SocketAddr),
}

#[tonic::async_trait]
impl Nodes for Service {
    type SessionStream = ReceiverStream<Result<ToNode, Status>>;

    async fn session(&self, request: Request<Streaming<FromNode>>) -> Reply<Self::SessionStream> {
        let (sender, messages) = mpsc::channel(1_024);
        let session = Session {
            from: request.remote_addr(),
            received: request.into_inner(),
            sender,
            state: self.state.clone(),
        };
        match self.mode {
            Mode::Automatic => drop(tokio::spawn(session.serve())),
            Mode::Manual => {
                let taken = self.sessions.send(session).await;
                taken.map_err(|_| Status::unavailable("the test is over"))?;
            }
            Mode::Follower(leader) => {
                let mut status = Status::unavailable("not the leader");
                let url = format!("http://{leader}").parse().expect("a URL");
                status.metadata_mut().insert(LEADER_METADATA, url);
                return Err(status);
            }
        }
        Ok(Response::new(ReceiverStream::new(messages)))
    }

    async fn claim(&self, request: Request<ClaimRequest>) -> Reply<ClaimReply> {
        let request = request.into_inner();
        let mut state = self.state.lock();
        let node = state.node.as_ref().expect("it joined");
        assert_eq!((request.session, &request.edge), (state.session, &node.id));
        if state.denied.as_ref() == Some(&request.identity) {
            return Err(Status::permission_denied("unknown identity"));
        }
        if let Some(failed) = &mut state.failed_claims {
            *failed += 1;
            return Err(Status::unavailable("the store is down"));
        }
        let key = (request.room.clone(), request.stream.clone());
        if let Some((_, holder)) = state.streams.get(&key)
            && *holder != request.identity
        {
            let message = format!("{} is published by another identity", request.stream);
            return Err(Status::failed_precondition(message));
        }
        state.generation += 1;
        let generation = Generation::new(0, state.generation).0;
        let hls_base = 1_000 * state.generation;
        let stream = StreamState {
            stream: request.stream,
            origin: request.edge,
            generation,
            hls_base,
            claimed_ms: 0,
            ticket: Default::default(),
        };
        state.streams.insert(key, (stream, request.identity));
        state.send_room(&request.room);
        Ok(Response::new(ClaimReply {
            generation,
            hls_base,
        }))
    }

    async fn release(&self, request: Request<ReleaseRequest>) -> Reply<ReleaseReply> {
        let request = request.into_inner();
        let mut state = self.state.lock();
        let key = (request.room.clone(), request.stream);
        let current = state.streams.get(&key);
        if current.is_some_and(|(stream, _)| stream.generation == request.generation) {
            state.streams.remove(&key);
            state.send_room(&request.room);
        }
        Ok(Response::new(ReleaseReply {}))
    }

    async fn check_stream_key(&self, request: Request<StreamKeyRequest>) -> Reply<StreamKeyReply> {
        let key = request.into_inner().key;
        let known = self.state.lock().stream_keys.get(&key).cloned();
        known
            .map(Response::new)
            .ok_or_else(|| Status::permission_denied("this stream key is not known"))
    }

    type ForwardStream = tokio_stream::Empty<Result<HttpReply, Status>>;

    async fn forward(&self, _: Request<HttpRequest>) -> Reply<Self::ForwardStream> {
        Err(Status::unimplemented("forward"))
    }

    async fn control_room(&self, _: Request<ControlRequest>) -> Reply<HttpReply> {
        Err(Status::unimplemented("control_room"))
    }

    async fn transcodes(&self, _: Request<TranscodesRequest>) -> Reply<TranscodesReply> {
        Err(Status::unimplemented("transcodes"))
    }

    async fn decks(&self, _: Request<DecksRequest>) -> Reply<DecksReply> {
        Err(Status::unimplemented("decks"))
    }

    async fn find_recordings(&self, _: Request<FindRecordingsRequest>) -> Reply<FoundRecordings> {
        Err(Status::unimplemented("find_recordings"))
    }

    async fn refresh_keys(&self, _: Request<RefreshKeysRequest>) -> Reply<Keyring> {
        Err(Status::unimplemented("refresh_keys"))
    }

    async fn room_service(&self, _: Request<RoomServiceRequest>) -> Reply<RoomServiceReply> {
        Err(Status::unimplemented("room_service"))
    }

    async fn agents(&self, _: Request<AgentWorker>) -> Reply<AgentJobs> {
        Err(Status::unimplemented("agents"))
    }

    async fn verify_token(&self, _: Request<VerifyTokenRequest>) -> Reply<VerifyTokenReply> {
        Err(Status::unimplemented("verify_token"))
    }

    async fn record_actions(&self, request: Request<RoomActions>) -> Reply<ActionsRecorded> {
        let mut state = self.state.lock();
        if state.failed_claims.is_some() {
            return Err(Status::unavailable("the store is down"));
        }
        state.actions.extend(request.into_inner().actions);
        Ok(Response::new(ActionsRecorded::default()))
    }

    async fn ping(&self, _: Request<PingRequest>) -> Reply<PingReply> {
        let now = UNIX_EPOCH.elapsed().expect("a clock after 1970");
        let unix_ms = now.as_millis() as u64;
        Ok(Response::new(PingReply {
            unix_ms,
            ..PingReply::default()
        }))
    }
}
