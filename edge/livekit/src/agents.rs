//! The WebSocket of an agent's worker: the driver of [`Jobs`]. Its jobs continue while no controller answers.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{extract::ws::WebSocketUpgrade, response::Response as HttpResponse};
use futures_util::future::BoxFuture;
use livekit_protocol::{
    JobType, RegisterWorkerResponse, ServerMessage, WorkerMessage, WorkerPong,
    server_message::Message as Response, worker_message::Message as Request,
};
use longspan_access::auth::{Denied, MAX_IDENTITY, Worker};
use longspan_clock::{unix_ms, unix_seconds};
use longspan_proto::control::AgentWorker;
use longspan_rooms::{controller, metrics::rejected};
use parking_lot::Mutex;
use prost::Message;
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

use crate::{
    Client, LIVEKIT, Refusal, Service,
    client::new_sid,
    jobs::Jobs,
    join::Join,
    socket::{self, Socket},
};

/// The pause between two reports to the controller.
const REPORT: Duration = Duration::from_millis(500);

/// Workers send their load every few seconds.
const SILENCE: Duration = Duration::from_secs(30);

/// A worker's messages are read at this pace.
const PER_MESSAGE: Duration = Duration::from_millis(1);

/// A job's token outlasts a school day, in seconds.
const TOKEN_LIFETIME_S: u64 = 12 * 3_600;

impl Service {
    /// Admits an agent's worker and serves its WebSocket.
    pub fn accept_worker(
        self: &Arc<Self>,
        client: Client,
        upgrade: WebSocketUpgrade,
    ) -> BoxFuture<'_, Result<HttpResponse, Refusal>> {
        Box::pin(async move {
            let token = client
                .bearer
                .or_else(|| Join::parse(&client.query).ok()?.token);
            let token = token
                .filter(|token| !token.is_empty())
                .ok_or(Denied::Missing)?;
            let worker = self.streams.rooms.authorize_worker(&token).await?;
            self.streams.rooms.admission.admit(LIVEKIT)?;
            if let Some(full) = client
                .connection
                .as_ref()
                .filter(|it| !it.assign(&worker.tenant, None))
            {
                return Err(Denied::TooManyConnections {
                    limit: full.pool().limit(),
                }
                .into());
            }
            let ((own, theirs), service, tasks) =
                (socket::pair(), self.clone(), self.streams.tasks.clone());
            tasks.spawn(async move {
                let _connection = client.connection;
                if let Some(Err(why)) = service
                    .streams
                    .stop
                    .run_until_cancelled(service.serve_worker(&worker, own))
                    .await
                {
                    rejected("livekit_worker");
                    tracing::warn!(tenant = %worker.tenant, why, "an agent's worker is disconnected");
                }
            });
            Ok(socket::with_limits(upgrade)
                .on_upgrade(move |websocket| tasks.track_future(theirs.serve_websocket(websocket))))
        })
    }

    async fn serve_worker(
        &self,
        worker: &Worker,
        Socket {
            sender,
            mut receiver,
        }: Socket,
    ) -> Result<(), String> {
        let Some(Request::Register(registration)) = receive(&mut receiver).await? else {
            return Err("it has not registered".to_owned());
        };
        if registration.r#type() == JobType::JtParticipant
            || registration.agent_name.len() > MAX_IDENTITY
            || registration.deployment.len() > MAX_IDENTITY
        {
            return Err(format!(
                "its jobs must be for rooms or publishers, and its name and deployment have at most {MAX_IDENTITY} bytes"
            ));
        }
        let node = &self.streams.node;
        let own = AgentWorker {
            edge: node.id().to_string(),
            id: new_sid("AW"),
            key: worker.key.clone(),
            is_per_publisher: registration.r#type() == JobType::JtPublisher,
            agent_name: registration.agent_name,
            deployment: registration.deployment,
            is_available: true,
            ..AgentWorker::default()
        };
        tracing::info!(tenant = %worker.tenant, worker = own.id, agent = own.agent_name, "an agent's worker has registered");
        let send = |message| {
            sender.send(
                ServerMessage {
                    message: Some(message),
                }
                .encode_to_vec()
                .into(),
            )
        };
        let registered = RegisterWorkerResponse {
            worker_id: own.id.clone(),
            server_info: Some(self.server_info()),
            ..Default::default()
        };
        let _ = send(Response::Register(registered)).await;
        let jobs = Mutex::new(Jobs::new(own, registration.allowed_permissions));
        let sign = |mut claims: serde_json::Value| {
            claims["iss"] = worker.key.clone().into();
            (claims["nbf"], claims["exp"]) = (
                unix_seconds().into(),
                (unix_seconds() + TOKEN_LIFETIME_S).into(),
            );
            worker.sign(&claims)
        };
        let read = async {
            while let Some(request) = receive(&mut receiver).await? {
                let response = match request {
                    Request::Ping(ping) => Some(Response::Pong(WorkerPong {
                        last_timestamp: ping.timestamp,
                        timestamp: unix_ms() as i64,
                    })),
                    request => jobs.lock().handle(request, Instant::now(), sign),
                };
                if let Some(response) = response {
                    let _ = send(response).await;
                }
            }
            Ok(())
        };
        let report = async {
            loop {
                // The first pause lets it name the jobs that it still has.
                sleep(REPORT).await;
                let report = jobs.lock().report(Instant::now());
                let changes = controller::agents(node, &report).await.unwrap_or_default();
                if !changes.refusal.is_empty() {
                    return Err(changes.refusal);
                }
                let responses = jobs.lock().change(changes, Instant::now());
                for response in responses {
                    let _ = send(response).await;
                }
            }
        };
        tokio::select! {
            ended = read => ended,
            refused = report => refused,
        }
    }
}

/// The next message that this release knows; `None` when the worker has left.
async fn receive(receiver: &mut mpsc::Receiver<bytes::Bytes>) -> Result<Option<Request>, String> {
    let silent = |_| format!("it has been silent for {SILENCE:?}");
    while let Some(bytes) = timeout(SILENCE, receiver.recv()).await.map_err(silent)? {
        sleep(PER_MESSAGE).await;
        if let request @ Some(_) = WorkerMessage::decode(bytes)
            .map_err(|why| why.to_string())?
            .message
        {
            return Ok(request);
        }
    }
    Ok(None)
}
