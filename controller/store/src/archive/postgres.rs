//! The connections to PostgreSQL, and its schema.

use std::{
    error::Error as _,
    net::IpAddr,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use deadpool_postgres::{Manager, Object, Pool, PoolError};
use futures_util::future::BoxFuture;
use rustls::ClientConfig;
use tokio::time::timeout;
use tokio_postgres::{
    Client, Config, NoTls, SimpleQueryMessage,
    config::{Host, SslMode},
    error::SqlState,
};
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::Error;

/// How long a request's transaction may take, with the wait for a connection.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for background work.
pub(super) const UPKEEP_TIMEOUT: Duration = Duration::from_secs(30);
/// Connections for requests, and for background work.
const REQUEST_CONNECTIONS: usize = 12;
const UPKEEP_CONNECTIONS: usize = 4;

/// `longspan_meta.version` counts those that have been applied. A released one never changes.
const MIGRATIONS: &[&str] = &[include_str!("schema-v1.sql")];

/// Concurrent `CREATE TABLE IF NOT EXISTS` can fail, so it takes a lock whose number is "longspan" in ASCII.
const CREATE_META: &str = "SELECT pg_advisory_xact_lock(7813585260183839086);
    CREATE TABLE IF NOT EXISTS longspan_meta (version integer NOT NULL, backbone text NOT NULL);
    INSERT INTO longspan_meta SELECT 0, '' WHERE NOT EXISTS (SELECT FROM longspan_meta)";

/// What a transaction is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// It answers a request.
    Request,
    /// It reads in the background.
    Scan,
    /// It writes, and excludes all other writers.
    Write,
}

/// A PostgreSQL database. It connects when it is used.
pub struct Database {
    servers: Vec<Server>,
    /// The server that is tried first.
    preferred: AtomicUsize,
    address: String,
    backbone: String,
}

/// One host of the URL. The driver would try them in turn, but wait for ever for one that accepts and does not answer.
struct Server {
    requests: Pool,
    upkeep: Pool,
}

impl Database {
    /// `backbone` tells this backbone's history from another's. TLS is required and verified, unless the URL has
    /// `sslmode=disable` or names only this machine. The error never contains the password.
    pub fn new(
        url: &str,
        backbone: &str,
        has_own_ca: bool,
        tls: impl FnOnce() -> Result<ClientConfig, String>,
    ) -> Result<Database, String> {
        let url = (url.replace("sslmode=verify-full", "sslmode=require"))
            .replace("sslmode=verify-ca", "sslmode=require");
        let all = parse(&url)?;
        let mode = match all.get_ssl_mode() {
            SslMode::Prefer if !has_own_ca && all.get_hosts().iter().all(is_local) => {
                SslMode::Disable
            }
            SslMode::Prefer => SslMode::Require,
            mode => mode,
        };
        let tls = match mode {
            SslMode::Disable => None,
            _ => Some(MakeRustlsConnect::new(tls()?)),
        };
        let mut servers = Vec::new();
        for url in of_each_host(&url) {
            let mut config = parse(&url)?;
            config.ssl_mode(mode).application_name("longspan");
            let pool = |size| {
                let manager = match &tls {
                    Some(tls) => Manager::new(config.clone(), tls.clone()),
                    None => Manager::new(config.clone(), NoTls),
                };
                let pool = Pool::builder(manager).max_size(size).build();
                pool.map_err(|why| why.to_string())
            };
            servers.push(Server {
                requests: pool(REQUEST_CONNECTIONS)?,
                upkeep: pool(UPKEEP_CONNECTIONS)?,
            });
        }
        Ok(Database {
            servers,
            preferred: AtomicUsize::new(0),
            address: address(&all),
            backbone: backbone.to_owned(),
        })
    }

    /// Its URL without the password and the options.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Creates the tables if there are none. Returns the backbone whose history they hold; empty: none.
    pub async fn prepare(&self) -> Result<String, Error> {
        self.run(Purpose::Request, |client| {
            Box::pin(async move {
                let encoding = client.simple_query("SHOW server_encoding").await?;
                let encoding = cell(&encoding, 0);
                if !["UTF8", "SQL_ASCII"].contains(&encoding) {
                    let why = format!("its encoding is {encoding}; create it with ENCODING 'UTF8'");
                    return Err(Error::Database(why));
                }
                client.batch_execute(CREATE_META).await?;
                let (version, backbone) = meta(client, Purpose::Write).await?;
                migrate(client, version).await?;
                Ok(backbone)
            })
        })
        .await
    }

    /// Marks it as this backbone's.
    pub async fn claim(&self) -> Result<(), Error> {
        let backbone = self.backbone.clone();
        self.run(Purpose::Request, |client| {
            Box::pin(async move { set_backbone(client, &backbone).await })
        })
        .await
    }

    /// Runs a transaction on this backbone's history.
    pub(super) async fn transact<T: Send + 'static>(
        &self,
        purpose: Purpose,
        work: impl for<'a> FnOnce(&'a Client) -> BoxFuture<'a, Result<T, Error>> + Send + 'static,
    ) -> Result<T, Error> {
        let expected = self.backbone.clone();
        self.run(purpose, move |client| {
            Box::pin(async move {
                let (version, backbone) = meta(client, purpose).await?;
                if backbone != expected {
                    return Err(Error::Database(NOT_OURS.into()));
                } else if purpose == Purpose::Write {
                    migrate(client, version).await?;
                }
                work(client).await
            })
        })
        .await
    }

    /// Uses no state of the session, so it works behind a pooler such as PgBouncer.
    async fn run<T>(
        &self,
        purpose: Purpose,
        work: impl for<'a> FnOnce(&'a Client) -> BoxFuture<'a, Result<T, Error>>,
    ) -> Result<T, Error> {
        let time = match purpose {
            Purpose::Request => REQUEST_TIMEOUT,
            _ => UPKEEP_TIMEOUT,
        };
        let transaction = async {
            let mut connection = self.begin(purpose, time).await?;
            let value = work(connection.client()).await?;
            connection.client().batch_execute("COMMIT").await?;
            connection.0.take();
            Ok(value)
        };
        timeout(time, transaction).await.map_err(|_| late(time))?
    }

    /// Begins a transaction of at most this time, at the first server that accepts it.
    async fn begin(&self, purpose: Purpose, time: Duration) -> Result<Borrowed, Error> {
        let ms = time.as_millis();
        let begin = format!(
            "BEGIN; SET LOCAL statement_timeout = {ms}; SET LOCAL idle_in_transaction_session_timeout = {ms}"
        );
        let (count, first) = (self.servers.len(), self.preferred.load(Relaxed));
        let (wait, mut failure) = (REQUEST_TIMEOUT / count.min(2) as u32, None);
        for at in (first..first + count).map(|at| at % count) {
            let Server { requests, upkeep } = &self.servers[at];
            let pool = if purpose == Purpose::Request {
                requests
            } else {
                upkeep
            };
            let start = async {
                // After a restart of the server, every idle connection fails once.
                let mut stale = pool.status().available;
                loop {
                    let connection = Borrowed(Some(pool.get().await?));
                    match connection.client().batch_execute(&begin).await {
                        Err(_) if stale > 0 => stale -= 1,
                        begun => return begun.map(|()| connection).map_err(Error::from),
                    }
                }
            };
            match timeout(wait, start).await.unwrap_or(Err(late(wait))) {
                Ok(connection) => return Ok(connection),
                Err(why) => failure = failure.or(Some(why)),
            }
            self.preferred.store((at + 1) % count, Relaxed);
        }
        Err(failure.unwrap_or(late(wait)))
    }
}

fn late(time: Duration) -> Error {
    Error::Database(format!("no response within {time:?}"))
}

fn parse(url: &str) -> Result<Config, String> {
    if !url.starts_with("postgres://") && !url.starts_with("postgresql://") {
        return Err("the URL must be like postgres://USER:PASSWORD@HOST:5432/DATABASE".into());
    }
    let config: Config = url.parse().map_err(|why| without_values(&why))?;
    let is_mangled = |host: &Host| matches!(host, Host::Tcp(name) if name.contains('@'));
    let is_cut = config.get_dbname().is_some_and(|name| name.contains('@'));
    if is_cut || config.get_hosts().iter().any(is_mangled) {
        return Err(format!("the URL has a second @; {ESCAPE_ADVICE}"));
    } else if config.get_hosts().is_empty() || config.get_user().is_none() {
        return Err("the URL needs a user and a host".into());
    }
    Ok(config)
}

/// A URL for each of the hosts that follow the credentials.
fn of_each_host(url: &str) -> Vec<String> {
    let Some((credentials, rest)) = url.split_once('@') else {
        return vec![url.to_owned()];
    };
    let (hosts, rest) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    hosts
        .split(',')
        .map(|host| format!("{credentials}@{host}{rest}"))
        .collect()
}

const ESCAPE_ADVICE: &str = "write @, /, ?, # and % in a password as %40, %2F, %3F, %23 and %25";
const NOT_OURS: &str = "it does not hold this backbone's history; restore it, or start a new history with \
    longspan database set --force";

/// A connection in a transaction. Dropping it closes it, so that no other transaction continues that one.
struct Borrowed(Option<Object>);

impl Borrowed {
    fn client(&self) -> &Client {
        self.0.as_ref().expect("it is returned only after its use")
    }
}

impl Drop for Borrowed {
    fn drop(&mut self) {
        drop(self.0.take().map(Object::take));
    }
}

/// The version of the schema, and the backbone.
async fn meta(client: &Client, purpose: Purpose) -> Result<(usize, String), Error> {
    let lock = if purpose == Purpose::Write {
        "FOR UPDATE"
    } else {
        ""
    };
    let select = format!("SELECT version, backbone FROM longspan_meta {lock}");
    let rows = client.simple_query(&select).await?;
    match cell(&rows, 0).parse().unwrap_or(0) {
        version if version > MIGRATIONS.len() => Err(Error::Database(format!(
            "its schema has version {version}, of a newer release; upgrade this controller"
        ))),
        version => Ok((version, cell(&rows, 1).to_owned())),
    }
}

async fn migrate(client: &Client, version: usize) -> Result<(), Error> {
    for (version, migration) in (1..).zip(MIGRATIONS).skip(version) {
        let script = format!("{migration}\nUPDATE longspan_meta SET version = {version}");
        client.batch_execute(&script).await?;
    }
    Ok(())
}

pub(super) async fn set_backbone(client: &Client, backbone: &str) -> Result<(), Error> {
    let backbone = (&backbone as _, tokio_postgres::types::Type::TEXT);
    let update = "UPDATE longspan_meta SET backbone = $1";
    Ok(client.query_typed(update, &[backbone]).await.map(drop)?)
}

/// A column of the first row.
fn cell(messages: &[SimpleQueryMessage], column: usize) -> &str {
    let found = messages.iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(column),
        _ => None,
    });
    found.unwrap_or_default()
}

fn is_local(host: &Host) -> bool {
    match host {
        Host::Tcp(name) => {
            name == "localhost" || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
        }
        Host::Unix(_) => true,
    }
}

fn address(config: &Config) -> String {
    let ports = config
        .get_ports()
        .iter()
        .copied()
        .cycle()
        .chain(std::iter::repeat(5432));
    let hosts = config
        .get_hosts()
        .iter()
        .zip(ports)
        .map(|(host, port)| match host {
            Host::Tcp(name) if name.contains(':') => format!("[{name}]:{port}"),
            Host::Tcp(name) => format!("{name}:{port}"),
            Host::Unix(path) => path.display().to_string(),
        });
    let (user, hosts) = (
        config.get_user().unwrap_or_default(),
        Vec::from_iter(hosts).join(","),
    );
    format!(
        "postgres://{user}@{hosts}/{}",
        config.get_dbname().unwrap_or(user)
    )
}

/// Why a URL is invalid. A password with a `?` can be taken for the name of an option, so only libpq's are named.
fn without_values(error: &tokio_postgres::Error) -> String {
    let cause = error.source().map(ToString::to_string).unwrap_or_default();
    match cause.strip_prefix("unknown option `") {
        Some(name) if name.starts_with("sslrootcert`") => {
            "the URL cannot have sslrootcert; pass the CA with --ca-file".into()
        }
        Some(name) if !name.starts_with("ssl") => {
            format!("the URL has an unknown option after its ?; {ESCAPE_ADVICE}")
        }
        _ => format!("invalid URL: {cause}"),
    }
}

impl From<tokio_postgres::Error> for Error {
    fn from(error: tokio_postgres::Error) -> Error {
        Error::Database(match (error.as_db_error(), error.source()) {
            (Some(refusal), _) if *refusal.code() == SqlState::UNDEFINED_TABLE => NOT_OURS.into(),
            (Some(refusal), _) if *refusal.code() == SqlState::INSUFFICIENT_PRIVILEGE => {
                format!(
                    "{}; make the user the owner of the database",
                    refusal.message()
                )
            }
            (Some(refusal), _) => refusal.message().to_owned(),
            (None, Some(cause)) if cause.to_string().contains("UnknownIssuer") => {
                "its certificate is not from a trusted CA; pass that CA with --ca-file".into()
            }
            (None, Some(cause)) if cause.to_string().contains("does not support TLS") => {
                "it has no TLS; enable that, or add ?sslmode=disable to the URL".into()
            }
            (None, Some(cause)) => format!("{error}: {cause}"),
            (None, None) => error.to_string(),
        })
    }
}

impl From<PoolError> for Error {
    fn from(error: PoolError) -> Error {
        match error {
            PoolError::Backend(error) => error.into(),
            other => Error::Database(other.to_string()),
        }
    }
}
