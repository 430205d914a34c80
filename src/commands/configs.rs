//! `longspan config …`

use std::path::PathBuf;

use clap::Subcommand;
use longspan_command::{Context, Failure, Outcome, Role, output};
use serde_json::{Value, json};

use crate::{
    config::{Document, keys},
    role,
};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Validate a configuration file and the files it refers to
    ///
    /// Applies environment variables and --set, then runs the startup checks of the role without starting it.
    Validate {
        #[command(flatten)]
        which: Which,
        /// Check only keys and values, not the files they refer to
        #[arg(long)]
        keys_only: bool,
    },
    /// Show the effective configuration and the source of each value
    Show(Which),
    /// List all configuration keys
    Schema {
        /// List only this role's keys
        #[arg(long)]
        role: Option<Role>,
    },
}

/// A configuration file and what changes it.
#[derive(Debug, clap::Args)]
pub struct Which {
    /// The configuration file
    file: PathBuf,
    /// The role [default: inferred from the file]
    #[arg(long)]
    role: Option<Role>,
    /// Set a key, overriding the file and the environment
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
}

impl Which {
    fn load(&self) -> Outcome<Document> {
        Document::load(&self.file, self.role, &self.set)
    }
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    match verb {
        Verb::Validate { which, keys_only } => {
            let document = which.load()?;
            let role = document.role();
            let warnings = if keys_only {
                role::check_values(&document)?;
                Vec::new()
            } else {
                role::check(&document).await.map_err(Failure::usage)?
            };
            let file = which.file.display().to_string();
            output::object(
                context.format,
                &json!({ "file": file, "role": role.to_string(), "valid": true, "warnings": warnings }),
            )
        }
        Verb::Show(which) => {
            let document = which.load()?;
            let shown: Vec<Value> = document
                .keys()
                .iter()
                .map(|key| {
                    let (value, source) = document.value(key);
                    let value = value.map(|value| match key.kind {
                        keys::Kind::Secret => "…".to_owned(),
                        _ => value,
                    });
                    json!({ "key": key.path, "value": value, "source": source.to_string() })
                })
                .collect();
            let columns = [("KEY", "/key"), ("VALUE", "/value"), ("SOURCE", "/source")];
            output::list(context.format, &shown, &columns)
        }
        Verb::Schema { role } => {
            let shown: Vec<Value> = keys::KEYS
                .iter()
                .filter(|key| role.is_none_or(|role| key.roles.contains(&role)))
                .map(|key| {
                    let roles: Vec<String> = key.roles.iter().map(Role::to_string).collect();
                    json!({
                        "key": key.path, "type": key.kind.name(), "roles": roles, "default": key.default,
                        "required": key.required, "reloads": key.reloads, "variable": key.variable(), "doc": key.doc,
                    })
                })
                .collect();
            output::list(
                context.format,
                &shown,
                &[
                    ("KEY", "/key"),
                    ("TYPE", "/type"),
                    ("ROLES", "/roles"),
                    ("DEFAULT", "/default"),
                    ("REQUIRED", "/required"),
                    ("RELOADABLE", "/reloads"),
                    ("DESCRIPTION", "/doc"),
                ],
            )
        }
    }
}
