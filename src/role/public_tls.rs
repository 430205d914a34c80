//! The certificate that an edge shows to users (`[public_tls]`).

use std::sync::Arc;

use longspan_command::{Failure, Outcome};
use longspan_relay::tls;
use longspan_tls::Certificate;

use super::certificate::Watched;
use crate::config;

/// The certificate and its files.
pub struct PublicTls {
    files: config::PublicTls,
    pub certificate: Arc<Certificate>,
}

impl PublicTls {
    /// `None`: the edge has no listener with TLS.
    pub fn open(config: &config::Edge) -> Outcome<Option<PublicTls>> {
        let listens = config.http.tls_listen.or(config.rtmp.tls_listen).is_some();
        let files = match (&config.public_tls, listens) {
            (Some(files), true) => files.clone(),
            (None, false) => return Ok(None),
            (Some(_), false) => {
                return Err(Failure::usage(
                    "[public_tls] requires http.tls_listen or rtmp.tls_listen; set one of them",
                ));
            }
            (None, true) => {
                return Err(Failure::usage(
                    "http.tls_listen and rtmp.tls_listen require a certificate: set public_tls.cert and public_tls.key",
                ));
            }
        };
        let (chain, key) = read(&files)?;
        let certificate =
            Certificate::new(&chain, &key).map_err(|error| unusable(&files, error))?;
        Ok(Some(PublicTls { files, certificate }))
    }

    /// Reads the files again.
    pub fn watched(self) -> Watched {
        let PublicTls { files, certificate } = self;
        Watched {
            files: [files.cert.clone(), files.key.clone()],
            reread: Box::new(move || {
                let (chain, key) = read(&files)?;
                let replaced = certificate.replace(&chain, &key);
                replaced.map_err(|error| unusable(&files, error))
            }),
        }
    }
}

fn read(files: &config::PublicTls) -> Outcome<(Vec<u8>, Vec<u8>)> {
    let chain = tls::read_certificates("public certificate", &files.cert);
    let key = tls::read_key(&files.key);
    Ok((
        chain.map_err(Failure::failed)?,
        key.map_err(Failure::failed)?,
    ))
}

fn unusable(files: &config::PublicTls, why: longspan_tls::Error) -> Failure {
    Failure::failed(format!("{}: {why}", files.cert.display()))
}
