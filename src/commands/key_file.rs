//! Finds the key file (`auth.jwt_keys`).

use std::path::PathBuf;

use clap::Args;
use longspan_command::{Context, Failure, Outcome, local::data_dir};

/// The option that names the key file.
#[derive(Debug, Args)]
pub struct KeyFile {
    /// The key file [default: that of the local controller or of `longspan up`]
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
}

impl KeyFile {
    pub fn is_given(&self) -> bool {
        self.file.is_some()
    }

    pub fn path(&self, context: &Context) -> Outcome<PathBuf> {
        if let Some(file) = &self.file {
            return Ok(file.clone());
        }
        if let Some(keys) = context.controller_here()?.and_then(|here| here.jwt_keys) {
            return Ok(keys);
        }
        let dir = context.data_dir()?;
        let running = data_dir::running(&dir)?.ok_or_else(|| {
            Failure::failed(format!(
                "no key file: pass the edges' auth.jwt_keys with --file (longspan up is not running in {}); for \
                 the keys of tenants, see --help",
                dir.display()
            ))
        })?;
        Ok(running.jwt_keys)
    }
}
