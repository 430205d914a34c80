//! The tokens of LiveKit's server API, which an edge checks only while no controller answers, and those of its agents.

use jsonwebtoken::{EncodingKey, Header};
use longspan_proto::{
    ids::{Room, RoomName, Tenant},
    room_title::title_of,
    user_token::{LEEWAY, issued_ms},
};

use super::{Access, Auth, Claims, Denied, MAX_IDENTITY, check_times, forbidden, invalid};

/// How far a server's clock may be off, in seconds, as at a controller.
const SERVER_LEEWAY: u64 = 60;

/// An agent's worker.
pub struct Worker {
    /// The ID of its token's key.
    pub key: String,
    /// The tenant whose rooms it serves.
    pub tenant: Tenant,
    secret: EncodingKey,
}

impl Worker {
    /// The token for one of its jobs.
    pub fn sign(&self, claims: &serde_json::Value) -> String {
        jsonwebtoken::encode(&Header::default(), claims, &self.secret).unwrap_or_default()
    }
}

impl Auth {
    /// Checks a worker's token.
    pub(crate) fn admit_worker(&self, token: &str, now: u64) -> Result<Worker, Denied> {
        if self.tenant().is_some() {
            return Err(forbidden(
                "a school's edge takes no agents' workers; connect to a public edge",
            ));
        }
        let (mut claims, worker) = self.verify(token, |key| {
            Some(Worker {
                key: key.id.clone(),
                tenant: key.tenant.clone()?,
                secret: key.server_api.clone()?,
            })
        })?;
        allow_server_clock(&mut claims);
        check_times(&claims, now)?;
        if claims.video.agent != true {
            return Err(forbidden("it has no grant video.agent"));
        } else if claims.video.room.is_some_and(|room| !room.is_empty()) {
            return Err(forbidden("it is for one room, and a worker serves all"));
        }
        worker.ok_or_else(|| {
            forbidden("its key may not call the server API; see longspan key set --server-api")
        })
    }

    /// Checks a call about a room's participants, or one that `ends` it. A server's identity is `key ID`.
    pub(crate) fn admit_call(
        &self,
        token: &str,
        room: &Room,
        ends: bool,
        now: u64,
    ) -> Result<Access, Denied> {
        let (mut claims, (id, tenant, server_api)) = self.verify(token, |key| {
            (key.id.clone(), key.tenant.clone(), key.server_api.is_some())
        })?;
        let tenant = tenant.ok_or_else(|| invalid("its key (iss) is not bound to a tenant"))?;
        let iat = claims
            .iat
            .take()
            .map(|iat| iat.as_f64().unwrap_or_default());
        let issued_ms = issued_ms(iat, claims.nbf, now);
        let user = claims.sub.take().filter(|user| !user.is_empty());
        if user.is_none() {
            allow_server_clock(&mut claims);
        }
        check_times(&claims, now)?;
        let video = &claims.video;
        let is_admin = video.is_admin(video.role()?) && video.room == Some(title_of(room));
        if !server_api {
            return Err(forbidden("its key may not call the server API"));
        } else if ends && video.room_create != true {
            return Err(forbidden("it has no grant video.roomCreate"));
        } else if !ends && !is_admin {
            return Err(forbidden("it has no grant video.roomAdmin for this room"));
        }
        let mut identity = user.unwrap_or_else(|| format!("key {id}"));
        identity.truncate(identity.floor_char_boundary(MAX_IDENTITY));
        let room = RoomName {
            tenant,
            room: room.clone(),
        };
        Ok(Access {
            issued_ms,
            ..Access::without_grants(room, identity, None)
        })
    }
}

fn allow_server_clock(claims: &mut Claims) {
    let more = SERVER_LEEWAY.saturating_sub(LEEWAY) as f64;
    claims.exp = claims.exp.map(|exp| exp + more);
    claims.nbf = claims.nbf.map(|nbf| nbf - more);
}
