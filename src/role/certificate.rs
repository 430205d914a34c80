//! Keeps the certificate of a running process fresh: takes its files again when they change, and has it renewed by
//! the controllers where those made it (`tls.renew`). Connections that are open go on.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use longspan_clock::unix_time;
use longspan_command::{Failure, Outcome};
use longspan_files::Readers;
use longspan_proto::control::{RenewRequest, enrolment_client::EnrolmentClient};
use longspan_relay::node::Handle;
use longspan_relay::tls::{read_certificates, read_key};
use rcgen::{CertificateParams, KeyPair};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    channel::{TIMEOUT, why},
    config,
};

/// How often files are looked at.
const LOOK: Duration = Duration::from_secs(10);
/// A certificate is renewed after this part of what is left of its life: one of a week every day.
const PART: u32 = 7;
/// A renewal that failed is tried again after this part of what is left …
const RETRY_PART: u32 = 100;
/// … but not more often than this, and not later than that.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(600);

/// Reads the certificate's files again.
pub type Reread = Box<dyn Fn() -> Outcome + Send + Sync>;

/// A certificate that somebody else renews: certbot, a cloud's agent.
pub struct Watched {
    /// The chain and the key.
    pub files: [PathBuf; 2],
    /// Takes them.
    pub reread: Reread,
}

/// Takes the files again whenever they change. Runs as long as the process.
pub async fn watch(watched: Arc<Watched>) {
    let contents = || watched.files.each_ref().map(|file| fs::read(file).ok());
    let mut known = contents();
    loop {
        sleep(LOOK).await;
        let now = contents();
        if now != known {
            known = now;
            report(&watched.files[0], (watched.reread)());
        }
    }
}

fn report(file: &Path, reread: Outcome) {
    match reread {
        Ok(()) => tracing::info!(file = %file.display(), "certificate reloaded"),
        Err(failure) => {
            tracing::error!(%failure, "cannot reload the certificate; keeping the current one")
        }
    }
}

/// Runs as long as the process. `renewal`: the node whose controllers renew the certificate.
pub async fn keep(files: config::Tls, renewal: Option<Handle>, reread: Arc<Reread>) {
    let mut known = contents(&files);
    // They may have changed since the start.
    if let Err(failure) = reread() {
        tracing::error!(%failure, "cannot reload the certificate; keeping the current one");
    }
    let mut due = Instant::now();
    loop {
        if let Some(renewal) = &renewal
            && Instant::now() >= due
        {
            let pause = match renew(&files, renewal).await {
                Ok(()) => {
                    tracing::debug!("certificate renewed");
                    remaining(&files) / PART
                }
                Err(failure) => {
                    let left = remaining(&files);
                    tracing::warn!(%failure, left_s = left.as_secs(), "certificate renewal failed; retrying");
                    (left / RETRY_PART).clamp(RETRY_MIN, RETRY_MAX)
                }
            };
            due = Instant::now() + pause;
        }
        let now = contents(&files);
        if now != known {
            known = now;
            report(&files.cert, reread());
        }
        let wait = match renewal {
            Some(_) => due.saturating_duration_since(Instant::now()).min(LOOK),
            None => LOOK,
        };
        sleep(wait).await;
    }
}

fn contents(files: &config::Tls) -> [Option<Vec<u8>>; 2] {
    [&files.cert, &files.key].map(|file: &PathBuf| fs::read(file).ok())
}

/// How long the certificate on disk is still valid.
fn remaining(files: &config::Tls) -> Duration {
    let ends = || {
        let pem = read_certificates("certificate", &files.cert).ok()?;
        let own = CertificateDer::from_pem_slice(&pem).ok()?;
        longspan_tls::expiry(&own).ok()
    };
    ends().unwrap_or_default().saturating_sub(unix_time())
}

/// Gets a new certificate for the same key and writes it over the old one.
async fn renew(files: &config::Tls, node: &Handle) -> Outcome {
    let text = |pem: Vec<u8>| String::from_utf8_lossy(&pem).into_owned();
    let key = text(read_key(&files.key).map_err(Failure::failed)?);
    let pair = KeyPair::from_pem(&key).map_err(Failure::failed)?;
    let request = CertificateParams::new(Vec::new())
        .and_then(|params| params.serialize_request(&pair))
        .map_err(Failure::failed)?;
    let request = RenewRequest {
        node: node.id().to_string(),
        certificate_request: request.der().to_vec().into(),
    };
    let mut last = Failure::failed("no controller is available");
    for url in &node.controllers() {
        let asked = async {
            let channel = node.connect_to_controller(url).await?;
            let reply = EnrolmentClient::new(channel).renew(request.clone()).await;
            reply.map_err(|status| why(&status))
        };
        let answer = timeout(TIMEOUT, asked)
            .await
            .unwrap_or_else(|_| Err("timed out".to_owned()));
        match answer.map_err(|why| Failure::failed(format!("{url}: {why}"))) {
            Ok(reply) => {
                let pem = reply.into_inner().certificate;
                return longspan_files::replace(&files.cert, pem.as_bytes(), Readers::Usual)
                    .map_err(|error| {
                        Failure::failed(format!("cannot write {}: {error}", files.cert.display()))
                    });
            }
            Err(failure) => last = failure,
        }
    }
    Err(last)
}
