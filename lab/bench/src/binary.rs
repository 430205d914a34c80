//! The `longspan` binary under test, from which controllers, relays and edges are started.

use std::{
    env,
    path::{self, Path, PathBuf},
    sync::OnceLock,
};

use longspan_command::{Failure, Outcome};

/// The value of `--binary`.
static CHOSEN: OnceLock<PathBuf> = OnceLock::new();

/// Replaces the default, which is the `longspan` beside this program.
pub fn choose(binary: Option<&Path>) {
    if let Some(binary) = binary {
        CHOSEN.get_or_init(|| binary.to_owned());
    }
}

/// Its absolute path. Fails if there is no such file.
pub fn find() -> Outcome<PathBuf> {
    let binary = match CHOSEN.get() {
        Some(chosen) => path::absolute(chosen),
        None => env::current_exe().map(|own| own.with_file_name("longspan")),
    };
    let binary = binary.map_err(Failure::failed)?;
    if !binary.is_file() {
        return Err(Failure::not_found(format!(
            "no longspan binary at {}; build it with cargo build --workspace --bins, or name it with --binary",
            binary.display()
        )));
    }
    Ok(binary)
}
