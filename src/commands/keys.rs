//! `longspan key …`: the keys with which users' tokens are signed, in a file that edges read
//! (`auth.jwt_keys`; again at SIGHUP). `longspan key stream …` is in [`stream_keys`].

use std::path::PathBuf;

use clap::Subcommand;
use longspan_command::{
    Context, Failure, Format, Outcome, block_on, jwt_keys, local::data_dir, output,
};
use longspan_proto::ids::{Room, Tenant};
use serde_json::{Value, json};

use super::stream_keys;
use crate::token;

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Create a signing key; its secret is shown only once
    Create {
        #[command(flatten)]
        file: KeyFile,
        /// The key's ID (a token's kid or iss)
        #[arg(long)]
        id: String,
    },
    /// List signing keys, without their secrets
    Ls {
        #[command(flatten)]
        file: KeyFile,
    },
    /// Sign an access token for one user of one room
    Token {
        #[command(flatten)]
        file: KeyFile,
        /// Sign with this key [default: the first in the file]
        #[arg(long)]
        id: Option<String>,
        /// The room
        #[arg(long)]
        room: String,
        /// The room's tenant
        #[arg(long)]
        tenant: Option<String>,
        /// The user's identity; a new connection with the same identity takes over the stream
        #[arg(long, default_value = "guest")]
        identity: String,
        /// Allow publishing
        #[arg(long)]
        publish: bool,
        /// Expire after this time, such as 90s, 30m or 8h
        #[arg(long, default_value = "8h", value_parser = output::duration)]
        ttl: std::time::Duration,
    },
    /// Manage stream keys, with which encoders publish
    #[command(subcommand)]
    Stream(stream_keys::Verb),
}

/// The option that names the key file.
#[derive(Debug, clap::Args)]
pub struct KeyFile {
    /// The key file [default: that of the local controller or of `longspan up`]
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
}

impl KeyFile {
    fn path(&self, context: &Context) -> Outcome<PathBuf> {
        if let Some(file) = &self.file {
            return Ok(file.clone());
        }
        if let Some(keys) = context.controller_here()?.and_then(|here| here.jwt_keys) {
            return Ok(keys);
        }
        let dir = context.data_dir()?;
        let running = data_dir::running(&dir)?.ok_or_else(|| {
            Failure::failed(format!(
                "no key file: pass the edges' auth.jwt_keys with --file (longspan up is not running in {})",
                dir.display()
            ))
        })?;
        Ok(running.jwt_keys)
    }
}

pub fn run(verb: Verb, context: &Context) -> Outcome {
    match verb {
        Verb::Stream(verb) => block_on(stream_keys::run(verb, context)),
        Verb::Create { file, id } => {
            let file = file.path(context)?;
            let secret = jwt_keys::create(&file, &id)?;
            eprintln!(
                "longspan: added key {id} to {}; edges that joined with a token load it within seconds, others on SIGHUP or restart",
                file.display()
            );
            output::object(context.format, &json!({ "id": id, "secret": secret }))
        }
        Verb::Ls { file } => {
            let keys = jwt_keys::read(&file.path(context)?)?;
            let keys: Vec<Value> = keys
                .iter()
                .map(|(id, secret)| json!({ "id": id, "bytes": secret.len() }))
                .collect();
            output::list(context.format, &keys, &[("ID", "/id"), ("BYTES", "/bytes")])
        }
        Verb::Token {
            file,
            id,
            room,
            tenant,
            identity,
            publish,
            ttl,
        } => {
            Room::new(&room).map_err(Failure::usage)?;
            if let Some(tenant) = &tenant {
                Tenant::new(tenant).map_err(Failure::usage)?;
            }
            let grant = token::Grant {
                room: &room,
                identity: &identity,
                publish,
                seconds: ttl.as_secs(),
                tenant: tenant.as_deref(),
            };
            let token = token::mint(&file.path(context)?, id.as_deref(), &grant)?;
            match context.format {
                Format::Json => output::json(&json!({ "token": token })),
                Format::Table => output::print(&format!("{token}\n")),
            }
        }
    }
}
