//! Where a new controller keeps its records: in a file of its own, or in the operator's etcd.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use longspan_command::{
    Failure, Outcome, block_on, jwt_keys::write_private, local::files::section,
};
use longspan_proto::control::ControllerSecrets;
use longspan_store::etcd::{self, Fault};
use toml::{Table, Value};

use crate::{config, role};

/// How long etcd is waited for.
const PATIENCE: Duration = Duration::from_secs(3);

/// How to connect to an external etcd.
#[derive(Debug, Clone, clap::Args)]
pub struct Etcd {
    /// URL of an etcd member, http://HOST:2379 or https://HOST:2379; repeatable (default: the embedded store, which
    /// supports only one controller)
    #[arg(long, value_name = "URL")]
    etcd: Vec<String>,
    /// CA certificate of the etcd members (PEM)
    #[arg(long, value_name = "FILE", requires = "etcd")]
    etcd_ca: Option<PathBuf>,
    /// Client certificate for etcd (PEM)
    #[arg(long, value_name = "FILE", requires = "etcd_key")]
    etcd_cert: Option<PathBuf>,
    /// Private key of --etcd-cert (PEM)
    #[arg(long, value_name = "FILE", requires = "etcd_cert")]
    etcd_key: Option<PathBuf>,
    /// etcd user name, if authentication is enabled
    #[arg(long, value_name = "NAME", requires = "etcd_password_file")]
    etcd_user: Option<String>,
    /// File with the password of the etcd user
    #[arg(long, value_name = "FILE", requires = "etcd_user")]
    etcd_password_file: Option<PathBuf>,
    /// Prefix for all etcd keys, for a shared etcd cluster
    #[arg(long, value_name = "PREFIX", requires = "etcd")]
    etcd_prefix: Option<String>,
}

impl Etcd {
    /// `[store]`. The files stay where they are, so that whoever renews them need not know of the controller.
    pub fn section(&self) -> Outcome<Table> {
        if self.etcd.is_empty() {
            return Ok(embedded());
        }
        let mut table = shared(&self.etcd);
        for (name, file) in [
            ("ca", &self.etcd_ca),
            ("cert", &self.etcd_cert),
            ("key", &self.etcd_key),
            ("password_file", &self.etcd_password_file),
        ] {
            if let Some(file) = file {
                table.insert(name.to_owned(), absolute(file)?);
            }
        }
        for (name, text) in [("user", &self.etcd_user), ("prefix", &self.etcd_prefix)] {
            if let Some(text) = text {
                table.insert(name.to_owned(), text.clone().into());
            }
        }
        try_out(&table)?;
        Ok(table)
    }
}

/// `[store]` of a further controller, with the files that it needs.
pub fn joined(folder: &Path, secrets: &ControllerSecrets) -> Outcome<Table> {
    if secrets.etcd.is_empty() {
        return Ok(embedded());
    }
    let mut table = shared(&secrets.etcd);
    for (name, file, content) in [
        ("ca", "etcd-ca.pem", &secrets.etcd_ca),
        ("cert", "etcd-cert.pem", &secrets.etcd_cert),
        ("key", "etcd-key.pem", &secrets.etcd_key),
        ("password_file", "etcd-password", &secrets.etcd_password),
    ] {
        if !content.is_empty() {
            write_private(&folder.join(file), content.as_bytes())?;
            table.insert(name.to_owned(), file.into());
        }
    }
    for (name, text) in [
        ("user", &secrets.etcd_user),
        ("prefix", &secrets.etcd_prefix),
    ] {
        if !text.is_empty() {
            table.insert(name.to_owned(), text.clone().into());
        }
    }
    if let Some(compact) = secrets.etcd_compact {
        table.insert("compact".to_owned(), compact.into());
    }
    Ok(table)
}

fn embedded() -> Table {
    section([("kind", "embedded".into()), ("path", "store.redb".into())])
}

fn shared(endpoints: &[String]) -> Table {
    section([
        ("kind", "etcd".into()),
        ("endpoints", endpoints.to_vec().into()),
    ])
}

fn absolute(file: &Path) -> Outcome<Value> {
    let path = std::path::absolute(file)
        .map_err(|error| Failure::usage(format!("{}: {error}", file.display())))?;
    Ok(path.to_string_lossy().into_owned().into())
}

/// Asks each member once. One that is away is waited for by the controller; any other fault would stay.
fn try_out(store: &Table) -> Outcome {
    let etcd: config::Etcd = store.clone().try_into().map_err(Failure::usage)?;
    block_on(async {
        let store = etcd::Etcd::open(role::etcd::convert(etcd), PATIENCE).await;
        for fault in store.map_err(Failure::usage)?.try_out().await {
            match fault {
                Fault::Away(why) => {
                    eprintln!("longspan: {why}; the controller will wait for it");
                }
                Fault::Settings(why) => return Err(Failure::failed(why)),
            }
        }
        Ok(())
    })
}
