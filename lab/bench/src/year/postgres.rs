//! A PostgreSQL server for one run. Dropping it stops it and deletes its files.

use std::{
    fs,
    net::SocketAddr,
    os::unix::{fs::chown, process::CommandExt},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use longspan_command::{Failure, Outcome, jwt_keys};
use rustix::process::{Pid, Signal, geteuid, kill_process};
use tempfile::TempDir;

use super::patiently;

/// PostgreSQL refuses to run as root.
const NOBODY: u32 = 65_534;
const INITDB: &str =
    "-D data -U longspan -A scram-sha-256 --pwfile password -E UTF8 --locale C --no-sync";
/// All other settings have their defaults.
const SETTINGS: [&str; 4] = [
    "unix_socket_directories=",
    "dynamic_shared_memory_type=mmap",
    "log_checkpoints=off",
    "checkpoint_warning=0",
];

pub struct Postgres {
    pub url: String,
    programs: PathBuf,
    user: Option<u32>,
    server: Option<Child>,
    dir: TempDir,
}

impl Postgres {
    /// `explain_ms`: the plans of statements that take this long go to standard error.
    pub async fn start(
        programs: Option<&Path>,
        address: SocketAddr,
        explain_ms: Option<u32>,
    ) -> Outcome<Postgres> {
        let missing = || {
            Failure::failed(
                "cannot find PostgreSQL; install it, or use --postgres or --no-database",
            )
        };
        let password = format!("{:032x}", rand::random::<u128>());
        let mut postgres = Postgres {
            url: format!("postgres://longspan:{password}@{address}/postgres"),
            programs: programs
                .map(Path::to_owned)
                .or_else(debian_programs)
                .ok_or_else(missing)?,
            user: geteuid().is_root().then_some(NOBODY),
            server: None,
            dir: tempfile::tempdir().map_err(Failure::failed)?,
        };
        let file = postgres.dir.path().join("password");
        jwt_keys::write_private(&file, password.as_bytes())?;
        for path in [&file, postgres.dir.path()] {
            chown(path, postgres.user, postgres.user).map_err(Failure::failed)?;
        }
        let mut initdb = postgres.command("initdb");
        initdb.args(INITDB.split(' '));
        output(initdb).await?;
        let mut server = postgres.command("postgres");
        server.args([
            "-D",
            "data",
            "-h",
            &address.ip().to_string(),
            "-p",
            &address.port().to_string(),
        ]);
        server.args(SETTINGS.map(|setting| format!("--{setting}")));
        match explain_ms {
            None => server.arg("--log_min_messages=panic"),
            Some(ms) => server.args([
                "--shared_preload_libraries=auto_explain",
                &format!("--auto_explain.log_min_duration={ms}"),
                "--auto_explain.log_analyze=on",
                "--auto_explain.log_timing=off",
            ]),
        };
        postgres.server = Some(
            server
                .stdout(Stdio::null())
                .spawn()
                .map_err(Failure::failed)?,
        );
        patiently("PostgreSQL responds", async || {
            postgres.query("SELECT 1").await
        })
        .await?;
        Ok(postgres)
    }

    /// Runs statements as one transaction, and returns what they select.
    pub async fn query(&self, sql: &str) -> Outcome<String> {
        let mut psql = self.command("psql");
        psql.args(["-AtXqc", sql, &self.url]);
        psql.env(
            "PGOPTIONS",
            "-c synchronous_commit=off -c jit=off -c auto_explain.log_min_duration=-1",
        );
        output(psql).await
    }

    pub async fn number(&self, sql: &str) -> Outcome<u64> {
        self.query(sql).await?.parse().map_err(Failure::failed)
    }

    /// The memory of all its processes, with what they share counted once (`Pss` in proc(5)).
    pub async fn memory_bytes(&self) -> Outcome<u64> {
        let proportional_kib = |pid: &str| {
            let sums = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok()?;
            let line = sums.lines().find_map(|line| line.strip_prefix("Pss:"))?;
            line.trim().trim_end_matches(" kB").parse::<u64>().ok()
        };
        let children = self.query("SELECT pid FROM pg_stat_activity").await?;
        let parent = self.server.as_ref().map(|server| server.id().to_string());
        let pids = children.lines().chain(parent.as_deref());
        Ok(pids.filter_map(proportional_kib).sum::<u64>() << 10)
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command
            .current_dir(&self.dir)
            .stdin(Stdio::null())
            .env_clear();
        if let Some(user) = self.user {
            command.uid(user).gid(user);
        }
        command
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        if let Some(server) = &mut self.server {
            // Unlike KILL, this signal also ends its children and frees its shared memory.
            let _ = kill_process(Pid::from_child(server), Signal::QUIT);
            let _ = server.wait();
        }
    }
}

async fn output(command: Command) -> Outcome<String> {
    let program = command.get_program().display().to_string();
    let output = tokio::process::Command::from(command)
        .kill_on_drop(true)
        .output()
        .await;
    let output = output.map_err(|why| Failure::failed(format!("cannot start {program}: {why}")))?;
    let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
    match output.status.success() {
        true => Ok(text(&output.stdout)),
        false => Err(Failure::failed(format!(
            "{program}: {}",
            text(&output.stderr)
        ))),
    }
}

/// Where Debian has the programs of its newest version.
fn debian_programs() -> Option<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").ok()?.flatten();
    let programs = versions.map(|version| version.path().join("bin"));
    programs.filter(|dir| dir.join("initdb").exists()).max()
}
