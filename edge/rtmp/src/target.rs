//! The stream that a client publishes or plays.

use longspan_proto::{
    ids::{NameError, Room, Stream},
    stream_key::{self, StreamKey},
};
use percent_encoding::percent_decode_str;

/// The application of all streams: `rtmp://HOST/live/…`.
pub const APP: &str = "live";

/// The application for encoders that show a user name only: `rtmp://HOST/login`.
pub const LOGIN_APP: &str = "login";

/// Whether a client that connects to `app` has to be asked for its user name. Encoders send it only then, and those
/// that have none give up when they are asked.
pub(super) fn asks_for_user(app: &str) -> bool {
    let (path, query) = split(app);
    path.trim_matches('/').split('/').next() == Some(LOGIN_APP) && !query.contains("user=")
}

/// The target of a `publish` or `play` command.
///
/// Clients divide `rtmp://HOST/live/ROOM/STREAM?token=…` between `app` and `key` in different ways: OBS has
/// a field for each, ffmpeg takes two path segments for the app. They append the query to either one, and may
/// percent-encode names or everything. [`Target::names`] and [`Target::query`] accept all of these.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// `app` of `connect`, unchanged.
    pub app: String,
    /// The name in `publish` or `play`, unchanged.
    pub key: String,
    /// `tcUrl` of `connect`, unchanged.
    pub tc_url: String,
    /// `flashVer` of `connect`: the client's program and version.
    pub client: String,
}

/// Why a target names no stream.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TargetError {
    /// Not under [`APP`].
    #[error("application {0:?} is unknown; use rtmp://HOST/{APP} with key ROOM/STREAM")]
    App(String),
    /// Not exactly a room and a stream.
    #[error("{0:?} does not name a stream; use rtmp://HOST/{APP} with key ROOM/STREAM")]
    Shape(String),
    /// An invalid name.
    #[error(transparent)]
    Name(#[from] NameError),
}

impl Target {
    /// The room and the stream.
    pub fn names(&self) -> Result<(Room, Stream), TargetError> {
        let [(app, _), (key, _)] = [&self.app, &self.key].map(|part| split(part));
        let path = format!("{app}/{key}");
        let mut parts = path.split('/').filter(|part| !part.is_empty());
        match parts.next() {
            Some(APP | LOGIN_APP) => {}
            other => return Err(TargetError::App(other.unwrap_or_default().to_owned())),
        }
        let (Some(room), Some(stream), None) = (parts.next(), parts.next(), parts.next()) else {
            // Without the query: it may hold a token, and errors are logged.
            let named = path.trim_matches('/').trim_start_matches(APP);
            return Err(TargetError::Shape(named.trim_matches('/').to_owned()));
        };
        Ok((Room::new(room)?, Stream::new(stream)?))
    }

    /// The stream key, valid or not, if the client presents one: in place of the stream's name, as a token or as its user name.
    pub fn stream_key(&self) -> Option<String> {
        let [(app, _), (key, _)] = [&self.app, &self.key].map(|part| split(part));
        let path = format!("{app}/{key}");
        let name = path.rsplit('/').find(|part| !part.is_empty());
        let mut shown = name.map(str::to_owned).into_iter().chain(self.token());
        shown.find(|text| text.parse::<StreamKey>() != Err(stream_key::Error::Prefix))
    }

    /// The token; or the user name that an encoder sent because it was asked for one.
    pub fn token(&self) -> Option<String> {
        let token = self.query("token").or_else(|| self.query("jwt"));
        token.or_else(|| self.query("authmod").and_then(|_| self.query("user")))
    }

    /// A query parameter. Searches the key, the app and the `tcUrl`, in this order.
    pub fn query(&self, name: &str) -> Option<String> {
        [&self.key, &self.app, &self.tc_url]
            .into_iter()
            .find_map(|part| {
                let (_, query) = split(part);
                let mut pairs = query
                    .split('?')
                    .flat_map(|it| form_urlencoded::parse(it.as_bytes()));
                let (_, value) = pairs.find(|(key, _)| key == name)?;
                Some(value.into_owned())
            })
    }
}

/// The decoded path, and the query. Removes white space that users paste, and quotes left by scripts.
fn split(part: &str) -> (String, String) {
    let part = part.trim_matches(|c: char| c.is_whitespace() || c == '\'');
    if let Some((path, query)) = part.split_once('?') {
        return (percent_decode(path), query.to_owned());
    }
    let part = percent_decode(part);
    let (path, query) = part.split_once('?').unwrap_or((&part, ""));
    (path.to_owned(), query.to_owned())
}

/// Decodes percent-encoding (RFC 3986 §2.1). Leaves invalid sequences unchanged.
fn percent_decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(app: &str, key: &str) -> Target {
        Target {
            app: app.into(),
            key: key.into(),
            tc_url: String::new(),
            client: String::new(),
        }
    }

    #[test]
    fn names_are_found_however_the_url_is_divided() {
        for (app, key) in [
            ("live", "math/teacher"),
            ("live/", "/math/teacher"),
            ("live/math", "teacher"),
            ("live", "math/teacher?token=a.b-c_d"),
            ("live?token=a.b-c_d", "math/teacher"),
            ("live/math?token=a.b-c_d", "teacher"),
            ("live", "m%61th/teacher"),
            ("live/math/teacher", ""),
            ("live", "math%2Fteacher"),
            ("live", "math%2fteacher%3Ftoken%3Da.b-c_d"),
            ("live", " math/teacher\r\n"),
            ("live", "math/teacher'"),
        ] {
            let (room, stream) = target(app, key).names().unwrap();
            assert_eq!(
                (room.as_str(), stream.as_str()),
                ("math", "teacher"),
                "{app} {key}"
            );
        }
    }

    #[test]
    fn the_query_is_found_in_each_part() {
        let found = |t: Target| t.query("token");
        assert_eq!(found(target("live", "a/b?x=1&token=T")), Some("T".into()));
        assert_eq!(found(target("live?token=T%2e", "a/b")), Some("T.".into()));
        assert_eq!(found(target("live", "a%2Fb%3Ftoken%3DT")), Some("T".into()));
        assert_eq!(found(target("live", "a/b?token=T\n")), Some("T".into()));
        assert_eq!(found(target("live", "a/b?tokens=T")), None);
        let mut with_url = target("live", "a/b");
        with_url.tc_url = "rtmp://h:1935/live?token=T".into();
        assert_eq!(found(with_url), Some("T".into()));
    }

    #[test]
    fn a_stream_key_is_found_wherever_encoders_put_it() {
        let text = "lsk-05afms-y38d-jqw1-6bgn-tz49";
        let key: StreamKey = text.parse().unwrap();
        for (app, typed) in [
            ("live", text.to_owned()),
            ("live/", format!(" {text}\n")),
            ("live", format!("/{text}?x=1")),
            (&format!("live/{text}"), String::new()),
            ("live", format!("math/teacher?token={text}")),
            (&format!("login?authmod=adobe&user={text}"), "x".to_owned()),
        ] {
            let found = target(app, &typed).stream_key();
            assert_eq!(
                found.map(|it| it.parse()),
                Some(Ok(key.clone())),
                "{app} {typed}"
            );
        }
        assert_eq!(
            target("live", "math/teacher?token=a.b.c").stream_key(),
            None
        );
        let damaged = target("live", &text[..20]).stream_key();
        assert_eq!(damaged.as_deref(), Some(&text[..20]));
    }

    #[test]
    fn only_the_application_login_asks_for_a_user_name() {
        assert!(asks_for_user("login"));
        assert!(asks_for_user("/login/x"));
        assert!(!asks_for_user("login?authmod=adobe&user=anna"));
        assert!(!asks_for_user("live"));
        let token = |app| target(app, "math/teacher").token();
        assert_eq!(
            token("login?authmod=adobe&user=a.b.c").as_deref(),
            Some("a.b.c")
        );
        assert_eq!(token("live?user=anna"), None);
    }

    #[test]
    fn errors_do_not_contain_the_token() {
        let error = |app, key| target(app, key).names().unwrap_err().to_string();
        assert_eq!(
            error("vod", "a/b"),
            r#"application "vod" is unknown; use rtmp://HOST/live with key ROOM/STREAM"#
        );
        assert_eq!(
            error("live", "teacher?token=secret"),
            r#""teacher" does not name a stream; use rtmp://HOST/live with key ROOM/STREAM"#
        );
        assert!(error("live", "a/b/c").starts_with(r#""a/b/c" does not"#));
        assert!(error("live", "a b/c").starts_with(r#"room "a b" contains ' '"#));
    }
}
