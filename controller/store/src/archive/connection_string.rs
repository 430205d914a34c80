//! The two forms of libpq's connection strings (PostgreSQL's manual, "Connection Strings").

use std::{collections::BTreeMap, str::FromStr};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

const FORMS: &str = "the URL must be like postgres://USER:PASSWORD@HOST:5432/DATABASE, or like host=HOST user=USER \
    password='PASSWORD' dbname=DATABASE";
const ESCAPE_ADVICE: &str =
    "write @, /, ?, &, # and % in a user or password as %40, %2F, %3F, %26, %23 and %25";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// The options of a URL, or of `NAME=VALUE` pairs. No error contains a value.
#[derive(Default)]
pub struct ConnectionString {
    /// A password need not be UTF-8.
    options: BTreeMap<String, Vec<u8>>,
    /// The names that may be the rest of a password that is not escaped.
    secret_names: Vec<String>,
}

impl ConnectionString {
    /// Removes an option. An empty one counts as absent.
    pub fn take(&mut self, name: &str) -> Option<String> {
        let value = self.take_bytes(name)?;
        Some(String::from_utf8_lossy(&value).into_owned())
    }

    pub(super) fn take_bytes(&mut self, name: &str) -> Option<Vec<u8>> {
        self.options.remove(name).filter(|value| !value.is_empty())
    }

    /// Adds or replaces an option.
    pub fn set(&mut self, name: &str, value: impl Into<Vec<u8>>) {
        self.options.insert(name.to_owned(), value.into());
    }

    /// A URL with all options, also the password.
    pub fn to_url(&self) -> String {
        let mut options = Vec::from_iter(&self.options);
        // Secret names stay behind the password.
        options.sort_by_key(|(name, _)| (self.secret_names.contains(name), *name == "password"));
        let pairs = options.iter().map(|(name, value)| {
            let name = percent_encode(name.as_bytes(), ESCAPED);
            format!("{name}={}", percent_encode(value, ESCAPED))
        });
        format!("postgres://?{}", Vec::from_iter(pairs).join("&"))
    }

    /// Fails if an option has not been taken: it may be a misspelt demand for security.
    pub(super) fn finish(self) -> Result<(), String> {
        match self.options.keys().next() {
            None => Ok(()),
            Some(name) if self.secret_names.contains(name) => Err(
                "the URL has an unknown option after the password; correct it, or escape the password".into(),
            ),
            Some(name) => Err(format!("the URL has the unknown option {name:?}; correct or remove it")),
        }
    }

    /// Reads what follows the scheme.
    fn read_url(&mut self, text: &str) -> Result<(), String> {
        let is_query = |text: &str| {
            let mut pairs = text.split(['?', '&']).skip(1);
            pairs.any(|pair| pair.starts_with("user=") || pair.starts_with("password="))
        };
        let (login, rest) = (text.split_once('@'))
            .filter(|(login, _)| !is_query(login))
            .unwrap_or(("", text));
        let (user, password) = split(login, ':');
        let (location, query) = split(rest, '?');
        let (servers, dbname) = split(location, '/');
        let pairs = Vec::from_iter(query.split('&').filter(|pair| !pair.is_empty()));
        let has_stray_at = |pair: &&str| {
            let may_have_at = ["user", "password", "options", "application_name"];
            pair.contains('@') && !may_have_at.contains(&split(pair, '=').0)
        };
        if location.contains('@') || pairs.iter().any(has_stray_at) {
            return Err(format!("the URL has a second @; {ESCAPE_ADVICE}"));
        }
        let servers: Option<(Vec<_>, Vec<_>)> = servers.split(',').map(host_and_port).collect();
        let (hosts, ports) = servers.ok_or("the URL has an invalid IPv6 address")?;
        let (hosts, ports) = (hosts.join(","), ports.join(","));
        let parts = [
            ("user", user),
            ("password", password),
            ("host", &hosts),
            ("port", &ports),
            ("dbname", dbname),
        ];
        for (name, value) in parts.into_iter().filter(|(_, value)| !value.is_empty()) {
            self.set(name, Vec::from_iter(percent_decode_str(value)));
        }
        let pairs = pairs.iter().map(|pair| {
            let (name, value) = pair.split_once('=')?;
            let name = percent_decode_str(name).decode_utf8_lossy().into_owned();
            Some((name, percent_decode_str(value).collect()))
        });
        let pairs: Option<_> = pairs.collect();
        self.extend(pairs.ok_or("the URL has an option without =")?);
        Ok(())
    }

    fn extend(&mut self, pairs: Vec<(String, Vec<u8>)>) {
        let names = pairs.iter().map(|(name, _)| name.clone());
        self.secret_names
            .extend(names.skip_while(|name| name != "password").skip(1));
        self.options.extend(pairs);
    }
}

impl FromStr for ConnectionString {
    type Err = String;

    fn from_str(text: &str) -> Result<ConnectionString, String> {
        let mut string = ConnectionString::default();
        match text.split_once("://") {
            Some(("postgres" | "postgresql", rest)) => string.read_url(rest)?,
            _ => string.extend(pairs(text).ok_or(FORMS)?),
        }
        Ok(string)
    }
}

fn split(text: &str, separator: char) -> (&str, &str) {
    text.split_once(separator).unwrap_or((text, ""))
}

fn host_and_port(server: &str) -> Option<(&str, &str)> {
    let Some(ipv6) = server.strip_prefix('[') else {
        return Some(split(server, ':'));
    };
    (ipv6.split_once("]:")).or_else(|| Some((ipv6.strip_suffix(']')?, "")))
}

/// Reads `NAME=VALUE NAME='VALUE'`. A backslash escapes the next character.
fn pairs(mut text: &str) -> Option<Vec<(String, Vec<u8>)>> {
    let mut pairs = Vec::new();
    while !text.trim_ascii().is_empty() {
        let (name, rest) = text.split_once('=')?;
        let (name, rest) = (name.trim_ascii(), rest.trim_ascii_start());
        if !name.chars().all(|c| c.is_ascii_lowercase() || c == '_') {
            return None;
        }
        let is_quoted = rest.starts_with('\'');
        let (mut rest, mut value) = (rest[usize::from(is_quoted)..].chars(), String::new());
        loop {
            match rest.next() {
                None if is_quoted => return None,
                None => break,
                Some('\'') if is_quoted => break,
                Some(c) if c.is_ascii_whitespace() && !is_quoted => break,
                Some('\\') => value.extend(rest.next()),
                Some(c) => value.push(c),
            }
        }
        pairs.push((name.to_owned(), value.into()));
        text = rest.as_str();
    }
    Some(pairs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_forms_have_the_same_options() {
        for text in [
            "postgres://ann%40db:a%20'%2F+@db,[::1]:6432/x",
            "postgres://ann%40db:a '/+@db,[::1]:6432/x?",
            "postgresql://db,[::1]:6432/y?user=ann@db&dbname=x&password=a%20'/+&",
            r"host=db,::1 port = ,6432 user=ann@db dbname='x' password='a \'/+' ",
        ] {
            assert_eq!(
                text.parse::<ConnectionString>().unwrap().to_url(),
                "postgres://?dbname=x&host=db%2C%3A%3A1&port=%2C6432&user=ann%40db&password=a%20%27%2F%2B",
                "{text}"
            );
        }
    }
}
