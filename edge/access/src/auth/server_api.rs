//! The tokens of LiveKit's server API, which an edge checks only while no controller answers.

use longspan_proto::{
    ids::{Room, RoomName},
    user_token::{LEEWAY, issued_ms},
};

use super::{Access, Auth, Denied, MAX_IDENTITY, check_times, forbidden, invalid};

/// How far a server's clock may be off, in seconds, as at a controller.
const SERVER_LEEWAY: u64 = 60;

impl Auth {
    /// Checks a call about a room's participants, or one that `ends` it. A server's identity is `key ID`.
    pub(crate) fn admit_call(
        &self,
        token: &str,
        room: &Room,
        ends: bool,
        now: u64,
    ) -> Result<Access, Denied> {
        let (mut claims, (id, tenant, server_api)) = self.verify(token, |key| {
            (key.id.clone(), key.tenant.clone(), key.server_api)
        })?;
        let tenant = tenant.ok_or_else(|| invalid("its key (iss) is not bound to a tenant"))?;
        let iat = claims
            .iat
            .take()
            .map(|iat| iat.as_f64().unwrap_or_default());
        let issued_ms = issued_ms(iat, claims.nbf, now);
        let user = claims.sub.take().filter(|user| !user.is_empty());
        if user.is_none() {
            let more = SERVER_LEEWAY.saturating_sub(LEEWAY) as f64;
            claims.exp = claims.exp.map(|exp| exp + more);
            claims.nbf = claims.nbf.map(|nbf| nbf - more);
        }
        check_times(&claims, now)?;
        let video = &claims.video;
        let is_admin = video.room_admin == true && video.room.as_deref() == Some(room.as_str());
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
