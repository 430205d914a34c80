//! The certificate that an edge shows to users (`[public_tls]` or `[acme]`).

use std::{path::Path, sync::Arc};

use longspan_acme::{Acme, OpenError};
use longspan_command::{Failure, Outcome};
use longspan_http::{Options, tls::trusting};
use longspan_relay::tls;
use longspan_tls::Certificate;

use super::certificate::Watched;
use crate::config;

/// The certificate and where it comes from.
pub struct PublicTls {
    source: Source,
    pub certificate: Arc<Certificate>,
}

enum Source {
    Files(config::PublicTls),
    Acme(Arc<Acme>),
}

impl PublicTls {
    /// `None`: the edge has no listener with TLS.
    pub fn open(config: &config::Edge) -> Outcome<Option<PublicTls>> {
        let listens = config.http.tls_listen.or(config.rtmp.tls_listen).is_some();
        let (certificate, source) = match (&config.public_tls, &config.acme) {
            (None, None) if !listens => return Ok(None),
            (None, None) => {
                return Err(Failure::usage(
                    "http.tls_listen and rtmp.tls_listen require a certificate: set public_tls.cert and public_tls.key, \
                     or acme.domain",
                ));
            }
            (Some(_), Some(_)) => {
                return Err(Failure::usage(
                    "[public_tls] and [acme] both provide the public certificate; remove one of them",
                ));
            }
            (Some(_), None) if !listens => {
                return Err(Failure::usage(
                    "[public_tls] requires http.tls_listen or rtmp.tls_listen; set one of them",
                ));
            }
            (Some(files), None) => {
                let (chain, key) = read(files)?;
                let own = Certificate::new(&chain, &key).map_err(|error| unusable(files, error))?;
                (own, Source::Files(files.clone()))
            }
            (None, Some(_)) if config.http.tls_listen.is_none() => {
                return Err(Failure::usage(
                    "[acme] requires http.tls_listen, which the CA must reach on port 443",
                ));
            }
            (None, Some(acme)) => {
                let acme = open_acme(acme, config.relay.data.dir.as_deref())?;
                (acme.certificate.clone(), Source::Acme(Arc::new(acme)))
            }
        };
        Ok(Some(PublicTls {
            source,
            certificate,
        }))
    }

    /// What renews the certificate, if the edge does that itself.
    pub fn acme(&self) -> Option<Arc<Acme>> {
        match &self.source {
            Source::Acme(acme) => Some(acme.clone()),
            Source::Files(_) => None,
        }
    }

    /// Reads the files again, if it has any.
    pub fn watched(self) -> Option<Watched> {
        let Source::Files(files) = self.source else {
            return None;
        };
        Some(Watched {
            files: [files.cert.clone(), files.key.clone()],
            reread: Box::new(move || {
                let (chain, key) = read(&files)?;
                let replaced = self.certificate.replace(&chain, &key);
                replaced.map_err(|error| unusable(&files, error))
            }),
        })
    }
}

fn open_acme(acme: &config::Acme, data_dir: Option<&Path>) -> Outcome<Acme> {
    let dir = data_dir.ok_or_else(|| {
        Failure::usage("[acme] requires data.dir, where the account and the certificate are kept")
    })?;
    let tls = acme.ca.as_ref().map(|ca| trusting(ca, false)).transpose();
    let config = longspan_acme::Config {
        domain: acme.domain.clone(),
        directory: acme.directory.clone(),
        email: acme.email.clone(),
        http: Options {
            tls: tls.map_err(Failure::usage)?,
            ..Options::default()
        },
    };
    Acme::open(config, dir).map_err(|why| match why {
        OpenError::Read(..) => Failure::failed(why),
        OpenError::Domain(_) => Failure::usage(why),
    })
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
