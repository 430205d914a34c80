//! `longspan database …`

use std::{env, path::PathBuf};

use clap::Subcommand;
use longspan_api::{Database, DatabaseRemoval, DatabaseRequest};
use longspan_command::{Context, Outcome, Watch, fields, output};

use super::{changes::Audit, database_url::Url, printable};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Keep history in a PostgreSQL database, for all controllers
    ///
    /// The leader connects and creates the tables. TLS is required and verified, unless the URL names the controller's
    /// own machine, or has the sslmode verify-ca (any host name), no-verify (any certificate) or disable.
    Set {
        /// A file with the URL, postgres://USER:PASSWORD@HOST:5432/DATABASE, or psql's NAME=VALUE pairs; - reads
        /// standard input
        #[arg(long, value_name = "FILE")]
        url_file: PathBuf,
        /// The CA of the server's certificate, in PEM [default: the URL's sslrootcert, --ca-file, or the system's CAs]
        #[arg(long, value_name = "FILE")]
        database_ca_file: Option<PathBuf>,
        /// Where the database and the store are, such as CN,HK. Attendance with the residency scope `all` is stored only
        /// if its residency includes them
        #[arg(long, value_name = "COUNTRIES", value_delimiter = ',')]
        countries: Option<Vec<String>>,
        /// Take over a database with another history, leave the history in the present one, or add countries
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        audit: Audit,
    },
    /// Show the database, and how much history waits for it
    Show {
        #[command(flatten)]
        watch: Watch,
    },
    /// Move history back to the store, and stop using the database
    ///
    /// Audit records stay in the database.
    Rm {
        /// Leave all history in the database, where pending erasures will not reach it
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        audit: Audit,
    },
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    let json = match verb {
        Verb::Show { watch } => return printable::get(context, "/database", watch, show).await,
        Verb::Set {
            url_file,
            database_ca_file,
            countries,
            force,
            audit,
        } => {
            let mut url = Url::read(&url_file)?;
            url.ca_file = database_ca_file.or(url.ca_file);
            let body = DatabaseRequest {
                url: url.text.clone(),
                ca: (url.ca_file.as_ref().map(|file| url.read_ca(file))).transpose()?,
                countries,
                force,
                reason: audit.reason,
                owner: audit.owner.name(),
            };
            let json = set(context, &url, body).await?;
            if let Ok(Database { readers, .. }) = serde_json::from_value(json.clone())
                && !readers.is_empty()
            {
                eprintln!(
                    "longspan: warning: other roles can read the history, which names people: {readers:?}; unless they \
                     should, run REVOKE ALL ON longspan_history, longspan_meta FROM ROLE"
                );
            }
            json
        }
        Verb::Rm { force, audit } => {
            let (reason, owner) = (audit.reason, audit.owner.name());
            let body = DatabaseRemoval {
                force,
                reason,
                owner,
            };
            let json = context.api()?.send("/database/remove", &body).await?;
            if force {
                eprintln!(
                    "longspan: warning: no erasure or retention reaches the history in that database any more, or the \
                     files of its recordings; delete them yourself"
                );
            }
            json
        }
    };
    printable::show(context.format, json, show)
}

/// If nothing else names the database's CA, the controller's option does.
async fn set(
    context: &Context,
    url: &Url,
    mut body: DatabaseRequest,
) -> Outcome<serde_json::Value> {
    let is_settled = body.ca.is_some() || url.needs_no_ca;
    let Some(file) = context.ca_file.as_ref().filter(|_| !is_settled) else {
        return context.api()?.send("/database", &body).await;
    };
    if env::args_os().any(|arg| arg.as_encoded_bytes().starts_with(b"--ca-file")) {
        body.ca = Some(url.read_ca(file)?);
        // The option applies to the controller too only if that is not trusted without it.
        let mut usual = context.clone();
        usual.ca_file = env::var_os("LONGSPAN_CA_FILE").map(PathBuf::from);
        let api = match usual.api() {
            Ok(api) if api.get("/controllers").await.is_ok() => api,
            _ => context.api()?,
        };
        return api.send("/database", &body).await;
    }
    // The variable applies to the database only if it verifies that.
    let api = context.api()?;
    if let Ok(ca) = url.read_ca(file) {
        // Every node has a certificate from the controller's CA.
        body.url = url.text.replace("verify-ca", "verify-full");
        body.ca = Some(ca);
        match api.send("/database", &body).await {
            Ok(json) => {
                eprintln!(
                    "longspan: warning: the database is verified with LONGSPAN_CA_FILE; pass --database-ca-file"
                );
                return Ok(json);
            }
            Err(why) if !is_about_tls(&why.to_string()) => return Err(why),
            Err(_) => (body.url, body.ca) = (url.text.clone(), None),
        }
    }
    api.send("/database", &body).await
}

/// Whether the controller reports that a database has no TLS, or a certificate that it does not accept.
fn is_about_tls(why: &str) -> bool {
    ["TLS", "certificate", "encryption"]
        .iter()
        .any(|word| why.contains(word))
}

fn show(database: Database) -> String {
    let countries = Some(database.countries.join(",")).filter(|countries| !countries.is_empty());
    fields! {
        "State" => database.state,
        "URL" => database.url,
        "Countries" => countries,
        "Set at" => database.changed_ms.map(output::utc_time),
        "History in the store" => output::counted(database.waiting, "row"),
        "History in the leader's file" => database.file_bytes.map(|bytes| format!("{:.1} MB", bytes as f64 / 1e6)),
        "Pending erasures" => database.erasures,
        "Other readers" => Some(database.readers.join(", ")).filter(|roles| !roles.is_empty()),
        "Problem" => database.problem,
    }
}
