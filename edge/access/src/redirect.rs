//! The credential in the target of a redirect: the user's own token or stream key, encrypted for one stream at one edge
//! and a short time. That edge checks the content like any token, so the credential allows nothing that the token does
//! not. Pure: the time and the nonce are arguments.

use std::collections::HashMap;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};

use crate::auth::Denied;

/// With the version of the format. Neither a token nor a stream key starts like this.
const PREFIX: &str = "go1.";
/// Includes the difference between the clocks of two edges.
pub const LIFETIME_S: u64 = 60;
/// An HLS player repeats its credential in every request, so that stays valid for this long after each use.
const HLS_IDLE_S: u64 = 600;
/// The HLS credentials in use, some 30 bytes each. Further ones expire like all others.
const MAX_IN_USE: usize = 200_000;

/// What a credential holds.
#[derive(Clone, PartialEq, Eq)]
pub struct Content {
    /// The token or stream key.
    pub secret: String,
    /// Unix seconds.
    pub expires: u64,
    /// Whether use keeps it valid.
    pub is_for_hls: bool,
}

/// Creates and opens credentials.
#[derive(Default)]
pub struct Credentials {
    key: Option<LessSafeKey>,
    /// Until when they are valid, by nonce.
    in_use: HashMap<[u8; NONCE_LEN], u64>,
}

/// Whether this is the credential of a redirect.
pub fn is_redirect_credential(secret: &str) -> bool {
    secret.starts_with(PREFIX)
}

impl Credentials {
    /// Sets the key that all edges share, unless it is malformed.
    pub fn set_key(&mut self, key: &[u8]) {
        if let Ok(key) = UnboundKey::new(&AES_256_GCM, key) {
            self.key = Some(LessSafeKey::new(key));
        }
    }

    /// Whether a controller has sent the key.
    pub fn has_key(&self) -> bool {
        self.key.is_some()
    }

    /// A credential that opens only for the same `scope`. `None` without a key.
    pub fn seal(&self, content: &Content, scope: &str, nonce: [u8; NONCE_LEN]) -> Option<String> {
        let (expires, hls) = (content.expires.to_be_bytes(), [content.is_for_hls.into()]);
        let mut data = [&expires[..], &hls, content.secret.as_bytes()].concat();
        let (key, unique) = (self.key.as_ref()?, Nonce::assume_unique_for_key(nonce));
        key.seal_in_place_append_tag(unique, Aad::from(scope), &mut data)
            .ok()?;
        let encoded = URL_SAFE_NO_PAD.encode([&nonce[..], &data].concat());
        Some(format!("{PREFIX}{encoded}"))
    }

    /// `now` is in Unix seconds.
    pub fn open(&mut self, sealed: &str, scope: &str, now: u64) -> Result<Content, Denied> {
        if !self.has_key() {
            return Err(Denied::KeysUnavailable);
        }
        let invalid =
            |why| Denied::Invalid(format!("it is the credential of a redirect, and {why}"));
        let (nonce, content) = (self.decrypt(sealed, scope))
            .ok_or_else(|| invalid("not for this stream at this edge"))?;
        let extended = self.in_use.get(&nonce).copied();
        if now >= extended.unwrap_or(content.expires) {
            return Err(invalid("has expired; request the original URL again"));
        }
        if content.is_for_hls && (extended.is_some() || self.in_use.len() < MAX_IN_USE) {
            self.in_use.insert(nonce, now + HLS_IDLE_S);
        }
        Ok(content)
    }

    /// Forgets the credentials that have expired.
    pub fn sweep(&mut self, now: u64) {
        self.in_use.retain(|_, until| now < *until);
    }

    fn decrypt(&self, sealed: &str, scope: &str) -> Option<([u8; NONCE_LEN], Content)> {
        let mut bytes = URL_SAFE_NO_PAD.decode(sealed.strip_prefix(PREFIX)?).ok()?;
        let (nonce, data) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
        let (key, unique) = (self.key.as_ref()?, Nonce::assume_unique_for_key(*nonce));
        let plain = key.open_in_place(unique, Aad::from(scope), data).ok()?;
        let (expires, rest) = plain.split_first_chunk()?;
        let (hls, secret) = rest.split_first()?;
        let content = Content {
            secret: str::from_utf8(secret).ok()?.to_owned(),
            expires: u64::from_be_bytes(*expires),
            is_for_hls: *hls == 1,
        };
        Some((*nonce, content))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sealed(is_for_hls: bool) -> (Credentials, String) {
        let mut credentials = Credentials::default();
        credentials.set_key(&[7; 32]);
        let content = Content {
            secret: "a.b.c".into(),
            expires: LIFETIME_S,
            is_for_hls,
        };
        let sealed = credentials.seal(&content, "scope", [1; NONCE_LEN]).unwrap();
        (credentials, sealed)
    }

    #[test]
    fn a_credential_opens_unchanged_in_its_scope_and_in_time() {
        let (mut credentials, sealed) = sealed(false);
        assert_eq!(
            credentials.open(&sealed, "scope", 59).unwrap().secret,
            "a.b.c"
        );
        assert!(credentials.open(&sealed, "scope", 60).is_err());
        assert!(credentials.open(&sealed, "other", 0).is_err());
        for len in 0..sealed.len() {
            assert!(credentials.open(&sealed[..len], "scope", 0).is_err());
        }
        let without_key = Credentials::default().open(&sealed, "scope", 0);
        assert!(without_key == Err(Denied::KeysUnavailable));
        credentials.set_key(&[8; 32]);
        assert!(credentials.open(&sealed, "scope", 0).is_err());
    }

    #[test]
    fn a_credential_for_hls_stays_valid_while_it_is_used() {
        let (mut credentials, sealed) = sealed(true);
        assert!(credentials.open(&sealed, "scope", 60).is_err());
        for now in [59, 600, 1_199] {
            credentials.sweep(now);
            assert!(credentials.open(&sealed, "scope", now).is_ok(), "{now}");
        }
        assert!(credentials.open(&sealed, "scope", 1_799).is_err());
        credentials.sweep(1_799);
        assert!(credentials.in_use.is_empty());
    }
}
