//! The parts of the service that lead to the operator API and to the platform.

use futures_util::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use longspan_core::parse;
use longspan_core::state::query;
use longspan_proto::{
    control::{
        ControlRequest, DecksReply, DecksRequest, FindRecordingsRequest, FoundRecordings,
        HttpReply, HttpRequest, Keyring, RefreshKeysRequest, TranscodesReply, TranscodesRequest,
        decks_request::Action,
    },
    ids::NodeId,
};
use longspan_store::Author;
use longspan_tls::{PeerCertificate, Role};
use tonic::{Request, Status};

use super::{Service, certificate, check_leading, confinement, demands, rejected, services};
use crate::http::{self, Principal};
use longspan_platform::{
    Error,
    recordings::{LinkError, ReplayRights},
};

/// The longest response to an edge, in bytes; below gRPC's limit for a message.
const MAX_REPLY: usize = 3 << 20;

/// The head of a response, then its body.
pub type Replies = BoxStream<'static, Result<HttpReply, Status>>;

/// The edge that a request names, if its certificate is that edge's and is not confined to a tenant.
pub(super) fn edge<T>(request: &Request<T>, name: &str) -> Result<NodeId, Status> {
    let edge = NodeId::new(name).map_err(|why| rejected("bad_message", &why.to_string()))?;
    let certificates = request.peer_certs();
    certificate::check(certificates.as_deref().map(Vec::as_slice), &edge, None)?;
    Ok(edge)
}

impl Service {
    /// As [`edge`], but also a tenant's edge while it has a session. The caller must confine it.
    pub(super) async fn any_edge<T>(
        &self,
        request: &Request<T>,
        name: &str,
    ) -> Result<NodeId, Status> {
        if certificate::tenant(request)?.is_none() {
            return edge(request, name);
        }
        let edge = NodeId::new(name).map_err(|why| rejected("bad_message", &why.to_string()))?;
        let certificates = request.peer_certs();
        let peer = certificate::identify(certificates.as_deref().map(Vec::as_slice), &edge, None)?;
        let id = edge.clone();
        let has_session = self
            .inspect(move |state| peer.is_some_and(|it| query::has_session(state, &id, it.key)));
        match has_session.await? {
            true => Ok(edge),
            false => Err(Status::unavailable("unknown session; join first")),
        }
    }

    pub(super) async fn serve_follower(
        &self,
        request: Request<HttpRequest>,
    ) -> Result<Replies, Status> {
        if let Some(leaf) = request
            .peer_certs()
            .as_ref()
            .and_then(|chain| chain.first())
        {
            let peer = PeerCertificate::read(leaf)
                .map_err(|why| Status::permission_denied(why.to_string()))?;
            peer.check_role(Role::Controller)
                .map_err(|why| Status::permission_denied(why.to_string()))?;
        }
        let (head, body) =
            http::serve_forwarded(self.api.clone(), request.into_inner(), None).await?;
        let body = body.map_ok(|body| HttpReply {
            body,
            ..HttpReply::default()
        });
        Ok(stream::iter([Ok(head)]).chain(body).boxed())
    }

    pub(super) async fn serve_room_admin(
        &self,
        request: Request<ControlRequest>,
    ) -> Result<HttpReply, Status> {
        check_leading(&self.handle)?;
        let edge = self.any_edge(&request, &request.get_ref().edge).await?;
        certificate::check_tenant(&request, &request.get_ref().tenant)?;
        let request = request.into_inner();
        let room = parse::room("control", &request.tenant, &request.room);
        let room = room.map_err(|why| rejected("bad_message", &why))?;
        let name = room.clone();
        let serves = self.inspect(move |state| query::serves(state, &edge, request.session, &name));
        if !serves.await? {
            return Err(Status::permission_denied(format!(
                "this edge does not serve {room}"
            )));
        }
        let principal = Some(Principal::RoomAdmin {
            room,
            identity: request.actor,
        });
        let request = request.request.unwrap_or_default();
        let (head, body) = http::serve_forwarded(self.api.clone(), request, principal).await?;
        let body = body.try_fold(Vec::new(), async |mut all, bytes| {
            all.extend_from_slice(&bytes);
            match all.len() > MAX_REPLY {
                true => Err(Status::resource_exhausted(
                    "the response is too large; request a smaller page",
                )),
                false => Ok(all),
            }
        });
        Ok(HttpReply {
            body: body.await?.into(),
            ..head
        })
    }

    pub(super) async fn found_recordings(
        &self,
        request: Request<FindRecordingsRequest>,
    ) -> Result<FoundRecordings, Status> {
        let services = services(&self.handle)?;
        let asked = request.get_ref();
        // The answer to a link has the credentials of a bucket.
        let edge = match asked.link.is_empty() {
            true => self.any_edge(&request, &asked.edge).await?,
            false => edge(&request, &asked.edge)?,
        };
        if !asked.share.is_empty() {
            let (id, share) =
                (services.recordings.find_share(&asked.share).await).map_err(refusal)?;
            certificate::check_tenant(&request, &share.tenant)?;
            let found = services.recordings.offer_share(&edge, id, &share, asked);
            return found.await.map_err(refusal);
        }
        certificate::check_tenant(&request, &asked.tenant)?;
        let request = request.into_inner();
        let found = if request.link.is_empty() {
            let room = parse::room("recordings", &request.tenant, &request.room);
            let room = room.map_err(|why| rejected("bad_message", &why))?;
            let mut rights = ReplayRights {
                live: !request.only_ended,
                ..ReplayRights::default()
            };
            if let Some(identity) = &request.attendee {
                let attended = services.classes.attended(&services.logs, &room, identity);
                let mut times = attended.await.map_err(refusal)?;
                if !request.class.is_empty() {
                    let named = services.classes.time_of(&room, &request.class);
                    times.extend(named.await.map_err(refusal)?);
                }
                rights.classes = Some(times);
            }
            let offer = || {
                services
                    .recordings
                    .offer(&edge, &room, &request.id, request.avoids_cdn, &rights)
            };
            // Only a recording of this room.
            if let Some(user) = request
                .exporter
                .as_deref()
                .filter(|_| !request.id.is_empty())
                && !offer().await.map_err(refusal)?.is_empty()
            {
                let author = user_as_author(user);
                let exported = services
                    .recordings
                    .export(&request.id, Some(&room.tenant), &author);
                exported
                    .await
                    .map_err(|why| Status::permission_denied(why.to_string()))?;
            }
            Ok(FoundRecordings {
                recordings: offer().await.map_err(refusal)?,
                share: None,
            })
        } else {
            services
                .recordings
                .open_link(&edge, &request.link, request.is_damaged)
                .await
        };
        match found {
            Ok(found) => Ok(found),
            Err(LinkError::Expired) => Err(Status::failed_precondition("the link has expired")),
            Err(LinkError::Other(why)) => Err(refusal(why)),
        }
    }

    pub(super) async fn served_decks(
        &self,
        request: Request<DecksRequest>,
    ) -> Result<DecksReply, Status> {
        let services = services(&self.handle)?;
        let edge = self.any_edge(&request, &request.get_ref().edge).await?;
        certificate::check_tenant(&request, &request.get_ref().tenant)?;
        let request = request.into_inner();
        let room = parse::room("slides", &request.tenant, &request.room);
        let room = room.map_err(|why| rejected("bad_message", &why))?;
        let action = Action::try_from(request.action)
            .map_err(|why| rejected("bad_message", &why.to_string()))?;
        let (deck, author) = (
            request.deck.unwrap_or_default(),
            user_as_author(&request.actor),
        );
        let served = services.decks.serve(&edge, &room, (action, deck), &author);
        served.await.map_err(refusal)
    }

    /// An edge gets answers only for streams that it has claimed.
    pub(super) async fn offered_transcodes(
        &self,
        request: Request<TranscodesRequest>,
    ) -> Result<TranscodesReply, Status> {
        let services = services(&self.handle)?;
        let edge = self.any_edge(&request, &request.get_ref().edge).await?;
        let demands = demands::parse(request.into_inner().demands);
        let demands = demands.map_err(|why| rejected("bad_message", &why))?;
        let offered = services.transcodes.offer(&edge, &demands).await;
        offered.map_err(|why| Status::unavailable(why.to_string()))
    }

    pub(super) async fn refreshed_keys(
        &self,
        request: Request<RefreshKeysRequest>,
    ) -> Result<Keyring, Status> {
        let services = services(&self.handle)?;
        let (edge, session) = (
            self.any_edge(&request, &request.get_ref().edge).await?,
            request.get_ref().session,
        );
        // In a task of its own: the edge may give up before a slow server has answered.

        let _ = tokio::spawn(async move { services.keys.refresh_key_sets().await }).await;
        let keyring = self
            .handle
            .inspect(move |state| query::keyring_of(state, &edge, session));
        let keyring = (keyring.await.flatten())
            .ok_or_else(|| Status::unavailable("unknown session; join first"))?;
        Ok(match certificate::tenant(&request)? {
            Some(tenant) => confinement::keyring(&tenant, keyring),
            None => keyring,
        })
    }
}

fn refusal(error: Error) -> Status {
    match error {
        Error::Unavailable(why) => Status::unavailable(why),
        error => Status::permission_denied(error.to_string()),
    }
}

fn user_as_author(identity: &str) -> Author {
    let identity = identity.chars().filter(|c| !c.is_control()).take(256);
    Author {
        owner: format!("user:{}", String::from_iter(identity)),
        reason: String::new(),
    }
}
