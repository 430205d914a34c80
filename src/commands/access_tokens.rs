//! `longspan key token`: signs a user's access token on this machine.

use std::{env, os::unix::ffi::OsStrExt, path::PathBuf, time::Duration};

use clap::Args;
use longspan_command::{Context, Failure, Format, Outcome, output, text_file};
use longspan_proto::{
    ids::{Room, Tenant},
    user_token::Role,
};
use serde_json::json;

use super::key_file::KeyFile;
use crate::token;

/// Not an option, because other users of a machine can read command lines.
const SECRET_VARIABLE: &str = "LONGSPAN_KEY_SECRET";

/// Sign an access token for one user of one room
///
/// Signs with a key of the key file. For a tenant's key, pass its --id, and its secret with --secret-file or in
/// LONGSPAN_KEY_SECRET.
#[derive(Debug, Args)]
pub struct Options {
    #[command(flatten)]
    file: KeyFile,
    /// Sign with this key [default: the first in the file]
    #[arg(long)]
    id: Option<String>,
    /// File that contains only the secret of the key --id [default: the secret in LONGSPAN_KEY_SECRET, if set]
    #[arg(long, value_name = "FILE", requires = "id", conflicts_with = "file")]
    secret_file: Option<PathBuf>,
    /// The room
    #[arg(long)]
    room: String,
    /// The ID of the only class that the token enters; it can also replay that class
    #[arg(long, value_name = "ID")]
    class: Option<String>,
    /// The room's tenant [default: that of the key, or `default`]
    #[arg(long)]
    tenant: Option<String>,
    /// The user's identity; a new connection with the same identity takes over the stream
    #[arg(long, default_value = "guest")]
    identity: String,
    /// The user's display name
    #[arg(long)]
    name: Option<String>,
    /// The user's role: teacher, assistant or student [default: none, which allows own topics and a student's messages]
    #[arg(long, conflicts_with = "admin")]
    role: Option<Role>,
    /// Allow publishing
    #[arg(long)]
    publish: bool,
    /// Allow moderating and ending the room (video.roomAdmin)
    #[arg(long)]
    admin: bool,
    /// Expire after this time, such as 90s, 30m or 8h
    #[arg(long, default_value = "8h", value_parser = output::duration)]
    ttl: Duration,
}

pub fn run(options: &Options, context: &Context) -> Outcome {
    Room::titled(&options.room).map_err(Failure::usage)?;
    if let Some(tenant) = &options.tenant {
        Tenant::new(tenant).map_err(Failure::usage)?;
    }
    let grant = token::Grant {
        room: &options.room,
        class: options.class.as_deref(),
        identity: &options.identity,
        name: options.name.as_deref(),
        role: options.role,
        publish: options.publish,
        admin: options.admin,
        seconds: options.ttl.as_secs(),
        tenant: options.tenant.as_deref(),
    };
    let token = match (options.secret()?, options.id.as_deref()) {
        (Some(secret), Some(id)) => token::sign(id, &secret, &grant)?,
        (Some(_), None) => {
            return Err(Failure::usage(format!(
                "{SECRET_VARIABLE} is set; pass the ID of its key with --id"
            )));
        }
        (None, id) => token::mint(&options.file.path(context)?, id, &grant)?,
    };
    match context.format {
        Format::Json => output::json(&json!({ "token": token })),
        Format::Table => output::print(&format!("{token}\n")),
    }
}

impl Options {
    /// `None`: use the key file.
    fn secret(&self) -> Outcome<Option<String>> {
        let variable = env::var_os(SECRET_VARIABLE).filter(|it| !it.is_empty());
        let (source, secret) = match (&self.secret_file, variable) {
            (Some(file), _) => (file.display().to_string(), text_file::token(file)),
            (None, Some(secret)) if !self.file.is_given() => (
                SECRET_VARIABLE.to_owned(),
                text_file::bare_token(secret.as_bytes()),
            ),
            _ => return Ok(None),
        };
        let invalid = |why| Failure::usage(format!("cannot read the secret in {source}: {why}"));
        secret.map(Some).map_err(invalid)
    }
}
