//! nginx-rtmp or MediaMTX as another RTMP server for the same load, on loopback and without other listeners.

use std::{
    env, fs,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    process::Stdio,
    time::Duration,
};

use longspan_command::{
    Failure, Outcome,
    local::{
        pki::Authority,
        ports::{Ports, Purpose},
    },
};
use tempfile::TempDir;
use tokio::{
    net::TcpStream,
    process::{Child, Command},
    time::{Instant, sleep},
};

use crate::{
    usage::Usage,
    viewers::{Server, TLS_NAME},
};

/// Time limit until it listens.
const START_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Which server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Peer {
    /// One process, at the paths in `LONGSPAN_TEST_NGINX` and `LONGSPAN_TEST_NGINX_RTMP`.
    Nginx,
    /// At the path in `LONGSPAN_TEST_MEDIAMTX`.
    MediaMtx,
}

/// The running process. Dropping this ends it.
pub struct PeerServer {
    /// The address of its RTMP listener.
    pub rtmp: String,
    /// Its RTMPS listener; nginx-rtmp has none.
    pub rtmps: Option<Server>,
    process: Child,
    _ports: Ports,
    _folder: TempDir,
}

impl PeerServer {
    /// Starts it, and waits until it listens.
    pub async fn start(peer: Peer) -> Outcome<PeerServer> {
        let folder = tempfile::tempdir().map_err(Failure::failed)?;
        let mut ports = Ports::auto()?;
        let mut take = |index| ports.take(Purpose::EdgeRtmp, index, Ipv4Addr::LOCALHOST.into());
        let (plain, secure) = (take(0)?, take(1)?);
        let (mut command, rtmps) = match peer {
            Peer::Nginx => (nginx(folder.path(), plain)?, None),
            Peer::MediaMtx => {
                let authority = Authority::new()?;
                let command = mediamtx(folder.path(), plain, secure, &authority)?;
                let rtmps = Server::secure(&secure.to_string(), &authority.pem())?;
                (command, Some(rtmps))
            }
        };
        let process = command
            .current_dir(folder.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| Failure::failed(format!("{peer:?} failed to start: {error}")))?;
        // MediaMTX opens the listener with TLS last.
        let last = if rtmps.is_some() { secure } else { plain };
        let deadline = Instant::now() + START_TIMEOUT;
        while let Err(error) = TcpStream::connect(last).await {
            if Instant::now() > deadline {
                return Err(Failure::failed(format!("{peer:?} at {last}: {error}")));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(PeerServer {
            rtmp: plain.to_string(),
            rtmps,
            process,
            _ports: ports,
            _folder: folder,
        })
    }

    /// Its CPU time and memory.
    pub fn usage(&self) -> Outcome<Usage> {
        let usage = self.process.id().and_then(Usage::of);
        usage.ok_or_else(|| Failure::failed("the server exited during the run"))
    }
}

fn nginx(folder: &Path, address: SocketAddr) -> Outcome<Command> {
    let module = path("LONGSPAN_TEST_NGINX_RTMP", "dev/nginx-rtmp")?;
    // Light viewers do not answer pings.
    let config = format!(
        "load_module {module};
         daemon off; master_process off; pid pid; error_log stderr crit; events {{ worker_connections 16000; }}
         rtmp {{ access_log off; server {{ listen {address}; ping 0; application live {{ live on; }} }} }}"
    );
    fs::write(folder.join("nginx.conf"), config).map_err(Failure::failed)?;
    let mut command = Command::new(path("LONGSPAN_TEST_NGINX", "dev/nginx")?);
    command
        .args(["-e", "stderr", "-c", "nginx.conf", "-p"])
        .arg(folder);
    Ok(command)
}

fn mediamtx(
    folder: &Path,
    plain: SocketAddr,
    secure: SocketAddr,
    authority: &Authority,
) -> Outcome<Command> {
    let pair = authority.issue(TLS_NAME)?;
    let config = format!(
        "{{ api: false, metrics: false, pprof: false, playback: false, rtsp: false, hls: false, webrtc: false, srt: false,
           rtmp: true, rtmpEncryption: optional, rtmpAddress: '{plain}', rtmpsAddress: '{secure}',
           rtmpServerKey: key.pem, rtmpServerCert: certificate.pem, logLevel: error, paths: {{ '~^live/': {{}} }} }}"
    );
    for (name, text) in [
        ("mediamtx.yml", config),
        ("key.pem", pair.key),
        ("certificate.pem", pair.certificate),
    ] {
        fs::write(folder.join(name), text).map_err(Failure::failed)?;
    }
    let mut command = Command::new(path("LONGSPAN_TEST_MEDIAMTX", "dev/mediamtx")?);
    command.arg("mediamtx.yml");
    Ok(command)
}

fn path(variable: &str, script: &str) -> Outcome<String> {
    env::var(variable)
        .map_err(|_| Failure::failed(format!("{variable} is not set; {script} prints its value")))
}
