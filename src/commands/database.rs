//! `longspan database …`

use std::{
    io::{self, Read},
    path::{Path, PathBuf},
};

use clap::Subcommand;
use longspan_api::{Database, DatabaseRemoval, DatabaseRequest};
use longspan_command::{Context, Failure, Outcome, Watch, fields, output, text_file};

use super::{changes::Audit, printable};

/// The longest CA file, in bytes. With the URL it fits into a request.
const MAX_CA: usize = 12_000;

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Keep history in a PostgreSQL database, for all controllers
    ///
    /// The leader connects and creates the tables. TLS is required and verified, unless the URL has ?sslmode=disable or
    /// names the controller's own machine.
    Set {
        /// A file with the URL, postgres://USER:PASSWORD@HOST:5432/DATABASE; - reads standard input
        #[arg(long, value_name = "FILE")]
        url_file: PathBuf,
        /// The CA of the server's certificate, in PEM [default: the system's CAs]
        #[arg(long, value_name = "FILE")]
        ca_file: Option<PathBuf>,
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
            ca_file,
            countries,
            force,
            audit,
        } => {
            let body = DatabaseRequest {
                url: read_url(&url_file).map_err(|why| unreadable(&url_file, why))?,
                ca: ca_file.as_deref().map(read_ca).transpose()?,
                countries,
                force,
                reason: audit.reason,
                owner: audit.owner.name(),
            };
            context.api()?.send("/database", &body).await?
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

fn unreadable(file: &Path, why: impl std::fmt::Display) -> Failure {
    Failure::failed(format!("cannot read {}: {why}", file.display()))
}

fn read_url(file: &Path) -> io::Result<String> {
    let text = match file == Path::new("-") {
        true => {
            let mut bytes = Vec::new();
            io::stdin().read_to_end(&mut bytes)?;
            longspan_proto::text::decode(&bytes)?
        }
        false => text_file::read(file)?,
    };
    let url = text.trim().trim_matches(['"', '\'']);
    match url.lines().count() {
        1 => Ok(url.to_owned()),
        _ => Err(io::Error::other("it must have one line, with the URL")),
    }
}

fn read_ca(file: &Path) -> Outcome<String> {
    match text_file::read(file).map_err(|why| unreadable(file, why))? {
        ca if ca.len() <= MAX_CA => Ok(ca),
        _ => Err(unreadable(
            file,
            format!(
                "it is longer than {MAX_CA} bytes; keep only the server's CA, or add the bundle to the system's CAs"
            ),
        )),
    }
}

fn show(database: Database) -> String {
    let countries = Some(database.countries.join(",")).filter(|countries| !countries.is_empty());
    fields! {
        "State" => database.state,
        "URL" => database.url,
        "Countries" => countries,
        "Set at" => database.changed_ms.map(output::utc_time),
        "History in the store" => output::counted(database.waiting, "row"),
        "Pending erasures" => database.erasures,
        "Problem" => database.problem,
    }
}
