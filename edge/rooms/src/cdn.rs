//! A CDN in front of HLS (docs/operator/cdn.md): exchanges a viewer's permit for signed paths, and a signed path for the permit
//! of the CDN.

use std::{net::IpAddr, time::Duration};

use longspan_access::{
    auth::{Denied, Verb},
    cdn_signature::Period,
};
use longspan_clock::{unix_ms, unix_seconds};
use longspan_proto::{
    control::Cdn,
    ids::{RoomName, Stream},
};

use crate::{
    permit::Permit,
    protocol::Protocol,
    room::Room,
    rooms::{Rooms, TooMany},
};

/// A CDN's requests are one HLS session, whose bytes are counted separately.
const PROTOCOL: Protocol = Protocol {
    bytes: "cdn",
    ..Protocol::http("hls")
};

/// Where a viewer gets a stream's files. Times are relative, because viewers' clocks may be wrong.
#[derive(Debug)]
pub struct Lease {
    /// The directory at the CDN, with a final slash.
    pub url: String,
    /// The one that all viewers switch to.
    pub next_url: String,
    /// When they switch.
    pub next_in_ms: u64,
    /// When this viewer is to renew.
    pub renew_in_ms: u64,
    /// When `next_url` expires.
    pub expires_in_ms: u64,
}

/// Why a signed path is not served.
#[derive(Debug, thiserror::Error)]
pub enum PathError {
    /// No edge has signed it.
    #[error("this path's signature is invalid")]
    Invalid,
    /// Its time is over.
    #[error("this path has expired; request a new one from an edge")]
    Expired,
    /// The CDN has been removed, or the room's residency forbids it.
    #[error("this room does not use a CDN")]
    Disabled,
    /// The edge has had no controller since it started.
    #[error("this edge does not have the key of signed paths")]
    NoKey,
    /// The room has ended, or may not be served here.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// The room's state is not known.
    #[error("the state of the room {room} is not known")]
    Unavailable {
        /// Its name.
        room: String,
    },
    /// The edge serves as many rooms as it may.
    #[error(transparent)]
    TooMany(#[from] TooMany),
}

impl Room {
    /// Those who were among the first stay with the edges, and the others with the CDN, however the room changes.
    fn cdn_for(&self, identity: &str) -> Option<Cdn> {
        let cdn = self.with_control(|control| control.cdn.clone())?;
        (self.participants_before(identity) >= cdn.above).then_some(cdn)
    }
}

impl Rooms {
    /// Whether this edge sends a newcomer of the room to a CDN.
    pub fn sends_to_cdn(&self, room: &Room) -> bool {
        room.cdn_for("").is_some() && self.steering.cdn_key().is_some()
    }

    /// The directory at the CDN in which this viewer finds the stream's files now; `None` if it is to use an edge.
    pub fn cdn_url(&self, permit: &Permit) -> Option<String> {
        let cdn = permit.room.as_ref()?.cdn_for(&permit.access.identity)?;
        self.signed_url(permit, &cdn, Period::at(unix_seconds(), cdn.ttl_s))
    }

    /// The same for a viewer that renews it by itself, and stays a participant until then.
    pub fn cdn_lease(&self, permit: &Permit) -> Option<Lease> {
        let (room, identity) = (permit.room.as_ref()?, &permit.access.identity);
        let cdn = room.cdn_for(identity)?;
        let now_ms = unix_ms();
        let period = Period::at(now_ms / 1_000, cdn.ttl_s);
        let next_in_ms = period.next().start * 1_000 - now_ms;
        // Renewals are spread over the next period, and its last quarter is left for retries.
        let renew_in_ms = next_in_ms + rand::random_range(0..period.length * 750);
        let lease = Lease {
            url: self.signed_url(permit, &cdn, period)?,
            next_url: self.signed_url(permit, &cdn, period.next())?,
            next_in_ms,
            renew_in_ms,
            expires_in_ms: period.next().expiry() * 1_000 - now_ms,
        };
        room.expect_hls_request(identity, now_ms + renew_in_ms);
        Some(lease)
    }

    /// Checks a signed path. Returns the permit to watch its stream, and when that expires, in Unix seconds.
    pub async fn authorize_path(
        &self,
        (name, stream): (RoomName, Stream),
        signature: &str,
        address: IpAddr,
        room_wait: Duration,
    ) -> Result<(Permit, u64), PathError> {
        self.steering.wait_for_key().await;
        let key = self.steering.cdn_key().ok_or(PathError::NoKey)?;
        let expires = key.verify(&name, &stream, signature);
        let expires = expires.ok_or(PathError::Invalid)?;
        if expires <= unix_seconds() {
            return Err(PathError::Expired);
        }
        let room = self.get(&name)?;
        if room.settings(room_wait).await.is_none() {
            let room = name.room.to_string();
            return Err(PathError::Unavailable { room });
        }
        room.check_residency()?;
        room.with_control(|control| match control.cdn {
            None => Err(PathError::Disabled),
            _ if unix_ms() < control.closed_until_ms => Err(Denied::RoomEnded.into()),
            Some(_) => Ok(()),
        })?;
        let mut permit = Permit::internal(PROTOCOL, Verb::Watch, name, stream, "");
        permit.address = Some(address);
        Ok((permit, expires))
    }

    fn signed_url(&self, permit: &Permit, cdn: &Cdn, period: Period) -> Option<String> {
        let (name, stream) = (&permit.access.room, permit.stream(Verb::Watch).ok()?);
        let signature = self.steering.cdn_key()?.sign(name, stream, period.expiry());
        let (base, RoomName { tenant, room }) = (&cdn.url, name);
        Some(format!("{base}/cdn/{tenant}/{room}/{stream}/{signature}/"))
    }
}
