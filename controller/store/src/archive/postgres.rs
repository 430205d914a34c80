//! The connections to PostgreSQL, and its schema.

use std::{
    error::Error as _,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use deadpool_postgres::{Manager, Object, Pool, PoolError};
use futures_util::future::BoxFuture;
use tokio::time::timeout;
use tokio_postgres::{
    Client, NoTls, SimpleQueryMessage, config::TargetSessionAttrs, error::SqlState,
};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::options::Options;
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
    name: String,
    requests: Pool,
    upkeep: Pool,
    /// For requests while it accepts no writes.
    read_only: Pool,
}

impl Database {
    /// `backbone` tells this backbone's history from another's. `ca` is in PEM; without it, this blocks while it reads
    /// the system's CAs. The error never contains the password.
    pub fn new(url: &str, backbone: &str, ca: Option<&str>) -> Result<Database, String> {
        let options = Options::new(url, ca)?;
        let tls = options.tls.map(|tls| tls.config());
        let tls = tls.transpose()?.map(MakeRustlsConnect::new);
        let mut servers = Vec::new();
        for (name, config) in options.servers {
            let pool = |size, target| {
                let mut config = config.clone();
                config.target_session_attrs(target);
                let manager = match &tls {
                    Some(tls) => Manager::new(config, tls.clone()),
                    None => Manager::new(config, NoTls),
                };
                let pool = Pool::builder(manager).max_size(size).build();
                pool.map_err(|why| why.to_string())
            };
            servers.push(Server {
                name,
                // One name may have the addresses of the primary and of its standbys.
                requests: pool(REQUEST_CONNECTIONS, TargetSessionAttrs::ReadWrite)?,
                upkeep: pool(UPKEEP_CONNECTIONS, TargetSessionAttrs::ReadWrite)?,
                read_only: pool(REQUEST_CONNECTIONS, TargetSessionAttrs::Any)?,
            });
        }
        Ok(Database {
            servers,
            preferred: AtomicUsize::new(0),
            address: options.address,
            backbone: backbone.to_owned(),
        })
    }

    /// Its URL without the password and the options.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The roles that can read the history, other than ours, its owner and superusers; only `PUBLIC` if all can.
    pub async fn readers(&self) -> Result<Vec<String>, Error> {
        self.run(Purpose::Request, |client| {
            Box::pin(async move {
                let rows = client.query_typed(include_str!("readers.sql"), &[]).await?;
                Ok(rows.iter().map(|row| row.get(0)).collect())
            })
        })
        .await
    }

    /// Creates the tables if there are none. Returns the backbone whose history they hold; empty: none.
    pub async fn prepare(&self) -> Result<String, Error> {
        self.run(Purpose::Write, |client| {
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
        let (count, first) = (self.servers.len(), self.preferred.load(Relaxed));
        let (wait, mut failures) = (REQUEST_TIMEOUT / count.min(2) as u32, Vec::new());
        for at in (first..first + count).map(|at| at % count) {
            let server = &self.servers[at];
            let begun = timeout(wait, server.begin(purpose, time)).await;
            let why = match begun.unwrap_or(Err(late(wait))) {
                Ok(connection) => return Ok(connection),
                Err(why) => why.reason(),
            };
            // Providers make a full database read-only. But one of several servers may be a former primary.
            if why == READ_ONLY && purpose == Purpose::Request && count == 1 {
                return server.begin_in(&server.read_only, time, IS_STANDBY).await;
            }
            server.close_idle();
            failures.push(match count {
                1 => why,
                _ => format!("{}: {why}", server.name),
            });
            // Another transaction may have found the primary meanwhile.
            let _ = (self.preferred).compare_exchange(at, (at + 1) % count, Relaxed, Relaxed);
        }
        Err(Error::Database(failures.join("; ")))
    }
}

impl Server {
    async fn begin(&self, purpose: Purpose, time: Duration) -> Result<Borrowed, Error> {
        let pool = match purpose {
            Purpose::Request => &self.requests,
            _ => &self.upkeep,
        };
        self.begin_in(pool, time, IS_READ_ONLY).await
    }

    async fn begin_in(
        &self,
        pool: &Pool,
        time: Duration,
        is_unfit: &str,
    ) -> Result<Borrowed, Error> {
        if pool.status().available > 0 {
            match Borrowed::begin(pool, time, is_unfit).await {
                Ok(connection) => return Ok(connection),
                Err(_) => self.close_idle(),
            }
        }
        Borrowed::begin(pool, time, is_unfit).await
    }

    /// After a restart, a switchover or the loss of the server, each idle connection would fail once.
    fn close_idle(&self) {
        for pool in [&self.requests, &self.upkeep, &self.read_only] {
            pool.retain(|_, _| false);
        }
    }
}

fn late(time: Duration) -> Error {
    Error::Database(format!("no response within {time:?}"))
}

const IS_READ_ONLY: &str = "current_setting('transaction_read_only')::boolean";
/// A standby may lack rows that have left the store.
const IS_STANDBY: &str = "pg_is_in_recovery()";

const READ_ONLY: &str = "it is a standby or read-only; name the primary, or list all servers";
const NOT_OURS: &str = "it does not hold this backbone's history; restore it, or start a new history with \
    longspan database set --force";

/// A connection in a transaction. Dropping it closes it, so that no other transaction continues that one.
struct Borrowed(Option<Object>);

impl Borrowed {
    /// Refuses a server at which the SQL condition `is_unfit` holds.
    async fn begin(pool: &Pool, time: Duration, is_unfit: &str) -> Result<Borrowed, Error> {
        let ms = time.as_millis();
        let begin = format!(
            "BEGIN; SET LOCAL statement_timeout = {ms}; SET LOCAL idle_in_transaction_session_timeout = {ms}; \
             SELECT {is_unfit}"
        );
        let connection = Borrowed(Some(pool.get().await?));
        let rows = connection.client().simple_query(&begin).await?;
        match cell(&rows, 0) {
            "t" => Err(Error::Database(READ_ONLY.into())),
            _ => Ok(connection),
        }
    }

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

/// Words in the driver's errors, and what to say instead.
const EXPLANATIONS: [(&str, &str); 4] = [
    (
        "UnknownIssuer",
        "its certificate is not from a trusted CA; pass that CA with --database-ca-file, or use \
         sslrootcert=system for a public one",
    ),
    (
        "NotValidForName",
        "its certificate is for another host; use that name, or sslmode=verify-ca with --database-ca-file",
    ),
    (
        "does not support TLS",
        "it has no TLS; enable that, or add ?sslmode=disable to the URL",
    ),
    ("does not allow writes", READ_ONLY),
];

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
            (Some(refusal), _) if refusal.message().ends_with("no encryption") => {
                format!(
                    "{}; if it needs TLS, pass its CA with --database-ca-file",
                    refusal.message()
                )
            }
            (Some(refusal), _) => refusal.message().to_owned(),
            (None, Some(cause)) => {
                let text = format!("{error}: {cause}");
                let known = EXPLANATIONS.iter().find(|(words, _)| text.contains(words));
                known.map_or(text, |(_, explanation)| (*explanation).into())
            }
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
