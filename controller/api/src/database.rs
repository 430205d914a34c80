//! The database for history.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

string_enum! {
    /// Where history goes.
    DatabaseState {
        /// No database is set. History stays in the store, and the oldest in the leader's file.
        None = "none",
        /// History moves to the database.
        Connected = "connected",
        /// The database cannot be used. New history waits in the store.
        Unreachable = "unreachable",
        /// History is moving back to the store.
        Returning = "returning",
    }
}

/// The PostgreSQL database that holds history.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Database {
    /// Its state.
    pub state: DatabaseState,
    /// Its URL, without the password and the options.
    pub url: Option<String>,
    /// The countries of the database and the store.
    pub countries: Vec<String>,
    /// What needs attention, for people. Without a database: that recordings near their limit, or that a file of history is not usable.
    pub problem: Option<String>,
    /// The finished classes, attendance lists, recordings, audit records and usage in the store.
    pub waiting: usize,
    /// The size of the leader's file, which has the history that exceeds the store's limits. Null if it has none.
    #[serde(default)]
    pub file_bytes: Option<u64>,
    /// The erasures that history still has to undergo. What they cover is hidden.
    pub erasures: usize,
    /// The other roles of the database that can read the history, without superusers. `PUBLIC` stands for all.
    #[serde(default)]
    pub readers: Vec<String>,
    /// When it was set, Unix ms.
    pub changed_ms: Option<u64>,
}

/// Names the database.
#[derive(Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DatabaseRequest {
    /// `postgres://USER:PASSWORD@HOST:PORT/DATABASE`, or libpq's `NAME=VALUE` pairs. It is stored encrypted. Its
    /// `sslcert` and `sslkey` are PEM texts, not files.
    pub url: String,
    /// The CA of the server's certificate, in PEM. Default: the system's CAs.
    pub ca: Option<String>,
    /// The countries in which the database and the store are (ISO 3166-1 alpha-2). The attendance of a room with the
    /// residency scope `all` is stored only if its residency includes them all. Default: unknown.
    pub countries: Option<Vec<String>>,
    /// Take over a database with another history, leave the history in the present one, or add countries.
    #[serde(default)]
    pub force: bool,
    /// For the audit log.
    pub reason: Option<String>,
    /// Who makes the change. Only with the admin token.
    pub owner: Option<String>,
}

/// Stops using the database.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DatabaseRemoval {
    /// Leave all history in the database, and drop the erasures that wait for it.
    #[serde(default)]
    pub force: bool,
    /// For the audit log.
    pub reason: Option<String>,
    /// Who makes the change. Only with the admin token.
    pub owner: Option<String>,
}
