//! Signs tokens for users: JSON Web Tokens (RFC 7519) with HS256 and the grants of LiveKit, as edges check them.

use std::path::Path;

use jsonwebtoken::{Algorithm, EncodingKey, Header};
use longspan_clock::unix_time;
use longspan_command::{Failure, Outcome, failure::hint, jwt_keys};
use longspan_proto::user_token::Role;
use serde_json::json;

/// The permissions of a token.
pub struct Grant<'a> {
    /// Name of the room.
    pub room: &'a str,
    /// ID of the only class that it enters.
    pub class: Option<&'a str>,
    /// Identity of the user. A publisher with the same identity takes over the stream.
    pub identity: &'a str,
    /// Display name of the user.
    pub name: Option<&'a str>,
    /// Role of the user.
    pub role: Option<Role>,
    /// Allows publishing.
    pub publish: bool,
    /// Allows moderating the room.
    pub admin: bool,
    /// Lifetime.
    pub seconds: u64,
    /// Tenant of the room; `None` for that of the key, or `default`.
    pub tenant: Option<&'a str>,
}

/// Signs a token with the key `id`, or with the first key of the file.
pub fn mint(keys: &Path, id: Option<&str>, grant: &Grant<'_>) -> Outcome<String> {
    let known = jwt_keys::read(keys)?;
    let (id, secret) = match id {
        Some(id) => known.get_key_value(id).ok_or_else(|| {
            let suggestion = hint(id, known.keys().map(String::as_str));
            Failure::not_found(format!(
                "{} contains no key {id:?}{suggestion}",
                keys.display()
            ))
        })?,
        None => known.first_key_value().ok_or_else(|| {
            Failure::not_found(format!(
                "{} contains no key; create one with longspan key create --file {}",
                keys.display(),
                keys.display()
            ))
        })?,
    };
    sign(id, secret, grant)
}

/// Signs a token with the secret of the key `id`.
pub fn sign(id: &str, secret: &str, grant: &Grant<'_>) -> Outcome<String> {
    let now = unix_time();
    let mut claims = json!({
        "iss": id,
        "sub": grant.identity,
        // With a fraction, so that a token from the same second as a removal counts as later.
        "iat": now.as_secs_f64(),
        "nbf": now.as_secs(),
        "exp": now.as_secs().saturating_add(grant.seconds),
        "video": { "roomJoin": true, "canPublish": grant.publish, "canSubscribe": true, "room": grant.room },
    });
    if let Some(role) = grant.role {
        claims["video"] = json!({ "room": grant.room, "role": role.name() });
        if grant.publish {
            claims["video"]["canPublish"] = true.into();
        }
    }
    if grant.admin {
        claims["video"]["roomAdmin"] = true.into();
    }
    if let Some(class) = grant.class {
        claims["video"]["class"] = class.into();
    }
    if let Some(name) = grant.name {
        claims["name"] = name.into();
    }
    if let Some(tenant) = grant.tenant {
        claims["tenant"] = tenant.into();
    }
    let header = Header {
        kid: Some(id.to_owned()),
        ..Header::new(Algorithm::HS256)
    };
    EncodingKey::from_secret(secret.as_bytes())
        .and_then(|key| jsonwebtoken::encode(&header, &claims, &key))
        .map_err(|error| Failure::failed(format!("cannot sign the token: {error}")))
}
