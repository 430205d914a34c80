//! Events as LiveKit's `WebhookReceiver` accepts them: a `WebhookEvent` in JSON, and a token with its hash.

use aws_lc_rs::digest::{SHA256, digest};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::{Request, header};
use jsonwebtoken::{EncodingKey, Header};
use livekit_protocol::{WebhookEvent, participant_info::Kind};
use longspan_api::{RoomEvent, RoomEventType};
use longspan_clock::unix_seconds;
use longspan_core::state::query;
use longspan_proto::{
    control::RoomControl,
    ids::{RoomName, Tenant},
    livekit::{room_sid, sid},
    room_title::title_of,
};
use prost::Message;
use serde_json::{Value, json};

use super::Webhooks;
use crate::Error;

/// How long a request's token is valid, in seconds.
const VALIDITY_S: u64 = 300;

fn no_secret(tenant: &Tenant, key: &str) -> String {
    format!("the tenant {tenant} has no secret with the key ID {key:?}")
}

impl Webhooks {
    /// Whether such a webhook can be created.
    pub(super) async fn check_livekit(&self, tenant: &Tenant, key: &str) -> Result<(), Error> {
        let secret = self.secret(tenant, key).await?;
        secret
            .map(drop)
            .ok_or_else(|| Error::Refused(no_secret(tenant, key)))
    }

    /// The inner error is that of a failed delivery.
    pub(super) async fn livekit_request(
        &self,
        tenant: &Tenant,
        key: &str,
        url: &str,
        event: &RoomEvent,
    ) -> Result<Result<Request<Bytes>, String>, Error> {
        let secret = self.secret(tenant, key).await?;
        let secret = secret.ok_or_else(|| no_secret(tenant, key));
        let name = event.data.room.parse().map(|room| RoomName {
            tenant: tenant.clone(),
            room,
        });
        let control = self
            .cx
            .backbone
            .inspect(move |state| name.map(|name| query::room_control(state, &name)));
        let control = control.await?.unwrap_or_default();
        Ok(secret.and_then(|secret| {
            let (body, now) = (payload(event, &control).to_string(), unix_seconds());
            let hash = STANDARD.encode(digest(&SHA256, body.as_bytes()));
            let claims = json!({"iss": key, "nbf": now, "exp": now + VALIDITY_S, "sha256": hash});
            let secret = EncodingKey::from_secret(secret.as_bytes());
            let token =
                secret.and_then(|it| jsonwebtoken::encode(&Header::default(), &claims, &it));
            Request::post(url)
                .header(header::CONTENT_TYPE, "application/webhook+json")
                .header(header::AUTHORIZATION, token.map_err(|why| why.to_string())?)
                .body(body.into())
                .map_err(|why| why.to_string())
        }))
    }

    async fn secret(&self, tenant: &Tenant, key: &str) -> Result<Option<String>, Error> {
        let secret = self.secrets.get(key).await?;
        Ok(secret
            .filter(|it| it.tenant == *tenant)
            .and_then(|mut it| it.values.pop()))
    }
}

/// Whether it is about the stream of a LiveKit client, whose tracks are reported instead.
pub(super) fn has_track_events(event: &RoomEvent) -> bool {
    matches!(
        event.kind,
        RoomEventType::StreamStarted | RoomEventType::StreamEnded
    ) && WebhookEvent::decode(&event.data.livekit[..]).is_ok_and(|it| it.participant.is_some())
}

/// An event that LiveKit lacks keeps its name, with `_` for the dot.
fn payload(event: &RoomEvent, control: &RoomControl) -> Value {
    let data = &event.data;
    let own = WebhookEvent::decode(&data.livekit[..]).unwrap_or_default();
    let name = match &event.kind {
        _ if !own.event.is_empty() => own.event,
        RoomEventType::RoomEnded => "room_finished".to_owned(),
        RoomEventType::StreamStarted => "track_published".to_owned(),
        RoomEventType::StreamEnded => "track_unpublished".to_owned(),
        other => other.as_str().replace('.', "_"),
    };
    let mut payload = json!({
        "event": name,
        "id": event.id,
        "createdAt": (data.at_ms / 1_000).to_string(),
        "room": {"sid": room_sid(&data.tenant, &data.room), "name": title_of(&data.room)},
    });
    if let Some(room) = own.room.filter(|it| it.creation_time_ms > 0) {
        payload["room"]["creationTime"] = (room.creation_time_ms / 1_000).to_string().into();
        payload["room"]["creationTimeMs"] = room.creation_time_ms.to_string().into();
        // Otherwise these are a later class's.
        if control.ended_ms < room.creation_time_ms as u64 {
            payload["room"]["metadata"] = json!(control.metadata);
            payload["room"]["maxParticipants"] = control.max_participants.into();
        }
    }
    if let Some(identity) = &data.identity {
        let name = data.name.as_deref().unwrap_or_default();
        let (sid, kind) = own.participant.as_ref().map_or_else(
            || (sid("PA", identity), Kind::Ingress),
            |it| (it.sid.clone(), it.kind()),
        );
        payload["participant"] =
            json!({"sid": sid, "kind": kind, "identity": identity, "name": name});
        if let Some(participant) = own.participant {
            payload["participant"]["joinedAt"] = participant.joined_at.to_string().into();
        }
    }
    if let Some(egress) = own.egress_info {
        payload["egressInfo"] = json!(egress);
    }
    if let Some(track) = own.track {
        payload["track"] = json!(track);
    } else if let Some(stream) = &data.stream {
        payload["track"] =
            json!({"sid": sid("TR", &format!("{stream} VIDEO")), "name": stream, "stream": stream});
    }
    payload
}
