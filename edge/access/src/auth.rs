//! Access control with JSON Web Tokens (RFC 7519), with LiveKit's grants.
//!
//! ```json
//! {"sub":"teacher-7","exp":1800000000,"tenant":"school-3",
//!  "video":{"room":"math","roomJoin":true,"canPublish":true,"canSubscribe":true,"canPublishData":true},
//!  "messages":{"publish":[{"topic":"chat","class":["log"]}]}}
//! ```
//!
//! As in LiveKit, a grant that is absent is given: `roomJoin` alone allows everything but running the class.
//! `video.role` replaces these defaults with those of a [`Role`].
//! The claim `messages` narrows which messages may be published ([`crate::grants`]). The header's
//! `kid` or the claim `iss` selects the key, which usually belongs to one tenant. A token is checked on
//! connecting (for HLS at each request). When it expires its holder leaves a room's messages, and with
//! `auth.streams_end` publishing and playing end, too. Pure: the time is an argument.

mod denied;
mod keys;
pub(crate) mod remote;
mod server_api;
mod signer;

pub(crate) use self::signer::Signers;
pub use self::{
    denied::{Denied, TooMany},
    server_api::Worker,
    signer::Signer,
};

use std::{collections::BTreeMap, fmt, time::Duration};

use jsonwebtoken::{Algorithm, Validation, dangerous, errors::ErrorKind};
use longspan_proto::{
    control::Keyring,
    ids::{Room, RoomName, Tenant},
    room_title::title_of,
    user_token::{LEEWAY, Role, issued_ms},
};
use parking_lot::RwLock;
use serde::Deserialize;

use self::keys::{ALGORITHMS, Key, StoredKeys};
use crate::{grants::Grants, sources::Sources};

/// The shortest secret: the hash's own length (RFC 7518 §3.2).
pub const MIN_SECRET: usize = 32;

/// The longest token that is accepted, in bytes.
pub const MAX_TOKEN: usize = 8 * 1024;

/// The longest `sub`, in bytes: it is stored with each stream that the identity publishes.
pub const MAX_IDENTITY: usize = 256;

/// A longer `name` is cut to this many bytes.
const MAX_NAME: usize = 256;

/// Whose tokens an edge accepts, and whether it requires one.
#[derive(Clone, Default)]
pub struct Config {
    /// Without a token everything is allowed, as the anonymous identity of the tenant `default`. A
    /// token that is sent is checked nevertheless.
    pub open: bool,
    /// Secrets by key id, each at least [`MIN_SECRET`] bytes.
    pub jwt_keys: BTreeMap<String, String>,
    /// A key file is configured, or the keys come from the controllers, so `jwt_keys` may be empty.
    pub has_key_file: bool,
    /// Who publishes or plays must leave when the token expires, as members of a room's messages always must.
    pub streams_end: bool,
    /// The only tenant whose users are admitted. The controllers verify their HS256 tokens.
    pub tenant: Option<Tenant>,
    /// The controllers' secrets are never written to the disk.
    pub secrets_in_memory: bool,
    /// Encrypts them there, with at least [`MIN_SECRET`] bytes; none: a key in the data directory.
    pub encryption_key: Option<Vec<u8>>,
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids: Vec<&str> = self.jwt_keys.keys().map(String::as_str).collect();
        f.debug_struct("Config")
            .field("open", &self.open)
            .field("jwt_keys", &ids)
            .field("streams_end", &self.streams_end)
            .field("tenant", &self.tenant)
            .finish()
    }
}

/// Why a configuration is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// Too short to be safe.
    #[error(
        "auth: the secret of key {id:?} has {len} bytes; HS256 needs at least {MIN_SECRET} (RFC 7518 §3.2)"
    )]
    ShortSecret {
        /// The key's id.
        id: String,
        /// The secret's length.
        len: usize,
    },
    /// The same for the key of the saved secrets.
    #[error("auth.encryption_key has {0} bytes; it needs at least {MIN_SECRET}")]
    ShortEncryptionKey(usize),
    /// Nobody could ever connect.
    #[error("auth: nobody can connect to this edge; set auth.open or auth.jwt_keys")]
    NobodyEnters,
}

/// What a user wants to do in a room.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    /// Publish a stream. The room may override [`Access::can_publish`].
    Publish,
    /// Watch streams, and see which there are.
    Watch,
    /// Join the room's messages ([`Access::grants`] says which may be published).
    Join,
    /// Moderate the room.
    Administer,
    /// List, add and delete its decks of slides. A token needs `roomAdmin`; at an open edge everybody may.
    Present,
    /// Watch its recordings.
    Replay,
    /// Export a recording. A token also needs `roomAdmin`.
    Export,
}

impl Verb {
    /// Recordings outlast their room's end, and are listed outside its residency too.
    pub fn is_for_recordings(self) -> bool {
        matches!(self, Verb::Replay | Verb::Export)
    }
}

/// Which of a room's recordings a user gets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Replays {
    /// All, and not only those of the classes that she has attended.
    pub all: bool,
    /// Also one in progress, because she could watch its class.
    pub live: bool,
}

/// A user's identity, and what it may do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Access {
    /// The room, in the token's tenant.
    pub room: RoomName,
    /// The token's subject; empty for the anonymous identity of an open edge.
    pub identity: String,
    /// The token's `name`, for people; may be empty.
    pub name: String,
    /// When the token was issued, Unix ms; 0 if it does not say.
    pub issued_ms: u64,
    /// Whether it may publish streams, unless the room says otherwise.
    pub can_publish: bool,
    /// What its streams may consist of, unless the room says otherwise.
    pub sources: Sources,
    /// Whether it may publish messages, unless the room says otherwise.
    pub can_publish_data: bool,
    /// Whether it may moderate the room.
    pub is_admin: bool,
    /// The token's role. The other fields include its grants.
    pub role: Option<Role>,
    /// Which messages may be published, if any may.
    pub grants: Grants,
    /// Which recordings it gets, if it may replay.
    pub replays: Replays,
    /// The ID of the only class that it may enter. It may also replay that.
    pub class: Option<String>,
    /// Whether presence leaves this user out.
    pub hidden: bool,
    /// When the token expires, in seconds since the Unix epoch; never for the anonymous identity.
    pub expires: Option<u64>,
    /// The key of its token, whose revocation ends its sessions.
    pub signer: Option<Signer>,
}

impl Access {
    /// For a publisher or viewer that sends no messages.
    pub fn without_grants(room: RoomName, identity: String, expires: Option<u64>) -> Access {
        Access {
            room,
            identity,
            name: String::new(),
            issued_ms: 0,
            can_publish: true,
            sources: Sources::ALL,
            can_publish_data: false,
            is_admin: false,
            role: None,
            grants: Grants::Nothing,
            replays: Replays::default(),
            class: None,
            hidden: false,
            expires,
            signer: None,
        }
    }

    /// The role that decides whom it may moderate, and who may moderate it. A stream key has none.
    pub fn rank(&self) -> Option<Role> {
        self.signer.as_ref().map(|_| rank(self.role, self.is_admin))
    }

    /// How long after `now` its session may last; both clocks count from the Unix epoch. `None`: for good.
    pub fn time_left(&self, now: Duration) -> Option<Duration> {
        let end = Duration::from_secs(self.expires?.saturating_add(LEEWAY));
        Some(end.saturating_sub(now))
    }
}

/// Checks tokens.
pub struct Auth {
    keys: RwLock<Keys>,
    stored: RwLock<StoredKeys>,
}

/// The part of the configuration that can be reloaded.
struct Keys {
    is_open: bool,
    streams_end: bool,
    tenant: Option<Tenant>,
    configured: Vec<Key>,
}

impl fmt::Debug for Auth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Auth")
            .field("open", &self.keys.read().is_open)
            .finish()
    }
}

/// The claims that select a key.
#[derive(Deserialize, Default)]
#[serde(default)]
struct Hints {
    iss: serde_json::Value,
    tenant: serde_json::Value,
}

#[derive(Deserialize)]
struct Claims {
    sub: Option<String>,
    /// Numbers with or without a fraction (RFC 7519 §2, NumericDate).
    exp: Option<f64>,
    nbf: Option<f64>,
    /// Of any type, like `name`: an application's other use of them does not invalidate its tokens.
    iat: Option<serde_json::Value>,
    name: Option<serde_json::Value>,
    tenant: Option<String>,
    #[serde(default)]
    video: VideoGrants,
    /// Parsed after the signature is checked, so that errors in it can be reported.
    messages: Option<serde_json::Value>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct VideoGrants {
    room: Option<String>,
    class: Option<String>,
    role: serde_json::Value,
    room_join: Option<bool>,
    can_publish: Option<bool>,
    can_publish_sources: serde_json::Value,
    can_subscribe: Option<bool>,
    can_replay: Option<bool>,
    can_publish_data: Option<bool>,
    hidden: Option<bool>,
    room_admin: serde_json::Value,
    room_create: serde_json::Value,
    agent: serde_json::Value,
}

impl VideoGrants {
    fn role(&self) -> Result<Option<Role>, Denied> {
        let role = match &self.role {
            serde_json::Value::Null => return Ok(None),
            serde_json::Value::String(name) => name.parse(),
            other => other.to_string().parse(),
        };
        role.map(Some)
            .map_err(|why| Denied::Invalid(format!("video.role: {why}")))
    }

    fn is_admin(&self, role: Option<Role>) -> bool {
        self.room_admin == true || (self.room_admin.is_null() && role.is_some_and(Role::teaches))
    }
}

impl Auth {
    /// Fails if the configuration is not safe or allows nobody.
    pub fn new(config: &Config) -> Result<Auth, ConfigError> {
        Ok(Auth {
            keys: RwLock::new(Keys::new(config)?),
            stored: RwLock::default(),
        })
    }

    /// Replaces the keys that the controllers have sent.
    pub(crate) fn set_keyring(&self, keyring: &Keyring) {
        *self.stored.write() = StoredKeys::new(keyring);
    }

    /// The keys that are valid now.
    pub(crate) fn signers(&self) -> Signers {
        let (keys, stored) = (self.keys.read(), self.stored.read());
        Signers::new(&stored, &keys.configured)
    }

    /// Whether some token, or none, would be accepted without a controller.
    pub(crate) fn admits_anybody(&self) -> bool {
        let keys = self.keys.read();
        keys.is_open || self.stored.read().usable(&keys.configured).next().is_some()
    }

    /// The IDs in this edge's own key file.
    pub(crate) fn own_keys(&self) -> Vec<String> {
        let keys = self.keys.read();
        keys.configured.iter().map(|key| key.id.clone()).collect()
    }

    /// Whether the controllers may find further keys on request.
    pub(crate) fn has_key_sets(&self) -> bool {
        self.stored.read().has_key_sets
    }

    /// Replaces the configuration, unless the new one is refused.
    pub fn change(&self, config: &Config) -> Result<(), ConfigError> {
        let keys = Keys::new(config)?;
        *self.keys.write() = keys;
        Ok(())
    }

    /// Checks whether the bearer of `token` may do `verb` in `room`; `now` is in seconds since the
    /// Unix epoch.
    pub(crate) fn admit(
        &self,
        token: Option<&str>,
        room: &Room,
        verb: Verb,
        now: u64,
    ) -> Result<Access, Denied> {
        let Some(token) = token.filter(|token| !token.is_empty()) else {
            return if self.keys.read().is_open && verb != Verb::Administer {
                Ok(anonymous(room))
            } else {
                Err(Denied::Missing)
            };
        };
        let read = |key: &Key| (key.id.clone(), key.tenant.clone(), key.fingerprint);
        let (claims, (id, bound, key)) = self.verify(token, read)?;
        let bound = bound.or_else(|| self.stored.read().tenant_of_file_key(&id));
        Auth::grant(claims, bound, Signer::Key(key), room, verb, now)
    }

    /// The tenant to which this edge is confined.
    pub fn tenant(&self) -> Option<Tenant> {
        self.keys.read().tenant.clone()
    }

    /// Whether only a controller can check this token's signature.
    pub(crate) fn needs_controller(&self, token: &str) -> bool {
        let header = || jsonwebtoken::decode_header(token);
        self.tenant().is_some() && header().is_ok_and(|it| it.alg == Algorithm::HS256)
    }

    /// As [`admit`](Auth::admit), but for the signature: the caller must have a controller confirm it.
    pub(crate) fn admit_unverified(
        &self,
        token: &str,
        room: &Room,
        verb: Verb,
        now: u64,
    ) -> Result<Access, Denied> {
        let claims = dangerous::insecure_decode_claims(token).map_err(unreadable)?;
        let signer = Signer::AtController(token.into());
        Auth::grant(claims, self.tenant(), signer, room, verb, now)
    }

    /// What claims allow. `bound`: the tenant of the key that has signed them.
    fn grant(
        claims: Claims,
        bound: Option<Tenant>,
        signer: Signer,
        room: &Room,
        verb: Verb,
        now: u64,
    ) -> Result<Access, Denied> {
        let expires = check_times(&claims, now)?;
        let video = &claims.video;
        let role = video.role()?;
        let is_admin = video.is_admin(role);
        let may_join = video.room_join.unwrap_or(role.is_some());
        if matches!(verb, Verb::Administer | Verb::Present | Verb::Export) && !is_admin {
            return Err(forbidden("it has no grant video.roomAdmin"));
        }
        if !matches!(verb, Verb::Administer | Verb::Present | Verb::Replay) && !may_join {
            return Err(forbidden("it has no grant video.roomJoin"));
        }
        match &video.room {
            Some(granted) if *granted == title_of(room) => {}
            Some(granted) => {
                return Err(Denied::Forbidden(format!("it is for the room {granted:?}")));
            }
            None => return Err(forbidden("it names no room in video.room")),
        }
        if verb == Verb::Watch && video.can_subscribe == Some(false) {
            return Err(forbidden("video.canSubscribe is false"));
        }
        if verb.is_for_recordings() && video.can_replay.or(video.can_subscribe) == Some(false) {
            return Err(forbidden("it has no grant video.canReplay"));
        }
        let named = claims.tenant.as_deref().map(Tenant::new).transpose();
        let tenant = match (named.map_err(|e| Denied::Invalid(e.to_string()))?, bound) {
            (Some(named), Some(bound)) if named != bound => {
                return Err(Denied::Forbidden(format!(
                    "its key does not sign for the tenant {named}; use a key of that tenant"
                )));
            }
            (named, bound) => named.or(bound).unwrap_or_else(Tenant::default_tenant),
        };
        let identity = claims.sub.unwrap_or_default();
        if identity.is_empty() || identity.len() > MAX_IDENTITY {
            return Err(Denied::Invalid(format!(
                "its subject has {} bytes; 1 to {MAX_IDENTITY} are allowed",
                identity.len()
            )));
        }
        // An agent writes captions.
        let is_trusted = is_admin || video.agent == true;
        let grants = Grants::of_token(role, claims.messages, is_trusted, &identity)
            .map_err(Denied::Invalid)?;
        let name = claims
            .name
            .as_ref()
            .and_then(|it| it.as_str())
            .unwrap_or_default();
        let iat = claims.iat.map(|iat| iat.as_f64().unwrap_or_default());
        Ok(Access {
            room: RoomName {
                tenant,
                room: room.clone(),
            },
            identity,
            name: name[..name.floor_char_boundary(MAX_NAME)].to_owned(),
            issued_ms: issued_ms(iat, claims.nbf, now),
            can_publish: video.can_publish.unwrap_or(role.is_none_or(Role::teaches)),
            sources: Sources::read(&video.can_publish_sources).map_err(Denied::Invalid)?,
            can_publish_data: video.can_publish_data != Some(false),
            is_admin,
            role,
            grants,
            replays: Replays {
                all: video.can_replay.unwrap_or(is_admin),
                live: may_join && video.can_subscribe != Some(false),
            },
            class: video.class.clone(),
            hidden: claims.video.hidden == Some(true),
            expires: Some(expires),
            signer: Some(signer),
        })
    }

    /// See [`Config::streams_end`].
    pub fn streams_end(&self) -> bool {
        self.keys.read().streams_end
    }

    /// The token's claims, and what `read` takes from its key.
    fn verify<T>(&self, token: &str, read: impl FnOnce(&Key) -> T) -> Result<(Claims, T), Denied> {
        if token.len() > MAX_TOKEN {
            return Err(Denied::Invalid(format!(
                "it has {} bytes; the limit is {MAX_TOKEN}",
                token.len()
            )));
        }
        let header = jsonwebtoken::decode_header(token).map_err(unreadable)?;
        if !ALGORITHMS.contains(&header.alg) {
            return Err(Denied::Invalid(format!(
                "its algorithm is {:?}; HS256, RS256, ES256 and EdDSA are accepted",
                header.alg
            )));
        }
        // Not trusted: it only selects the keys that the signature is checked with.
        let hints: Hints = dangerous::insecure_decode_claims(token).map_err(unreadable)?;
        let id = header.kid.as_deref().or(hints.iss.as_str());
        let (keys, stored) = (self.keys.read(), self.stored.read());
        let candidates = stored.candidates(&keys.configured, header.alg, id, hints.tenant.as_str());
        if candidates.is_empty() {
            return Err(Denied::UnknownKey);
        }
        // `exp` and `nbf` are checked by the caller, against an argument. The audience is the room, not `aud`.
        let mut validation = Validation::new(header.alg);
        validation.required_spec_claims.clear();
        validation.validate_exp = false;
        validation.validate_aud = false;
        for key in candidates {
            match jsonwebtoken::decode::<Claims>(token, &key.key, &validation) {
                Ok(data) => return Ok((data.claims, read(key))),
                Err(error) if *error.kind() == ErrorKind::InvalidSignature => {}
                // The signature is right, and a claim has the wrong type.
                Err(error) => return Err(unreadable(error)),
            }
        }
        Err(invalid("its signature is invalid"))
    }
}

impl Keys {
    fn new(config: &Config) -> Result<Keys, ConfigError> {
        Ok(Keys {
            is_open: config.open,
            streams_end: config.streams_end,
            tenant: config.tenant.clone(),
            configured: keys::configured(config)?,
        })
    }
}

/// The [rank](Access::rank) of a token that somebody else has verified.
pub fn rank_in(token: &str) -> Result<Role, Denied> {
    let Claims { video, .. } = dangerous::insecure_decode_claims(token).map_err(unreadable)?;
    let role = video.role()?;
    Ok(rank(role, video.is_admin(role)))
}

fn rank(role: Option<Role>, is_admin: bool) -> Role {
    role.unwrap_or(if is_admin {
        Role::Teacher
    } else {
        Role::Student
    })
}

fn anonymous(room: &Room) -> Access {
    let room = RoomName {
        tenant: Tenant::default_tenant(),
        room: room.clone(),
    };
    Access {
        can_publish_data: true,
        grants: Grants::All,
        replays: Replays {
            all: true,
            live: true,
        },
        ..Access::without_grants(room, String::new(), None)
    }
}

fn check_times(claims: &Claims, now: u64) -> Result<u64, Denied> {
    // Rounded in the bearer's favour; a negative number becomes 0.
    let expires = claims
        .exp
        .ok_or_else(|| invalid("it has no expiry time (exp)"))?
        .ceil() as u64;
    if expires.saturating_add(LEEWAY) <= now {
        return Err(Denied::Invalid(format!(
            "it expired {} s ago",
            now - expires
        )));
    }
    if let Some(from) = claims.nbf.map(|from| from as u64)
        && from > now.saturating_add(LEEWAY)
    {
        return Err(Denied::Invalid(format!(
            "it becomes valid in {} s",
            from - now
        )));
    }
    Ok(expires)
}

fn unreadable(error: jsonwebtoken::errors::Error) -> Denied {
    Denied::Invalid(format!("it cannot be parsed ({error})"))
}

fn invalid(why: &str) -> Denied {
    Denied::Invalid(why.to_owned())
}

fn forbidden(why: &str) -> Denied {
    Denied::Forbidden(why.to_owned())
}

#[cfg(test)]
mod tests;
