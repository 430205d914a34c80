//! Values that have the right type but cannot work, in the configuration and in the flags of `init` and `join`.

use std::{
    cell::Cell,
    net::{IpAddr, Ipv6Addr, SocketAddr},
};

use longspan_command::Role;
use longspan_proto::ids::Net;
use rustls::pki_types::ServerName;
use toml::Value;
use tracing::level_filters::LevelFilter;
use url::{Host, ParseError, SyntaxViolation, Url};

/// The longest text, in bytes, and the most addresses that a controller accepts from a node.
const MAX_TEXT: usize = 512;
const MAX_ADDRESSES: usize = 16;

/// Range of capacities in Mbit/s, the same as in the controller (`longspan_routing::Capacities`).
const MIN_MBPS: f64 = 0.1;
const MAX_MBPS: f64 = 4_000_000.0;

/// The most nets of a node, besides `internet`.
const MAX_NETS: usize = 8;

/// The longest name of a network interface, in bytes (`IFNAMSIZ` − 1).
const MAX_DEVICE: usize = 15;

const HTTP: [&str; 2] = ["https", "http"];
const RTMP: [&str; 2] = ["rtmp", "rtmps"];

/// What is wrong with a value.
#[derive(Debug)]
pub enum Fault {
    /// The role cannot do its work.
    Fatal(String),
    /// The value is wrong, but the role can work: it starts with a warning.
    Tolerated(String),
}

/// Checks the value of a key, which has the key's type.
pub fn check(role: Role, key: &str, value: &Value) -> Result<(), Fault> {
    use Fault::{Fatal, Tolerated};
    let text = value.as_str().unwrap_or_default();
    let number = value.as_float().or(value.as_integer().map(|it| it as f64));
    let within = |least: f64, most: f64| {
        let fits = number.is_some_and(|it| (least..=most).contains(&it));
        require(fits, &format!("it must be between {least} and {most}"))
    };
    let items = value.as_array().into_iter().flatten();
    let items: Vec<&str> = items.filter_map(Value::as_str).collect();
    match key {
        "node.lat" => within(-90.0, 90.0).map_err(Fatal),
        "node.lon" => within(-180.0, 180.0).map_err(Fatal),
        "node.city" => short(text).map_err(Fatal),
        "quic.advertise" | "nets.NAME.advertise" if items.len() > MAX_ADDRESSES => {
            Err(Fatal(format!("the limit is {MAX_ADDRESSES} addresses")))
        }
        // No node dials an edge.
        "quic.advertise" if role == Role::Edge => each(&items, socket).map_err(Tolerated),
        "quic.advertise" | "nets.NAME.advertise" => alternatives(&items, socket),
        "quic.uplink_mbps" | "nets.NAME.capacity_mbps" => within(MIN_MBPS, MAX_MBPS).map_err(Fatal),
        "nets.NAME.device" => device(text).map_err(Fatal),
        "webrtc.addresses" => each(&items, host).map_err(Tolerated),
        "webrtc.ice_servers" => each(&items, ice_url).map_err(Fatal),
        "controller.urls" | "store.endpoints" => alternatives(&items, |it| url(it, HTTP)),
        "controller.grpc_url" | "controller.http_url" | "http.public_url" => {
            base_url(text, HTTP).map_err(Fatal)
        }
        "rtmp.public_url" => base_url(text, RTMP).map_err(Fatal),
        "acme.domain" => parse_domain(text).map(drop).map_err(Fatal),
        "acme.directory" => parse_https_url(text).map(drop).map_err(Fatal),
        "auth.webhook" => url(text, HTTP).map_err(Fatal),
        "limits.rooms" => require(number != Some(0.0), "no room could be used").map_err(Tolerated),
        "messages.goaway_seconds" => within(0.0, 86_400.0).map_err(Tolerated),
        "log.level" => log_filter(text).map_err(Tolerated),
        _ => Ok(()),
    }
}

/// Parses `--public-url`.
pub fn parse_public_url(text: &str) -> Result<String, String> {
    base_url(text.trim(), HTTP).map(|()| text.trim().to_owned())
}

/// Parses `--acme-directory`.
pub fn parse_https_url(text: &str) -> Result<String, String> {
    require(
        text.starts_with("https://"),
        "expected a URL that starts with https://",
    )?;
    url(text, HTTP).map(|()| text.to_owned())
}

/// Parses a name that a CA can validate.
pub fn parse_domain(text: &str) -> Result<String, String> {
    require(
        matches!(ServerName::try_from(text), Ok(ServerName::DnsName(_))) && !text.ends_with('.'),
        "expected a DNS name in ASCII, such as sg.example.org",
    )?;
    Ok(text.to_ascii_lowercase())
}

/// Parses `--advertise`.
pub fn parse_host(text: &str) -> Result<String, String> {
    host(text.trim()).map(|()| text.trim().to_owned())
}

/// Checks the name of a node's `count`th net.
pub fn check_net(name: &str, count: usize) -> Checked {
    require(
        Net::new(name).map_err(|why| why.to_string())? != Net::internet(),
        "the net internet always exists, and is configured in [quic]",
    )?;
    require(count <= MAX_NETS, &format!("the limit is {MAX_NETS} nets"))
}

/// Splits `ip:port` or `host:port`. An IPv6 address loses its brackets.
pub fn split_address(text: &str) -> Option<(String, u16)> {
    if let Ok(address) = text.parse::<SocketAddr>() {
        return Some((address.ip().to_string(), address.port()));
    }
    let (host, port) = text.rsplit_once(':')?;
    let is_mistyped_ip = host.chars().all(|c| c.is_ascii_digit() || c == '.');
    (is_name(host) && !is_mistyped_ip).then_some((host.to_owned(), port.parse().ok()?))
}

/// `host:port`, with an IPv6 address in brackets (RFC 3986 §3.2.2).
pub fn join_address(host: &str, port: u16) -> String {
    match host.parse::<Ipv6Addr>() {
        Ok(ip) => format!("[{ip}]:{port}"),
        Err(_) => format!("{host}:{port}"),
    }
}

/// Whether two listeners need the same port on some address. `[::]` includes the IPv4 addresses.
pub fn overlap(a: SocketAddr, b: SocketAddr) -> bool {
    let includes = |a: SocketAddr, b: SocketAddr| {
        a.ip() == b.ip() || (a.ip().is_unspecified() && (a.is_ipv6() || b.is_ipv4()))
    };
    (includes(a, b) || includes(b, a)) && a.port() == b.port() && a.port() != 0
}

type Checked = Result<(), String>;

fn require(holds: bool, otherwise: &str) -> Checked {
    holds.then_some(()).ok_or_else(|| otherwise.to_owned())
}

fn each(items: &[&str], check: impl Fn(&str) -> Checked) -> Checked {
    let named = |item: &&str| check(item).map_err(|why| format!("{item}: {why}"));
    items.iter().try_for_each(named)
}

/// A list whose items are tried in turn, so that one valid item is enough.
fn alternatives(items: &[&str], check: impl Fn(&str) -> Checked) -> Result<(), Fault> {
    each(items, &check).map_err(|why| match items.iter().any(|item| check(item).is_ok()) {
        true => Fault::Tolerated(why),
        false => Fault::Fatal(why),
    })
}

fn short(text: &str) -> Checked {
    require(
        text.len() <= MAX_TEXT,
        &format!("the limit is {MAX_TEXT} bytes"),
    )
}

/// The URL of a STUN or TURN server (RFC 7064, RFC 7065). Browsers reject a whole list for one invalid URL.
fn ice_url(text: &str) -> Checked {
    let address = match text.split_once(':') {
        Some(("stun" | "stuns", address)) => address,
        Some(("turn" | "turns", rest)) => ["?transport=udp", "?transport=tcp"]
            .iter()
            .find_map(|query| rest.strip_suffix(query))
            .unwrap_or(rest),
        _ => "",
    };
    let parsed = split_address(address).or_else(|| split_address(&format!("{address}:3478")));
    require(
        text.is_ascii() && parsed.is_some_and(|(_, port)| port != 0),
        "expected stun:HOST[:PORT], or turn: or turns:HOST[:PORT][?transport=udp|tcp]",
    )
}

/// An IP address or a name that other machines can connect to.
fn host(text: &str) -> Checked {
    match text.parse::<IpAddr>() {
        Ok(ip) => require(
            !ip.is_unspecified() && !ip.is_multicast(),
            "other machines cannot connect to this address",
        ),
        Err(_) => require(
            is_name(text),
            "expected a host name or an IP address, without a scheme or port",
        ),
    }
}

/// Internationalized names are accepted, as browsers do.
fn is_name(text: &str) -> bool {
    let is_allowed = |c: char| c.is_alphanumeric() || "-._".contains(c);
    !text.is_empty() && text.chars().all(is_allowed)
}

fn socket(text: &str) -> Checked {
    let (name, port) = split_address(text).ok_or("expected host:port")?;
    require(port != 0, "other machines cannot connect to port 0")?;
    short(text)?;
    host(&name)
}

fn device(text: &str) -> Checked {
    require(
        (1..=MAX_DEVICE).contains(&text.len()) && !text.contains(['/', ' ', '\0']),
        "expected the name of a network interface, such as eth1",
    )
}

fn url(text: &str, schemes: [&str; 2]) -> Checked {
    use SyntaxViolation::{Backslash, C0SpaceIgnored, ExpectedDoubleSlash, TabOrNewlineIgnored};
    const PORT: &str = "the port must be between 1 and 65535";
    let [one, other] = schemes;
    // The text is used as it is written, so what only the parser would repair is an error.
    let repaired = Cell::new(None);
    let note = |it| {
        if matches!(
            it,
            Backslash | C0SpaceIgnored | ExpectedDoubleSlash | TabOrNewlineIgnored
        ) {
            repaired.set(Some(it));
        }
    };
    // `url` is built without Unicode's tables, so it would refuse an international host name.
    let ascii = text.replace(|c: char| !c.is_ascii() && c.is_alphanumeric(), "x");
    let url = match Url::options()
        .syntax_violation_callback(Some(&note))
        .parse(&ascii)
    {
        Ok(url) if schemes.contains(&url.scheme()) => url,
        Ok(_) | Err(ParseError::RelativeUrlWithoutBase) => {
            return Err(format!(
                "expected a URL that starts with {one}:// or {other}://"
            ));
        }
        Err(ParseError::InvalidPort) => return Err(PORT.into()),
        Err(why) => return Err(format!("the URL has no valid host: {why}")),
    };
    if let Some(violation) = repaired.get() {
        return Err(format!("invalid URL: {violation}"));
    }
    let has_host = match Host::parse(url.host_str().unwrap_or_default()) {
        Ok(Host::Domain(name)) => is_name(&name),
        address => address.is_ok(),
    };
    require(has_host, "the URL has no valid host")?;
    require(url.port() != Some(0), PORT)
}

/// A URL that is advertised, and to which paths are appended.
fn base_url(text: &str, schemes: [&str; 2]) -> Checked {
    url(text, schemes)?;
    require(
        !text.contains(['?', '#']),
        "the URL must not have a query or a fragment",
    )?;
    short(text)
}

/// `tracing` reads a misspelt level as the name of a module, and then logs nothing.
fn log_filter(text: &str) -> Checked {
    let selects_something = |directive: &str| {
        directive.trim().parse::<LevelFilter>().is_ok()
            || directive.contains(['=', ':', '['])
            || directive.contains("longspan")
    };
    require(
        text.split(',').any(selects_something),
        "nothing would be logged; use error, warn, info, debug or trace",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_refused_with_the_cause() {
        for text in [
            "https://a",
            "HTTP://u:p@[::1]:80/x?y",
            "https://香港.example",
        ] {
            assert_eq!(url(text, HTTP), Ok(()), "{text}");
        }
        assert_eq!(url("rtmp://192.0.2.1:1935", RTMP), Ok(()));
        for (text, cause) in [
            ("a:7440", "starts with https://"),
            ("a", "starts with https://"),
            ("https://", "no valid host"),
            ("https://a,b", "no valid host"),
            ("https://a:0", "the port"),
            ("https://a:65536", "the port"),
            ("https:a", "invalid URL"),
            ("https://a ", "invalid URL"),
        ] {
            let why = url(text, HTTP).expect_err(text);
            assert!(why.contains(cause), "{text}: {why}");
        }
    }
}
