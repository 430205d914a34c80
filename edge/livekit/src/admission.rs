//! Admits clients to their rooms, at this edge or at another.

use std::{sync::Arc, time::Duration};

use axum::{extract::ws::WebSocketUpgrade, response::Response};
use futures_util::future::BoxFuture;
use livekit_protocol::{
    DisconnectReason, ParticipantInfo, RegionInfo, RegionSettings, leave_request::Action as Next,
};
use longspan_access::auth::Denied;
use longspan_proto::{
    control::RoomServiceRequest,
    ids::{NodeId, RoomName},
};
use longspan_relay::node::{NodeInfo, Verb};
use longspan_rooms::{Permit, controller, drain::alternatives::MAX_ALTERNATIVES};
use longspan_webrtc::Server;
use prost::Message;
use tokio::time::timeout;

use crate::{
    Client, LIVEKIT, Refusal, Service,
    claims::{self, Ticket},
    client::{Application, new_sid},
    exchange,
    join::Join,
    meeting::Mail,
    session::{self, Session},
    socket::{self, Socket},
    view,
};

/// How long a client waits until a controller has applied its token's settings.
const OPENING: Duration = Duration::from_secs(2);

impl Service {
    /// Serves the calls of other edges until this one stops.
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (mut calls, stop) = (self.streams.node.serve(Verb::Meeting), &self.streams.stop);
            while let Some(Some(call)) = stop.run_until_cancelled(calls.recv()).await {
                let (service, stop) = (self.clone(), stop.clone());
                self.streams.tasks.spawn(async move {
                    if let Some(Err(why)) = stop
                        .run_until_cancelled(exchange::serve(&service, call))
                        .await
                    {
                        tracing::debug!(%why, "a call about LiveKit participants has ended");
                    }
                });
            }
        })
    }

    /// Admits a client and serves its WebSocket.
    pub fn accept(
        self: &Arc<Self>,
        client: Client,
        upgrade: WebSocketUpgrade,
    ) -> BoxFuture<'_, Result<Response, Refusal>> {
        Box::pin(async move {
            let (socket, tasks) = (
                self.connect(&client, None).await?,
                self.streams.tasks.clone(),
            );
            Ok(socket::with_limits(upgrade)
                .on_upgrade(move |websocket| tasks.track_future(socket.serve_websocket(websocket))))
        })
    }

    /// Checks whether a client could join.
    pub fn validate<'a>(&'a self, client: &'a Client) -> BoxFuture<'a, Result<(), Refusal>> {
        Box::pin(async move {
            let application = self.read(client).await?;
            let (_, permit) = self.authorize(client, &application).await?;
            let (room, identity) = (&permit.access.room, permit.access.identity.clone());
            let limit =
                application.limit(&permit, &*self.streams.rooms.get(room)?, &self.streams.node);
            let own = ParticipantInfo {
                identity,
                joined_at_ms: i64::MAX,
                ..ParticipantInfo::default()
            };
            view::check_limit(&self.meeting(room).view.borrow(), &own, limit)?;
            if self.streams.rooms.admission.alternatives().is_empty() {
                self.streams.rooms.admission.admit(LIVEKIT)?;
            }
            Ok(())
        })
    }

    /// The best edges for a client.
    pub fn regions<'a>(
        &'a self,
        client: &'a Client,
    ) -> BoxFuture<'a, Result<RegionSettings, Refusal>> {
        Box::pin(async move {
            let application = self.read(client).await?;
            let choice = (self.streams)
                .rooms
                .steer_when_known(application.credential(client), application.action())
                .await?;
            let region = |edge: NodeInfo| RegionInfo {
                region: edge.id.to_string(),
                url: edge.http_url,
                distance: 0,
            };
            Ok(RegionSettings {
                regions: choice
                    .best(MAX_ALTERNATIVES)
                    .into_iter()
                    .map(region)
                    .collect(),
            })
        })
    }

    /// Begins or resumes a session, and returns the client's end of it. `forwarded`: the room for which another edge has
    /// passed the client on.
    pub(crate) async fn connect(
        self: &Arc<Self>,
        client: &Client,
        forwarded: Option<&RoomName>,
    ) -> Result<Socket, Refusal> {
        let application = self.read(client).await?;
        if forwarded.is_none()
            && let Some(socket) = self.connect_elsewhere(client, &application).await?
        {
            return Ok(socket);
        }
        let (server, permit) = self.authorize(client, &application).await?;
        if forwarded.is_some_and(|room| *room != permit.access.room) {
            return Err(Denied::Forbidden("it is for another room".to_owned()).into());
        }
        let (own, theirs) = socket::pair();
        let request = &application.join.request;
        if !request.reconnect {
            self.streams.rooms.admission.admit(LIVEKIT)?;
            self.streams.admit_unless_saturated(&permit)?;
            self.open_room(&permit, &application).await?;
            let session = Session::open(self, server, permit, application, client).await?;
            self.streams.tasks.spawn(session.run(own));
            return Ok(theirs);
        }
        // Older SDKs do not name their session.
        let sid = Some(request.participant_sid.as_str()).filter(|sid| !sid.is_empty());
        let mailbox = self
            .meeting(&permit.access.room)
            .mailbox(&permit.access.identity, sid);
        match mailbox.as_ref().map(|mailbox| mailbox.try_reserve()) {
            Some(Ok(slot)) => slot.send(Mail::Resume(own)),
            _ => drop(own.sender.try_send(session::leave(
                DisconnectReason::StateMismatch,
                Next::Reconnect,
                None,
            ))),
        }
        Ok(theirs)
    }

    /// Has the room created with the token's settings, unless it is created. Without a controller the client joins anyway.
    async fn open_room(&self, permit: &Permit, application: &Application) -> Result<(), Refusal> {
        let (node, name) = (&self.streams.node, &permit.access.room);
        let is_open = self
            .streams
            .rooms
            .get(name)?
            .with_control(|it| it.empty_timeout_s > 0);
        let config = application
            .config
            .as_ref()
            .filter(|_| !is_open && node.has_controller());
        let Some(config) = config else { return Ok(()) };
        let request = RoomServiceRequest {
            method: "OpenRoom".to_owned(),
            tenant: name.tenant.to_string(),
            rooms: vec![name.room.to_string()],
            identity: permit.access.identity.clone(),
            body: config.encode_to_vec().into(),
            ..RoomServiceRequest::default()
        };
        // The call continues when the client no longer waits for it.
        let (node, room) = (node.clone(), name.clone());
        let opened = tokio::spawn(async move {
            let why = match controller::room_service(&node, request).await {
                Ok(reply) if reply.error_code.is_empty() => return None,
                Ok(reply) if reply.error_code == "invalid_argument" => return Some(reply.error),
                Ok(reply) => reply.error,
                Err(why) => why.to_string(),
            };
            tracing::warn!(%room, why, "a token's roomConfig is not applied");
            None
        });
        match timeout(OPENING, opened).await {
            Ok(Ok(Some(why))) => Err(Refusal::Invalid(format!(
                "the token's roomConfig is refused: {why}"
            ))),
            _ => Ok(()),
        }
    }

    /// Forwards a client whose session is at another edge, or a new one while this edge goes away.
    async fn connect_elsewhere(
        &self,
        client: &Client,
        application: &Application,
    ) -> Result<Option<Socket>, Refusal> {
        let (me, resumes) = (self.streams.node.id(), application.join.request.reconnect);
        let home = application
            .ticket
            .edge
            .as_ref()
            .filter(|edge| resumes && *edge != me);
        if home.is_none() && (resumes || self.streams.rooms.admission.is_open()) {
            return Ok(None);
        }
        let choice = (self.streams)
            .rooms
            .steer(application.credential(client), application.action())
            .await?;
        let edges: Vec<NodeId> = match home {
            Some(home) => vec![home.clone()],
            None => choice
                .best(MAX_ALTERNATIVES)
                .into_iter()
                .map(|edge| edge.id)
                .filter(|edge| edge != me)
                .collect(),
        };
        match self.forward(client, choice.room(), &edges).await {
            Err(_) if resumes || edges.is_empty() => Ok(None),
            forwarded => forwarded.map(Some),
        }
    }

    async fn read(&self, client: &Client) -> Result<Application, Refusal> {
        let mut join = Join::parse(&client.query).map_err(Refusal::Invalid)?;
        let token = client
            .bearer
            .clone()
            .or(join.token.take())
            .filter(|token| !token.is_empty());
        let token = token.ok_or(Denied::Missing)?;
        let ticket = match self.streams.rooms.steering.open_session(&token).await? {
            Some(json) => {
                serde_json::from_str(&json).map_err(|why| Denied::Invalid(why.to_string()))?
            }
            None => Ticket {
                token,
                ..Ticket::default()
            },
        };
        let (room, profile, config) = claims::read(&ticket.token)?;
        Ok(Application {
            join,
            ticket,
            room,
            profile,
            config,
            received: longspan_clock::unix_seconds(),
            sid: new_sid("PA"),
        })
    }

    async fn authorize(
        &self,
        client: &Client,
        application: &Application,
    ) -> Result<(&Arc<Server>, Permit), Refusal> {
        let permit = (self.streams)
            .rooms
            .authorize(application.credential(client), application.action())
            .await?;
        let off = || {
            Refusal::Unavailable(
                "this edge has no UDP port for WebRTC: see webrtc.listen".to_owned(),
            )
        };
        Ok((self.webrtc.as_ref().ok_or_else(off)?, permit))
    }
}
