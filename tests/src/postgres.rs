//! A real PostgreSQL server on a free port. Dropping it stops it and deletes its files.

use std::{
    fs,
    os::unix::{
        fs::{MetadataExt, PermissionsExt, chown},
        process::CommandExt,
    },
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use crate::{
    eventually, free_address,
    process::{run, stdout_of},
};

/// PostgreSQL refuses to run as root.
const NOBODY: u32 = 65_534;
/// It needs escaping in a URL.
const PASSWORD: &str = "p@ss/word";
const SETTINGS: [&str; 5] = [
    "listen_addresses=127.0.0.1",
    "unix_socket_directories=",
    "dynamic_shared_memory_type=mmap",
    "shared_buffers=16MB",
    "log_min_messages=panic",
];

/// See the [module](self).
pub struct Postgres {
    dir: PathBuf,
    port: u16,
    user: Option<u32>,
    has_tls: bool,
    server: Option<Child>,
}

impl Postgres {
    /// Starts one with the user `longspan`, who has a password. `tls`: a certificate and its key, in PEM.
    pub async fn start(tls: Option<(&str, &str)>) -> Postgres {
        let port = free_address().port();
        let dir =
            std::env::temp_dir().join(format!("longspan-postgres-{}-{port}", std::process::id()));
        fs::create_dir(&dir).unwrap();
        let user = (dir.metadata().unwrap().uid() == 0).then_some(NOBODY);
        chown(&dir, user, user).unwrap();
        let mut postgres = Postgres {
            dir,
            port,
            user,
            has_tls: tls.is_some(),
            server: None,
        };
        let (certificate, key) = tls.unwrap_or_default();
        postgres.write("password", PASSWORD);
        postgres.write("tls.crt", certificate);
        postgres.write("tls.key", key);
        let options =
            "-D data -U longspan -A scram-sha-256 --pwfile password -E UTF8 --locale C --no-sync";
        stdout_of(postgres.command("initdb").args(options.split(' ')));
        postgres.restart().await;
        postgres
    }

    /// The URL of its database.
    pub fn url(&self) -> String {
        format!(
            "postgres://longspan:p%40ss%2Fword@127.0.0.1:{}/postgres",
            self.port
        )
    }

    /// Runs SQL with `psql`, and returns what that prints.
    pub fn query(&self, sql: &str) -> String {
        self.psql(&self.url(), sql)
            .unwrap_or_else(|why| panic!("{sql}: {why}"))
    }

    /// The same with any URL. It finds the files that [`write`](Postgres::write) has created.
    pub fn psql(&self, url: &str, sql: &str) -> Result<String, String> {
        match run(self.command("psql").args(["-AtXc", sql, url])) {
            (0, rows, _) => Ok(rows.trim().to_owned()),
            (_, _, errors) => Err(errors),
        }
    }

    /// Creates or replaces one of its files, such as `tls.crt` or `data/pg_hba.conf`.
    pub fn write(&self, name: &str, content: &str) {
        let file = self.dir.join(name);
        fs::write(&file, content).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
        chown(&file, self.user, self.user).unwrap();
    }

    /// Waits until it has read its configuration and its certificate again.
    pub async fn reload(&self) {
        let before = self.query("SELECT pg_conf_load_time() FROM pg_reload_conf()");
        let is_loaded = async || self.query("SELECT pg_conf_load_time()") != before;
        eventually("PostgreSQL has reloaded", is_loaded).await;
    }

    /// Ends all its processes at once, as a crash does.
    pub fn kill(&mut self) {
        if let Some(mut server) = self.server.take() {
            // Unlike KILL, this signal also ends its children and frees its shared memory.
            let _ = Command::new("kill")
                .args(["-QUIT", &server.id().to_string()])
                .status();
            let _ = server.wait();
        }
    }

    /// Starts it after [`kill`](Postgres::kill), and waits until it answers.
    pub async fn restart(&mut self) {
        let mut command = self.command("postgres");
        command.args(["-D", "data", "-p", &self.port.to_string()]);
        let tls = [
            "ssl=on",
            "ssl_cert_file=../tls.crt",
            "ssl_key_file=../tls.key",
        ];
        for setting in SETTINGS.iter().chain(tls.iter().filter(|_| self.has_tls)) {
            command.args(["-c", setting]);
        }
        self.server = Some(command.stdout(Stdio::null()).spawn().unwrap());
        let answers = async || self.psql(&self.url(), "SELECT 1").is_ok();
        eventually("PostgreSQL answers", answers).await;
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(programs().join(program));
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
        self.kill();
        let _ = fs::remove_dir_all(&self.dir);
    }
}

/// Where Debian has the programs of its newest version.
fn programs() -> PathBuf {
    let versions = fs::read_dir(Path::new("/usr/lib/postgresql"))
        .expect("dev/test --system installs PostgreSQL");
    let programs = versions.map(|version| version.unwrap().path().join("bin"));
    programs
        .filter(|dir| dir.join("initdb").exists())
        .max()
        .expect("a server")
}
