//! What the options of a connection string mean. One that demands security is obeyed or refused, never ignored.

use std::net::IpAddr;

use tokio_postgres::{
    Config,
    config::{ChannelBinding, SslMode, SslNegotiation},
};

use super::{
    connection_string::ConnectionString,
    tls::{Tls, Verification},
};

/// Times are in seconds, unless stated otherwise.
const DEFAULTS: [(&str, &str); 5] = [
    ("application_name", "longspan"),
    // For each address of a host, so that a transaction has time to try another.
    ("connect_timeout", "2"),
    // Probes keep an idle connection open in a NAT, and notice a server that has vanished.
    ("keepalives_idle", "5"),
    ("keepalives_interval", "5"),
    // A connection is closed when its data or probes stay unacknowledged for this long, in ms.
    ("tcp_user_timeout", "15000"),
];

/// The driver reads these.
const OF_DRIVER: &str = "user dbname options application_name channel_binding sslnegotiation load_balance_hosts \
    connect_timeout tcp_user_timeout keepalives keepalives_idle keepalives_interval keepalives_retries";
/// Pools and the encoding are ours to choose. The last line has the options of providers and other drivers.
const IGNORED: &str = "client_encoding fallback_application_name sslcompression krbsrvname gsslib gssdelegation \
    max_protocol_version keepalives_count \
    pgbouncer supa connection_limit pool_timeout pool_mode statement_cache_size uselibpqcompat";
/// Options with the values that ask for nothing more than we do, and what to do about other values.
const RESTRICTED: &[(&str, &[&str], &str)] = &[
    (
        "target_session_attrs",
        &["any", "primary", "read-write", "prefer-standby"],
        "history needs the primary",
    ),
    ("gssencmode", &["disable", "prefer"], "use TLS"),
    ("schema", &["public"], "set the user's search_path"),
    ("sslcertmode", &["allow"], "remove it"),
    ("min_protocol_version", &["3.0"], "remove it"),
    ("require_auth", &[], "channel_binding=require demands SCRAM"),
    ("requirepeer", &[], "protect the socket's directory"),
    ("sslcrl", &[], "revocation is not checked"),
    ("sslcrldir", &[], "revocation is not checked"),
    ("sslpassword", &[], "decrypt the key with openssl pkey"),
    ("passfile", &[], "put the password into the URL"),
    ("service", &[], "put its options into the URL"),
];

/// How to connect.
pub(super) struct Options {
    /// Each host's name for people, and its configuration.
    pub servers: Vec<(String, Config)>,
    pub tls: Option<Tls>,
    /// The URL without the password and the options.
    pub address: String,
}

impl Options {
    /// `ca`: the operator's CAs, in PEM.
    pub fn new(url: &str, ca: Option<&str>) -> Result<Options, String> {
        let mut string: ConnectionString = url.parse()?;
        for name in IGNORED.split(' ') {
            string.take(name);
        }
        for (name, allowed, advice) in RESTRICTED {
            if string
                .take(name)
                .is_some_and(|value| !allowed.contains(&&*value))
            {
                return Err(format!("the URL's {name} is not supported; {advice}"));
            }
        }
        let (common, hosts) = (common_config(&mut string)?, hosts(&mut string)?);
        let tls = tls(&mut string, &common, ca, hosts.iter().all(Host::is_local))?;
        string.finish()?;
        let user = common.get_user().filter(|_| !hosts.is_empty());
        let user = user.ok_or("the URL needs a user and a host")?;
        let servers = hosts.iter().map(|host| {
            let mut config = common.clone();
            // PostgreSQL has no TLS on a Unix socket.
            config.ssl_mode(match tls.is_some() && !host.is_socket() {
                true => SslMode::Require,
                false => SslMode::Disable,
            });
            config.host(&host.name).port(host.port);
            if let Some(address) = host.address {
                config.hostaddr(address);
            }
            (host.label(), config)
        });
        let labels = Vec::from_iter(hosts.iter().map(Host::label)).join(",");
        let dbname = common.get_dbname().unwrap_or(user);
        Ok(Options {
            servers: servers.collect(),
            tls,
            address: format!("postgres://{user}@{labels}/{dbname}"),
        })
    }
}

struct Host {
    name: String,
    /// It is used instead of the name's addresses.
    address: Option<IpAddr>,
    port: u16,
}

impl Host {
    fn is_socket(&self) -> bool {
        self.address.is_none() && self.name.starts_with('/')
    }

    /// Another machine's name with a loopback address is a tunnel.
    fn is_local(&self) -> bool {
        let is_loopback = |address: IpAddr| address.is_loopback();
        self.address.is_none_or(is_loopback)
            && (self.name == "localhost"
                || self.name.parse().is_ok_and(is_loopback)
                || self.is_socket())
    }

    fn label(&self) -> String {
        match &self.name {
            path if self.is_socket() => path.clone(),
            name if name.contains(':') => format!("[{name}]:{}", self.port),
            name => format!("{name}:{}", self.port),
        }
    }
}

fn hosts(string: &mut ConnectionString) -> Result<Vec<Host>, String> {
    let lists = ["host", "hostaddr", "port"].map(|name| string.take(name));
    let [names, addresses, ports] =
        (lists.each_ref()).map(|list| Vec::from_iter(list.iter().flat_map(|list| list.split(','))));
    let count = names.len().max(addresses.len());
    let fits = |list: &[&str]| list.is_empty() || list.len() == count;
    if !(fits(&names) && fits(&addresses) && (fits(&ports) || ports.len() == 1)) {
        return Err("the URL's lists of host, hostaddr and port differ in length".into());
    }
    let host = |at: usize| {
        let [name, address, port] = [&names, &addresses, &ports].map(|list| {
            list.get(at)
                .or(list.first())
                .copied()
                .filter(|item| !item.is_empty())
        });
        Ok(Host {
            name: name.or(address).ok_or_else(|| invalid("host"))?.into(),
            address: (address.map(str::parse).transpose()).map_err(|_| invalid("hostaddr"))?,
            port: port
                .map_or(Ok(5432), str::parse)
                .map_err(|_| invalid("port"))?,
        })
    };
    (0..count).map(host).collect()
}

/// What all hosts share.
fn common_config(string: &mut ConnectionString) -> Result<Config, String> {
    let (mut passed, mut config) = (ConnectionString::default(), Config::new());
    for name in OF_DRIVER.split(' ') {
        let default = DEFAULTS.iter().find(|(option, _)| *option == name);
        if let Some(value) = string
            .take(name)
            .or(default.map(|(_, value)| (*value).into()))
        {
            passed.set(name, value);
            config = passed.to_url().parse().map_err(|_| invalid(name))?;
        }
    }
    if let Some(password) = string.take_bytes("password") {
        config.password(password);
    }
    Ok(config)
}

/// Unlike libpq, this verifies the server unless the URL says not to.
fn tls(
    string: &mut ConnectionString,
    config: &Config,
    ca: Option<&str>,
    is_local: bool,
) -> Result<Option<Tls>, String> {
    let has_system_cas = match (string.take("sslrootcert").as_deref(), ca) {
        (None, _) => false,
        (Some("system"), None) => true,
        _ => return Err("the URL's sslrootcert cannot be used; remove it, and pass the CA as ca, or with --database-ca-file".into()),
    };
    let identity = match (string.take("sslcert"), string.take("sslkey")) {
        (Some(chain), Some(key)) => Some((chain, key)),
        (None, None) => None,
        _ => return Err("the URL needs both sslcert and sslkey".into()),
    };
    let versions = [("TLSv1", 0), ("TLSv1.1", 1), ("TLSv1.2", 2), ("TLSv1.3", 3)];
    let min = choice(string, "ssl_min_protocol_version", &versions)?;
    let max = choice(string, "ssl_max_protocol_version", &versions[2..])?;
    let has_sni = choice(string, "sslsni", &[("0", false), ("1", true)])?;
    let is_direct = config.get_ssl_negotiation() == SslNegotiation::Direct;
    let is_demanded = choice(string, "ssl", &[("true", ()), ("require", ())])?.is_some()
        | (choice(string, "requiressl", &[("0", false), ("1", true)])? == Some(true))
        | is_direct
        | has_system_cas
        | (config.get_channel_binding() == ChannelBinding::Require);
    let is_expected =
        is_demanded || !is_local || ca.is_some() || identity.is_some() || min.is_some();
    let (full, default) = (
        Some(Verification::Full),
        is_expected.then_some(Verification::Full),
    );
    let modes = [
        ("disable", None),
        ("allow", default),
        ("prefer", default),
        ("require", full),
        // Anybody can get a certificate from the system's CAs.
        ("verify-ca", ca.map(|_| Verification::Issuer).or(full)),
        ("verify-full", full),
        ("no-verify", Some(Verification::None)),
    ];
    match choice(string, "sslmode", &modes)?.unwrap_or(default) {
        None if is_demanded => {
            Err("the URL has sslmode=disable, and an option that needs TLS".into())
        }
        Some(Verification::None) if ca.is_some() || has_system_cas => Err(
            "sslmode=no-verify would ignore the CA; use sslmode=verify-ca, or name no CA".into(),
        ),
        verification => Ok(verification.map(|verification| Tls {
            verification,
            ca: ca.map(str::to_owned),
            identity,
            minor_versions: min.unwrap_or(2)..=max.unwrap_or(3),
            has_sni: has_sni.unwrap_or(true),
            is_direct,
        })),
    }
}

fn choice<T: Copy>(
    string: &mut ConnectionString,
    name: &str,
    choices: &[(&str, T)],
) -> Result<Option<T>, String> {
    let Some(value) = string.take(name) else {
        return Ok(None);
    };
    let found = choices.iter().find(|(text, _)| *text == value);
    found.map(|(_, choice)| Some(*choice)).ok_or_else(|| {
        let texts = Vec::from_iter(choices.iter().map(|(text, _)| *text));
        format!("{}; use one of {}", invalid(name), texts.join(", "))
    })
}

fn invalid(name: &str) -> String {
    format!("the URL's {name} is invalid")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistaken_url_is_explained_without_its_password() {
        for (url, advice) in [
            ("mysql://ann:hush@db/x?a=b", "must be like postgres://"),
            ("host=db password='hush", "must be like postgres://"),
            ("host=db password=hush", "needs a user"),
            ("postgres://db/x", "needs a user"),
            ("postgres://ann:hush/x", "port is invalid"),
            ("postgres://ann:hush@hush@db/x", "second @"),
            ("postgres://ann:x@y?hush=1@db/x", "second @"),
            ("postgres://ann@db/x?password=x&hush=1", "unknown option"),
            ("host=db user=ann password=x hush=1", "unknown option"),
            ("host=a,b,c port=1,2", "differ in length"),
        ] {
            let why = Options::new(url, None).err().expect(url);
            assert!(
                why.contains(advice) && !why.contains("hush"),
                "{url}: {why}"
            );
        }
        let url = "postgresql://ann:hush@db1,[::1]:6432/x?sslmode=disable";
        let address = Options::new(url, None).unwrap().address;
        assert_eq!(address, "postgres://ann@db1:5432,[::1]:6432/x");
    }

    #[test]
    fn a_demand_that_cannot_be_met_is_refused_by_its_name() {
        let queries = "sslmdoe=require sslmode=verify gssencmode=require sslcrl=a require_auth=md5 requirepeer=a \
            sslrootcert=ca.pem sslcert=a sslcertmode=require channel_binding=yes sslmode=disable&ssl=true \
            sslmode=no-verify&sslrootcert=system target_session_attrs=standby schema=private";
        for query in queries.split(' ') {
            let why = Options::new(&format!("postgres://ann@db?{query}"), None);
            let (why, (name, _)) = (why.err().expect(query), query.split_once('=').unwrap());
            assert!(why.contains(name) && !why.contains("password"), "{why}");
        }
    }

    #[test]
    fn only_the_url_weakens_tls_to_another_machine() {
        let full = Some(Verification::Full);
        for (rest, ca, expected) in [
            ("db", None, full),
            ("db?sslmode=allow", None, full),
            ("db?sslmode=require", Some(""), full),
            ("db?sslmode=verify-ca", None, full),
            ("db?sslmode=verify-ca", Some(""), Some(Verification::Issuer)),
            ("db?sslmode=no-verify", None, Some(Verification::None)),
            ("db?sslmode=disable", None, None),
            ("localhost,[::1],%2Frun", None, None),
            ("localhost", Some(""), full),
            ("db?hostaddr=127.0.0.1", None, full),
            ("localhost,db", None, full),
            ("localhost?host=db", None, full),
            ("localhost?hostaddr=192.0.2.1", None, full),
            ("localhost?sslmode=verify-full", None, full),
            ("localhost?channel_binding=require", None, full),
        ] {
            let options = Options::new(&format!("postgres://ann@{rest}"), ca).unwrap();
            assert_eq!(options.tls.map(|tls| tls.verification), expected, "{rest}");
        }
    }

    #[test]
    fn the_timeouts_of_a_url_replace_the_defaults() {
        for (query, seconds) in [
            ("", [2, 5, 15]),
            (
                "connect_timeout=4&keepalives_idle=60&tcp_user_timeout=3000",
                [4, 60, 3],
            ),
        ] {
            let options = Options::new(&format!("postgres://ann@db?{query}"), None).unwrap();
            let (_, config) = &options.servers[0];
            let times = [
                *config.get_connect_timeout().unwrap(),
                config.get_keepalives_idle(),
                *config.get_tcp_user_timeout().unwrap(),
            ];
            assert_eq!(times.map(|time| time.as_secs()), seconds);
        }
    }
}
