//! An RTMP server's URL and a stream key. The key and the URL's query are secret, so no error repeats its input.

use std::{fmt, net::Ipv6Addr};

/// The longest URL, and the longest key, in bytes.
const MAX_LENGTH: usize = 1_024;
/// The most characters of a destination's text that are reported.
const MAX_TEXT: usize = 300;
/// Parts of a secret that are shorter than this are too common to hide.
const MIN_SECRET_PART: usize = 4;

/// Why a destination is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// It is too long.
    #[error("the URL and the stream key may each have at most {MAX_LENGTH} bytes")]
    TooLong,
    /// It has a forbidden character.
    #[error("the URL and the stream key may only have printable ASCII characters, and no spaces")]
    Character,
    /// It is no RTMP URL.
    #[error("the URL must start with rtmp:// or rtmps://")]
    Scheme,
    /// It has a user name.
    #[error("the URL must not contain a user name or password")]
    User,
    /// Its host or port is malformed.
    #[error("the URL has an invalid host or port")]
    Host,
    /// It has no path.
    #[error("the URL needs an application after the host, as in rtmp://HOST/live")]
    NoApp,
    /// It has no key.
    #[error(
        "the stream key is missing: pass it separately, or append it as in rtmp://HOST/live/KEY"
    )]
    NoKey,
}

/// Where a stream is pushed. It is displayed without its secrets.
#[derive(Clone, PartialEq, Eq)]
pub struct Destination {
    /// RTMPS.
    pub is_secure: bool,
    /// A name, or an address without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// Secret: the path with its query, which `connect` names.
    pub app: String,
    /// Secret: what `publish` names.
    pub key: String,
    /// The scheme, host and port as they were written.
    origin: String,
}

impl Destination {
    /// Without `key`, the URL's last path segment and its query are the key.
    pub fn parse(url: &str, key: Option<&str>) -> Result<Destination, Error> {
        let (url, key) = (url.trim(), key.map(str::trim));
        for text in [url, key.unwrap_or_default()] {
            if text.len() > MAX_LENGTH {
                return Err(Error::TooLong);
            } else if !text.bytes().all(|it| it.is_ascii_graphic()) {
                return Err(Error::Character);
            }
        }
        // A URL parser would change the key: it resolves dot segments, escapes characters, and ends the path at `#`.
        let (scheme, rest) = url.split_once("://").ok_or(Error::Scheme)?;
        let scheme = scheme.to_ascii_lowercase();
        let (is_secure, default_port) = match &*scheme {
            "rtmp" => (false, 1935),
            "rtmps" => (true, 443),
            _ => return Err(Error::Scheme),
        };
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (host, port) = host_and_port(authority)?;
        let (app, key) = key.map_or_else(|| split_key(path), |key| (path, key));
        let app = app.trim_matches('/');
        if app.is_empty() || app.starts_with('?') {
            return Err(Error::NoApp);
        } else if key.is_empty() {
            return Err(Error::NoKey);
        }
        Ok(Destination {
            is_secure,
            host: host.to_owned(),
            port: port.unwrap_or(default_port),
            app: app.to_owned(),
            key: key.to_owned(),
            origin: format!("{scheme}://{authority}"),
        })
    }

    /// Secret: the URL without the key.
    pub fn url(&self) -> String {
        format!("{}/{}", self.origin, self.app)
    }

    /// Makes a text of the destination fit for logs: short, on one line, and without the secrets that it may quote.
    /// It may have encoded or divided them, so their parts are hidden too.
    pub fn redact(&self, text: &str) -> String {
        let (public, hidden) = self.split_app();
        let secrets = [&*self.key, hidden];
        let parts = secrets
            .iter()
            .flat_map(|it| it.split(|c: char| !c.is_ascii_alphanumeric()));
        let parts = parts.filter(|it| it.len() >= MIN_SECRET_PART && *it != public);
        let name = self.key.split('?').next().filter(|it| !it.is_empty());
        let mut all: Vec<&str> = parts.chain(name).chain([&*self.key]).collect();
        all.sort_by_key(|it| std::cmp::Reverse(it.len()));
        let (mut redacted, mut rest) = (String::new(), text);
        for _ in 0..MAX_TEXT {
            let Some(next) = rest.chars().next() else {
                break;
            };
            let is_next = |it: &&&str| {
                rest.get(..it.len())
                    .is_some_and(|head| head.eq_ignore_ascii_case(it))
            };
            let secret = all.iter().find(is_next);
            match secret {
                Some(_) => redacted.push_str("***"),
                None => redacted.push(if next.is_control() { ' ' } else { next }),
            }
            rest = &rest[secret.map_or(next.len_utf8(), |it| it.len())..];
        }
        redacted
    }

    /// The first path segment, and what follows. That may be a key which was left in the URL.
    fn split_app(&self) -> (&str, &str) {
        let end = self.app.find(['/', '?', '#']);
        self.app.split_at(end.unwrap_or(self.app.len()))
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.origin, self.split_app().0)
    }
}

impl fmt::Debug for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn host_and_port(authority: &str) -> Result<(&str, Option<u16>), Error> {
    if authority.contains('@') {
        return Err(Error::User);
    }
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !authority.ends_with(']') => {
            let port = port.parse().ok().filter(|it| *it > 0);
            (host, Some(port.ok_or(Error::Host)?))
        }
        _ => (authority, None),
    };
    let is_name = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    match host.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
        Some(address) if address.parse::<Ipv6Addr>().is_ok() => Ok((address, port)),
        None if !host.is_empty() && host.chars().all(is_name) => Ok((host, port)),
        _ => Err(Error::Host),
    }
}

/// A key's query may contain slashes. Where the application has the query (`live2?backup=1/KEY`), the last one counts.
fn split_key(path: &str) -> (&str, &str) {
    let before_query = path.split('?').next().unwrap_or_default();
    let slash = before_query.rfind('/').or_else(|| path.rfind('/'));
    slash.map_or((path, ""), |at| (&path[..at], &path[at + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_forms_that_platforms_give_are_parsed() {
        #[rustfmt::skip]
        let cases = [
            ("rtmp://a.example/live2", Some("k"), ("a.example", 1935, "live2", "k", "rtmp://a.example/live2")),
            ("RTMPS://a.example/rtmp/", Some(" k\r\n"), ("a.example", 443, "rtmp", "k", "rtmps://a.example/rtmp")),
            ("rtmp://[::1]:19/a/b/k?s=x/y", None, ("::1", 19, "a/b", "k?s=x/y", "rtmp://[::1]:19/a")),
            ("rtmp://h/live2?backup=1/k", None, ("h", 1935, "live2?backup=1", "k", "rtmp://h/live2")),
            ("rtmp://h/live-bvc/?name=n&key=k", None, ("h", 1935, "live-bvc", "?name=n&key=k", "rtmp://h/live-bvc")),
        ];
        for (url, key, expected) in cases {
            let it = Destination::parse(url, key).unwrap();
            assert_eq!(
                (&*it.host, it.port, &*it.app, &*it.key, &*format!("{it:?}")),
                expected
            );
            assert_eq!(Destination::parse(&it.url(), Some(&it.key)), Ok(it));
        }
    }

    #[test]
    fn malformed_destinations_are_rejected() {
        for (url, error) in [
            ("https://h/live/k", Error::Scheme),
            ("rtmp://me:secret@h/live/k", Error::User),
            ("rtmp://h:70000/live/k", Error::Host),
            ("rtmp://h?k/live/k", Error::Host),
            ("rtmp:///live/k", Error::Host),
            ("rtmp://h", Error::NoApp),
            ("rtmp://h/live", Error::NoKey),
            ("rtmp://h/live/", Error::NoKey),
            ("rtmp://h/live/k k", Error::Character),
            (&"x".repeat(MAX_LENGTH + 1), Error::TooLong),
        ] {
            assert_eq!(Destination::parse(url, None), Err(error), "{url}");
        }
    }

    #[test]
    fn secrets_are_hidden_in_whatever_form_they_are_quoted() {
        let it = Destination::parse(
            "rtmp://h/live?pass=hunter2",
            Some("live_ab?sig=c0ffee+beef"),
        )
        .unwrap();
        for (text, expected) in [
            ("live_ab?sig=c0ffee+beef is in use", "*** is in use"),
            ("no stream live/live_ab\r\n", "no stream live/***  "),
            ("bad C0FFEE%2Bbeef, hunter2", "bad ***%2B***, ***"),
        ] {
            assert_eq!(it.redact(text), expected);
        }
        let long = "é".repeat(MAX_TEXT - 1);
        assert_eq!(it.redact(&format!("{long}hunter2 and more")), long + "***");
    }
}
