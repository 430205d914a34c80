//! nginx-rtmp and MediaMTX on loopback.

use std::{
    fs,
    net::{SocketAddr, TcpStream},
    path::PathBuf,
    process::Stdio,
};

use longspan_tests::{eventually, free_address};
use tempfile::TempDir;

use super::Process;
use crate::kit::{flv, media};

async fn listens(address: SocketAddr) {
    eventually("the server listens", async || {
        TcpStream::connect(address).is_ok()
    })
    .await;
}

/// It writes what each connection publishes to a file.
pub struct Nginx {
    pub process: Option<Process>,
    address: SocketAddr,
    directory: TempDir,
}

impl Nginx {
    pub async fn new() -> Nginx {
        Nginx::at(free_address()).await
    }

    pub async fn at(address: SocketAddr) -> Nginx {
        let directory = TempDir::new().unwrap();
        let root = directory.path().display();
        let module = std::env::var("LONGSPAN_TEST_NGINX_RTMP");
        let module =
            module.expect("LONGSPAN_TEST_NGINX_RTMP is not set: dev/nginx-rtmp prints its value");
        let config = format!(
            "load_module {module};
             daemon off; master_process off; pid {root}/pid; error_log stderr crit; events {{}}
             rtmp {{ access_log off; server {{
               listen {address};
               application live {{ live on; record all; record_path {root}; record_unique on; }}
             }} }}"
        );
        fs::write(directory.path().join("nginx.conf"), config).unwrap();
        let mut nginx = Nginx {
            process: None,
            address,
            directory,
        };
        nginx.start().await;
        nginx
    }

    pub async fn start(&mut self) {
        let mut command = media::program("LONGSPAN_TEST_NGINX", "dev/nginx");
        command
            .args(["-e", "stderr", "-c", "nginx.conf", "-p"])
            .arg(self.directory.path());
        self.process = Some(Process::spawn("nginx", &mut command));
        listens(self.address).await;
    }

    pub fn url(&self) -> String {
        format!("rtmp://{}/live", self.address)
    }

    /// The files of a key, one for each connection, the oldest first.
    pub fn files(&self, key: &str) -> Vec<PathBuf> {
        let all = fs::read_dir(self.directory.path())
            .unwrap()
            .map(Result::unwrap);
        let own = all.filter(|it| {
            it.file_name()
                .to_string_lossy()
                .starts_with(&format!("{key}-"))
        });
        let mut files: Vec<_> = own.map(|it| it.path()).collect();
        files.sort();
        files
    }

    /// What a key's connection with this index has sent so far.
    pub fn tags(&self, key: &str, connection: usize) -> Vec<flv::Tag> {
        let mut parser = flv::Parser::default();
        if let Some(file) = self.files(key).get(connection) {
            parser.push(&fs::read(file).unwrap());
        }
        std::iter::from_fn(|| parser.next()).collect()
    }

    /// A file with these tags. The original grows, and may end within a tag.
    pub fn snapshot(&self, key: &str, connection: usize) -> PathBuf {
        // The file's header has 13 bytes; a tag's header and back pointer have 15.
        let tags = self.tags(key, connection);
        let length = 13 + tags.iter().map(|it| 15 + it.body.len()).sum::<usize>();
        let copy = self.directory.path().join("snapshot.flv");
        fs::write(
            &copy,
            &fs::read(&self.files(key)[connection]).unwrap()[..length],
        )
        .unwrap();
        copy
    }

    /// The number of video frames among them.
    pub fn frames(&self, key: &str, connection: usize) -> usize {
        self.tags(key, connection)
            .iter()
            .filter(|it| it.is_picture())
            .count()
    }
}

/// It serves RTMP and RTMPS, and nothing else.
pub struct MediaMtx {
    pub process: Option<Process>,
    plain: SocketAddr,
    secure: SocketAddr,
    directory: TempDir,
}

impl MediaMtx {
    pub async fn new() -> MediaMtx {
        let (plain, secure, directory) = (free_address(), free_address(), TempDir::new().unwrap());
        let pair = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let config = format!(
            "{{ api: false, metrics: false, pprof: false, playback: false, rtsp: false, hls: false, webrtc: false, srt: false,
               rtmp: true, rtmpEncryption: optional, rtmpAddress: '{plain}', rtmpsAddress: '{secure}',
               rtmpServerKey: key.pem, rtmpServerCert: certificate.pem, readTimeout: 60s,
               logDestinations: [file], logFile: log, paths: {{ '~^live/': {{}} }} }}"
        );
        for (name, text) in [
            ("mediamtx.yml", config),
            ("key.pem", pair.signing_key.serialize_pem()),
            ("certificate.pem", pair.cert.pem()),
        ] {
            fs::write(directory.path().join(name), text).unwrap();
        }
        let mut server = MediaMtx {
            process: None,
            plain,
            secure,
            directory,
        };
        server.start().await;
        server
    }

    pub async fn start(&mut self) {
        let mut command = media::program("LONGSPAN_TEST_MEDIAMTX", "dev/mediamtx");
        command
            .arg("mediamtx.yml")
            .current_dir(self.directory.path());
        self.process = Some(Process::spawn("MediaMTX", &mut command));
        listens(self.secure).await;
    }

    pub fn url(&self) -> String {
        format!("rtmp://{}/live", self.plain)
    }

    pub fn secure_url(&self) -> String {
        format!("rtmps://{}/live", self.secure)
    }

    pub fn certificate(&self) -> String {
        self.directory
            .path()
            .join("certificate.pem")
            .display()
            .to_string()
    }

    /// How often a key has begun to be published.
    pub fn publications(&self, key: &str) -> usize {
        let log = fs::read_to_string(self.directory.path().join("log")).unwrap();
        log.matches(&format!("[path live/{key}] stream is available"))
            .count()
    }

    /// Plays four seconds of a key into a file. The video begins within two.
    pub fn play(&self, key: &str) -> PathBuf {
        let (file, mut command) = (self.directory.path().join("played.flv"), media::ffmpeg());
        command.args([
            "-rw_timeout",
            "60000000",
            "-i",
            &format!("{}/{key}", self.url()),
        ]);
        command.args(["-c", "copy", "-t", "4"]).arg(&file);
        assert!(command.stdout(Stdio::null()).status().unwrap().success());
        file
    }
}
