//! MinIO on loopback.

use std::{
    fs,
    net::SocketAddr,
    path::PathBuf,
    process::{Command, Stdio},
};

use longspan_tests::{eventually, free_address};
use tempfile::TempDir;

use super::{Backbone, Process, http, media};

pub const SECRET: &str = "the-secret-of-the-bucket";

pub struct S3 {
    process: Option<Process>,
    pub address: SocketAddr,
    folder: TempDir,
    bucket: &'static str,
    /// The access key and its secret.
    credentials: [&'static str; 2],
}

impl S3 {
    /// With the bucket `lessons`.
    pub async fn new() -> S3 {
        S3::at(free_address(), "lessons", ["longspan", SECRET]).await
    }

    pub async fn at(
        address: SocketAddr,
        bucket: &'static str,
        credentials: [&'static str; 2],
    ) -> S3 {
        let mut s3 = S3 {
            process: None,
            address,
            folder: TempDir::new().unwrap(),
            bucket,
            credentials,
        };
        s3.start().await;
        fs::create_dir(s3.bucket()).unwrap();
        s3
    }

    pub async fn start(&mut self) {
        let mut command: Command = media::program("LONGSPAN_TEST_MINIO", "dev/minio");
        command.args(["server", "--quiet", "--address", &self.address.to_string()]);
        command
            .arg(self.folder.path().join("data"))
            .stdout(Stdio::null());
        command.envs([
            ("MINIO_ROOT_USER", self.credentials[0]),
            ("MINIO_ROOT_PASSWORD", self.credentials[1]),
        ]);
        // It must not look for updates, or write to the user's home.
        command.envs([
            ("MINIO_UPDATE", "off"),
            ("MINIO_BROWSER", "off"),
            ("MINIO_CALLHOME_ENABLE", "off"),
        ]);
        self.process = Some(Process::spawn(
            "MinIO",
            command.env("HOME", self.folder.path()),
        ));
        let url = format!("http://{}/minio/health/cluster", self.address);
        eventually("MinIO is ready", async || {
            http::get(&url).await.is_ok_and(|it| it.status == 200)
        })
        .await;
    }

    pub fn kill(&mut self) {
        self.process = None;
    }

    /// It has a folder for each object.
    pub fn bucket(&self) -> PathBuf {
        self.folder.path().join("data").join(self.bucket)
    }

    /// Makes it the store of all tenants.
    pub fn configure(&self, backbone: &Backbone, secret: &str) {
        self.configure_at(backbone, self.address, secret, "");
    }

    /// The same through a proxy, and with further options.
    pub fn configure_at(
        &self,
        backbone: &Backbone,
        address: SocketAddr,
        secret: &str,
        options: &str,
    ) {
        let (code, output, errors) = self.set_store(backbone, address, secret, options);
        assert!(code == 0 && !output.contains(secret), "{output}{errors}");
    }

    pub fn set_store(
        &self,
        backbone: &Backbone,
        address: SocketAddr,
        secret: &str,
        options: &str,
    ) -> (i32, String, String) {
        let file = self.folder.path().join("secret");
        fs::write(&file, format!("\u{feff}{secret}\r\n")).unwrap();
        let place =
            format!("--endpoint http://{address} --bucket lessons --prefix a/b --country sg");
        let key = format!("--access-key longspan --secret-key-file {}", file.display());
        let line = format!("recording store set main {place} {key} -o json {options}");
        backbone.run(&Vec::from_iter(line.split_whitespace()))
    }
}
