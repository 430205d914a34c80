//! The STUN and TURN servers that clients are offered, and the credentials for the operator's own.

use std::time::Duration;

use aws_lc_rs::{digest, hmac};
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use longspan_access::auth::Access;

/// How long credentials from a shared secret allow new allocations. The edge cannot revoke them.
const VALIDITY: Duration = Duration::from_secs(3_600);

/// A STUN or TURN server, as one client may use it.
#[derive(Clone, PartialEq, Eq)]
pub struct IceServer {
    /// `stun:`, `stuns:` (RFC 7064), `turn:` or `turns:` (RFC 7065).
    pub url: String,
    /// The user name and password of a TURN server.
    pub credentials: Option<(String, String)>,
}

/// The operator's own servers.
#[derive(Clone, Default)]
pub struct ExternalServers {
    /// As [`IceServer::url`].
    pub urls: Vec<String>,
    /// For those that are TURN servers.
    pub auth: Option<TurnAuth>,
}

/// How clients authenticate at the operator's TURN servers.
#[derive(Clone)]
pub enum TurnAuth {
    /// The same for all users.
    Static {
        /// The user name.
        username: String,
        /// The password.
        credential: String,
    },
    /// The secret from which both sides derive temporary credentials: coturn's `static-auth-secret`.
    SharedSecret(String),
}

impl IceServer {
    /// The value of its `Link` header (RFC 9725 §4.6).
    pub fn link(&self) -> String {
        let link = format!("<{}>; rel=\"ice-server\"", self.url);
        let Some((username, credential)) = &self.credentials else {
            return link;
        };
        let [username, credential] =
            [username, credential].map(|text| text.replace('\\', "\\\\").replace('"', "\\\""));
        format!("{link}; username=\"{username}\"; credential=\"{credential}\"")
    }
}

impl ExternalServers {
    /// The servers with the credentials for a session of `user`. `now` is in seconds since the Unix epoch.
    pub fn ice_servers(&self, user: &Access, session: &str, now: u64) -> Vec<IceServer> {
        let credentials = self.auth.as_ref().map(|auth| match auth {
            TurnAuth::Static {
                username,
                credential,
            } => (username.clone(), credential.clone()),
            TurnAuth::SharedSecret(secret) => temporary(secret, &pseudonym(user, session), now),
        });
        let server = |url: &String| IceServer {
            url: url.clone(),
            credentials: credentials.clone().filter(|_| url.starts_with("turn")),
        };
        self.urls.iter().map(server).collect()
    }
}

/// The user name `EXPIRY:USER`, and its HMAC as the password.
fn temporary(secret: &str, user: &str, now: u64) -> (String, String) {
    let username = format!("{}:{user}", now + VALIDITY.as_secs());
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes());
    let password = STANDARD.encode(hmac::sign(&key, username.as_bytes()));
    (username, password)
}

/// Names a user of a room for quotas, without showing the identity. An anonymous user has a name for each session.
pub(crate) fn pseudonym(user: &Access, session: &str) -> String {
    let name = match user.identity.as_str() {
        "" => session.to_owned(),
        identity => format!("{} {} {identity}", user.room.tenant, user.room.room),
    };
    URL_SAFE_NO_PAD.encode(&digest::digest(&digest::SHA256, name.as_bytes()).as_ref()[..12])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_quotes_its_credentials() {
        let mut server = IceServer {
            url: "turn:t.example.org?transport=udp".to_owned(),
            credentials: None,
        };
        let plain = r#"<turn:t.example.org?transport=udp>; rel="ice-server""#;
        assert_eq!(server.link(), plain);
        server.credentials = Some(("anna".to_owned(), r#"a"b\c"#.to_owned()));
        let quoted = r#"; username="anna"; credential="a\"b\\c""#;
        assert_eq!(server.link(), format!("{plain}{quoted}"));
    }
}
