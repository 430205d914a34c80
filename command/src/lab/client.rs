//! The control listener of a lab or of `longspan up`, as `longspan lab` reaches it.

use std::{
    env,
    path::{Path, PathBuf},
};

use crate::{Context, Failure, Outcome, http::Api, local::data_dir};

/// Environment variable with the path of the control socket, for programs in the lab.
pub const SOCKET: &str = "LONGSPAN_LAB_SOCKET";

/// The directory of a lab, below the data directory, so that `longspan up` can run at the same time.
pub fn folder(context: &Context) -> Outcome<PathBuf> {
    Ok(context.data_dir()?.join("lab"))
}

/// Path of the control socket.
pub fn socket(folder: &Path) -> PathBuf {
    folder.join("lab.sock")
}

/// The API of a running lab or of `longspan up`: the lab in which this process runs, `longspan up` with this data
/// directory, or a lab with this data directory.
pub fn control(context: &Context) -> Outcome<Api> {
    if env::var_os(SOCKET).is_some() {
        return lab(context);
    }
    let dir = context.data_dir()?;
    match data_dir::running(&dir)? {
        Some(running) => Ok(Api {
            base: running.control,
            token: Some(running.admin_token),
            hint: "is longspan up still running?",
..Api::default()
        }),
        None => lab(context).map_err(|_| {
            Failure::failed(format!(
                "longspan up (a local backbone) is not running in {}; start it, or pass its --data-dir",
                dir.display()
            ))
        }),
    }
}

/// The API of the lab in which this process runs, or of the one with this data directory.
pub fn lab(context: &Context) -> Outcome<Api> {
    let folder = folder(context)?;
    let socket = match env::var_os(SOCKET) {
        Some(path) => PathBuf::from(path),
        None => socket(&folder),
    };
    if !socket.exists() {
        return Err(Failure::failed(format!(
            "no lab is running in {}; start one with longspan-bench lab run, or pass its --data-dir",
            folder.display()
        )));
    }
    Ok(Api {
        // Ignored with a Unix socket.
        base: "http://lab".to_owned(),
        transport: longspan_http::Options {
            socket: Some(socket),
            ..Default::default()
        },
        hint: "is the lab still running?",
        ..Api::default()
    })
}
