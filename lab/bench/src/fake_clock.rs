//! A wall clock that a bench sets for running processes, through libfaketime. Their monotonic clocks stay real: a step
//! of those would expire every lease and connection.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use longspan_clock::unix_seconds;
use longspan_command::{
    Failure, Outcome,
    jwt_keys::write_private,
    local::{child::Spec, nodes::Nodes},
};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::time::sleep;

const LIBRARY: &str = "faketime/libfaketimeMT.so.1";
/// libfaketime reads the offset again at a process's first look at the clock in each real second.
const REREAD: Duration = Duration::from_millis(1_050);

pub struct FakeClock {
    library: PathBuf,
    dir: TempDir,
    pids: Mutex<Vec<u32>>,
}

impl FakeClock {
    /// A clock that runs on from this Unix time, in seconds.
    pub fn new(unix_s: u64) -> Outcome<FakeClock> {
        let debian = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
        let paths = [&debian, "/usr/lib64", "/usr/lib"].map(|dir| Path::new(dir).join(LIBRARY));
        let missing = || Failure::failed(format!("cannot find {LIBRARY}; install libfaketime"));
        let clock = FakeClock {
            library: paths
                .into_iter()
                .find(|path| path.exists())
                .ok_or_else(missing)?,
            dir: tempfile::tempdir().map_err(Failure::failed)?,
            pids: Mutex::default(),
        };
        clock.write(unix_s).map(|()| clock)
    }

    /// Returns when all processes have the new time.
    pub async fn set(&self, unix_s: u64) -> Outcome {
        self.write(unix_s)?;
        sleep(REREAD).await;
        Ok(())
    }

    fn write(&self, unix_s: u64) -> Outcome {
        let offset = unix_s.cast_signed() - unix_seconds().cast_signed();
        write_private(
            &self.dir.path().join("offset"),
            format!("{offset:+}\n").as_bytes(),
        )
    }

    pub fn apply_to(&self, spec: &mut Spec) {
        let offset = self.dir.path().join("offset");
        spec.env.extend([
            ("LD_PRELOAD", Some(self.library.clone().into())),
            ("FAKETIME_TIMESTAMP_FILE", Some(offset.into())),
            ("FAKETIME_CACHE_DURATION", Some("0".into())),
            ("FAKETIME_DONT_FAKE_MONOTONIC", Some("1".into())),
            // Its steps are meant.
            ("LONGSPAN_CONTROLLER_RETENTION_HOLD_HOURS", Some("0".into())),
            ("FAKETIME", None),
        ]);
    }

    /// A process that is killed leaves libfaketime's shared memory behind. Dropping the clock removes it.
    pub fn clean_up_after(&self, nodes: &Nodes) {
        let pids = nodes.list().into_iter().map(|child| child.pid);
        self.pids.lock().extend(pids);
    }
}

impl Drop for FakeClock {
    fn drop(&mut self) {
        for pid in self.pids.get_mut() {
            for name in ["faketime_shm", "sem.faketime_sem"] {
                let _ = fs::remove_file(format!("/dev/shm/{name}_{pid}"));
            }
        }
    }
}
