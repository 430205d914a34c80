//! The data directory of `longspan up`: used by one process at a time, and read by other commands.

use std::{
    env,
    fs::{self, File, OpenOptions, TryLockError},
    io::{ErrorKind, Read, Seek, Write},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use crate::{
    failure::{Failure, Outcome},
    jwt_keys::write_private,
};

/// A data directory that is locked until the process ends.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    _lock: File,
}

/// The content of `up.json`: how other commands reach a running `up`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RunningUp {
    /// Its process id.
    pub pid: u32,
    /// URL of the dashboard and the operator API.
    pub dashboard: String,
    /// Bearer token for both APIs.
    pub admin_token: String,
    /// URL of the API for `longspan lab`.
    pub control: String,
    /// The file with the JWT keys for users.
    pub jwt_keys: PathBuf,
}

/// The default data directory, in the state directory of the XDG base directory specification. The caller has
/// checked `--data-dir` and `LONGSPAN_DATA_DIR`.
pub fn default() -> Outcome<PathBuf> {
    let absolute = |variable| {
        env::var_os(variable)
            .map(PathBuf::from)
            .filter(|path| path.is_absolute())
    };
    absolute("XDG_STATE_HOME")
        .or_else(|| Some(absolute("HOME")?.join(".local/state")))
        .map(|state| state.join("longspan"))
        .ok_or_else(|| Failure::usage("neither HOME nor XDG_STATE_HOME is set; pass --data-dir"))
}

impl DataDir {
    /// Locks a directory and creates it if necessary. Refused while another process has it.
    pub fn take(path: &Path) -> Outcome<DataDir> {
        let failed = |error: std::io::Error| {
            Failure::failed(format!(
                "cannot use the data directory {}: {error}",
                path.display()
            ))
        };
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path)
            .map_err(failed)?;
        let path = path.canonicalize().map_err(failed)?;
        let mut lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .read(true)
            .write(true)
            .open(path.join("lock"))
            .map_err(failed)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let mut pid = String::new();
                let _ = lock.read_to_string(&mut pid);
                return Err(Failure::refused(format!(
                    "the data directory {} is in use by another longspan process, PID {}; stop it, or use another --data-dir",
                    path.display(),
                    pid.trim()
                )));
            }
            Err(TryLockError::Error(error)) => return Err(failed(error)),
        }
        lock.set_len(0)
            .and_then(|()| lock.rewind())
            .and_then(|()| writeln!(lock, "{}", std::process::id()))
            .map_err(failed)?;
        let dir = DataDir { path, _lock: lock };
        // A process that was killed has left its file.
        dir.remove_up_json();
        Ok(dir)
    }

    fn remove_up_json(&self) {
        let _ = fs::remove_file(self.file("up.json"));
    }

    /// Path of a file in the directory.
    pub fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// The folder of a node.
    pub fn node(&self, id: &str) -> PathBuf {
        self.path.join("nodes").join(id)
    }

    /// Writes `up.json` for other commands.
    pub fn announce(&self, running: &RunningUp) -> Outcome {
        let text = serde_json::to_vec_pretty(running).map_err(Failure::failed)?;
        write_private(&self.file("up.json"), &text)
    }

    /// The absolute path.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for DataDir {
    fn drop(&mut self) {
        self.remove_up_json();
    }
}

/// Finds the `up` that uses a data directory, if there is one.
pub fn running(path: &Path) -> Outcome<Option<RunningUp>> {
    let file = path.join("up.json");
    let text = match fs::read_to_string(&file) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => {
            return Err(Failure::failed(format!(
                "cannot read {}: {error}",
                file.display()
            )));
        }
    };
    // A process that was killed has left the file, but the lock is free.
    let lock = File::open(path.join("lock"));
    if lock.is_ok_and(|lock| lock.try_lock_shared().is_ok()) {
        return Ok(None);
    }
    serde_json::from_str(&text)
        .map(Some)
        .map_err(|error| Failure::failed(format!("{} is corrupt: {error}", file.display())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::Kind;

    #[test]
    fn the_error_for_a_locked_directory_names_the_process() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("data");
        let ours = DataDir::take(&path).expect("ours");
        let refused = DataDir::take(&path).expect_err("busy");
        assert_eq!(refused.kind, Kind::Refused);
        let pid = std::process::id().to_string();
        assert!(refused.to_string().contains(&pid), "{refused}");
        assert!(refused.to_string().contains("data"), "{refused}");
        drop(ours);
        DataDir::take(&path).expect("free again");
    }

    #[test]
    fn others_find_a_running_up() {
        let dir = tempfile::tempdir().expect("a folder");
        assert!(running(dir.path()).expect("readable").is_none());
        let ours = DataDir::take(dir.path()).expect("ours");
        let here = RunningUp {
            pid: 1,
            dashboard: "http://127.0.0.1:7480/".into(),
            admin_token: "secret".into(),
            control: "http://127.0.0.1:7490".into(),
            jwt_keys: "keys".into(),
        };
        ours.announce(&here).expect("announced");
        let found = running(dir.path()).expect("readable").expect("found");
        assert_eq!(found.admin_token, "secret");
        let left = fs::read(dir.path().join("up.json")).expect("readable");
        drop(ours);
        assert!(running(dir.path()).expect("readable").is_none());
        // As after SIGKILL.
        fs::write(dir.path().join("up.json"), left).expect("written");
        assert!(running(dir.path()).expect("readable").is_none());
    }
}
