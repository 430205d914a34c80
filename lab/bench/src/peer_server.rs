//! nginx-rtmp or MediaMTX as another RTMP server for the same load, on loopback and without other listeners.

use std::{env, fs, net::SocketAddr, path::Path, process::Command};

use longspan_command::{
    Failure, Outcome,
    local::{child::Child, pki::Authority},
};

use crate::{
    node_process::Processes,
    usage::Usage,
    viewers::{Server, TLS_NAME},
};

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
    _processes: Processes,
}

impl PeerServer {
    /// Starts it, and waits until it listens.
    pub async fn start(peer: Peer) -> Outcome<PeerServer> {
        let mut processes = Processes::new()?;
        let (plain, secure) = (processes.ports.take()?, processes.ports.take()?);
        let folder = &processes.folder;
        let (command, rtmps) = match peer {
            Peer::Nginx => (nginx(folder.path(), plain)?, None),
            Peer::MediaMtx => {
                let authority = Authority::new()?;
                let command = mediamtx(folder.path(), plain, secure, &authority)?;
                let rtmps = Server::secure(&secure.to_string(), &authority.pem())?;
                (command, Some(rtmps))
            }
        };
        // MediaMTX opens the listener with TLS last.
        let last = if rtmps.is_some() { secure } else { plain };
        let process = processes.start_peer("peer", &command, last).await?;
        Ok(PeerServer {
            rtmp: plain.to_string(),
            rtmps,
            process,
            _processes: processes,
        })
    }

    /// Its CPU time and memory.
    pub fn usage(&self) -> Outcome<Usage> {
        Usage::of_child(&self.process)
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
    let (pair, dir) = (authority.issue(TLS_NAME)?, folder.display());
    let config = format!(
        "{{ api: false, metrics: false, pprof: false, playback: false, rtsp: false, hls: false, webrtc: false, srt: false,
           rtmp: true, rtmpEncryption: optional, rtmpAddress: '{plain}', rtmpsAddress: '{secure}',
           rtmpServerKey: '{dir}/key.pem', rtmpServerCert: '{dir}/certificate.pem',
           logLevel: error, paths: {{ '~^live/': {{}} }} }}"
    );
    for (name, text) in [
        ("mediamtx.yml", config),
        ("key.pem", pair.key),
        ("certificate.pem", pair.certificate),
    ] {
        fs::write(folder.join(name), text).map_err(Failure::failed)?;
    }
    let mut command = Command::new(path("LONGSPAN_TEST_MEDIAMTX", "dev/mediamtx")?);
    command.arg(folder.join("mediamtx.yml"));
    Ok(command)
}

fn path(variable: &str, script: &str) -> Outcome<String> {
    env::var(variable)
        .map_err(|_| Failure::failed(format!("{variable} is not set; {script} prints its value")))
}
