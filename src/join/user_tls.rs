//! The certificate that users of a new edge see (`--tls-cert` and `--tls-key`, or `--acme`).

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
};

use longspan_command::{Failure, Outcome, Role, local::files::section};
use longspan_relay::tls::{read_certificates, read_key};
use longspan_tls::Certificate;
use toml::{Table, Value};

use super::{
    Join,
    ports::{free, is_free},
};
use crate::config::{self, values};

/// Where clients look for HTTPS. A process that may not listen there takes the other one.
const HTTPS: [u16; 2] = [443, 8443];
const RTMPS: u16 = 1936;

/// The options of `join` for a certificate from an ACME CA.
#[derive(Debug, Clone, clap::Args)]
pub struct AcmeOptions {
    /// Get and renew this edge's public certificate from Let's Encrypt, accepting its terms of service
    ///
    /// Enables HTTPS and RTMPS. The certificate is for the host of --public-url, or else for --advertise: a DNS name whose
    /// port 443 leads to this machine.
    #[arg(long, conflicts_with = "tls_cert")]
    acme: bool,
    /// Contact address for the ACME account
    #[arg(long, value_name = "ADDRESS", requires = "acme")]
    acme_email: Option<String>,
    /// Directory URL of another ACME CA
    #[arg(long, value_name = "URL", requires = "acme", value_parser = values::parse_https_url)]
    acme_directory: Option<String>,
    /// CA certificate of the server of --acme-directory (PEM), for a private CA
    #[arg(long, value_name = "FILE", requires = "acme_directory")]
    acme_ca: Option<PathBuf>,
}

/// The section of the configuration that provides the certificate.
pub struct UserTls {
    name: &'static str,
    section: Table,
}

impl UserTls {
    /// Reads them, before anything is asked of a controller.
    pub fn open(join: &Join, role: Role) -> Outcome<Option<UserTls>> {
        if join.acme.acme {
            return UserTls::acme(join, role).map(Some);
        }
        let (Some(cert), Some(key)) = (&join.tls_cert, &join.tls_key) else {
            return Ok(None);
        };
        if role != Role::Edge {
            return Err(Failure::usage("--tls-cert is only for edges"));
        }
        let chain = read_certificates("certificate", cert).map_err(Failure::usage)?;
        let secret = read_key(key).map_err(Failure::usage)?;
        let own = Certificate::new(&chain, &secret)
            .map_err(|why| Failure::usage(format!("--tls-cert {}: {why}", cert.display())))?;
        if own.host().is_none() && join.public_url.is_none() {
            return Err(Failure::usage(format!(
                "{} is not for a single host name; set the public URL with --public-url https://HOST",
                cert.display()
            )));
        }
        Ok(Some(UserTls {
            name: "public_tls",
            section: section([("cert", absolute(cert)?), ("key", absolute(key)?)]),
        }))
    }

    fn acme(join: &Join, role: Role) -> Outcome<UserTls> {
        if role != Role::Edge {
            return Err(Failure::usage("--acme is only for edges"));
        }
        let host = match &join.public_url {
            None => join.advertise.clone(),
            Some(url) => {
                let url = url.parse::<hyper::Uri>().ok();
                let url = url.filter(|url| url.scheme_str() == Some("https"));
                url.and_then(|url| url.host().map(str::to_owned))
            }
        };
        let domain = values::parse_domain(&host.unwrap_or_default()).map_err(|_| {
            Failure::usage(
                "--acme requires a DNS name of this machine: set --public-url https://HOST or --advertise HOST",
            )
        })?;
        let options = &join.acme;
        let mut section = section([("domain", domain.into())]);
        for (key, value) in [
            ("email", &options.acme_email),
            ("directory", &options.acme_directory),
        ] {
            section.extend(value.clone().map(|value| (key.to_owned(), value.into())));
        }
        if let Some(ca) = &options.acme_ca {
            longspan_http::tls::trusting(ca, false).map_err(Failure::usage)?;
            section.insert("ca".to_owned(), absolute(ca)?);
        }
        Ok(UserTls {
            name: "acme",
            section,
        })
    }

    /// Adds the listeners to an edge's configuration. Users are told the certificate's name unless the operator gave
    /// another one.
    pub fn add_to(&self, table: &mut Table, public_host: Option<&str>) -> Outcome {
        let every = config::wildcard();
        let https = SocketAddr::new(every, HTTPS[0]);
        let https = match is_free(https) {
            true => https,
            false => free(every, HTTPS[1], is_free)?,
        };
        // The plain listener is not bound yet, and has this port if its own is taken.
        let plain = table
            .get("rtmp")
            .and_then(|rtmp| rtmp.get("listen")?.as_str());
        let rtmps = free(every, RTMPS, |at| {
            is_free(at) && plain != Some(&at.to_string())
        })?;
        let rtmps_url = public_host.map(|host| format!("rtmps://{host}:{}", rtmps.port()));
        for (name, listen) in [("http", https), ("rtmp", rtmps)] {
            let Some(Value::Table(listener)) = table.get_mut(name) else {
                continue;
            };
            listener.insert("tls_listen".to_owned(), listen.to_string().into());
            match (&rtmps_url, name) {
                (None, _) => drop(listener.remove("public_url")),
                (Some(url), "rtmp") => {
                    listener.insert("public_url".to_owned(), url.clone().into());
                }
                _ => {}
            }
        }
        if self.name == "acme" && https.port() != HTTPS[0] {
            eprintln!(
                "longspan: warning: cannot listen on port 443, at which the CA validates this edge; forward it to port {}",
                https.port()
            );
        }
        table.insert(self.name.to_owned(), self.section.clone().into());
        Ok(())
    }
}

fn absolute(file: &Path) -> Outcome<Value> {
    let file = file.canonicalize().map_err(Failure::failed)?;
    Ok(file.to_string_lossy().into_owned().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configured(public_host: Option<&str>) -> Table {
        let tls = UserTls {
            name: "public_tls",
            section: section([
                ("cert", "/tls/cert.pem".into()),
                ("key", "/tls/key.pem".into()),
            ]),
        };
        let listener = |url: &str| Value::from(section([("public_url", url.into())]));
        let mut table = Table::new();
        table.insert("http".to_owned(), listener("https://sg.example.org"));
        table.insert("rtmp".to_owned(), listener("rtmp://sg.example.org:1935"));
        tls.add_to(&mut table, public_host).unwrap();
        table
    }

    #[test]
    fn rtmps_does_not_take_the_port_of_rtmp() {
        let plain = free(config::wildcard(), RTMPS, is_free)
            .unwrap()
            .to_string();
        let mut table = Table::new();
        let listener = section([("listen", plain.clone().into())]);
        table.insert("rtmp".to_owned(), listener.into());
        let (name, section) = ("public_tls", Table::new());
        UserTls { name, section }.add_to(&mut table, None).unwrap();
        assert_ne!(table["rtmp"]["tls_listen"].as_str(), Some(&*plain));
    }

    #[test]
    fn users_are_told_the_operators_name_or_the_certificates() {
        let told = configured(Some("sg.example.org"));
        assert_eq!(
            told["http"]["public_url"].as_str(),
            Some("https://sg.example.org")
        );
        let rtmp = told["rtmp"]["public_url"].as_str().unwrap();
        assert!(rtmp.starts_with("rtmps://sg.example.org:"), "{rtmp}");
        let by_certificate = configured(None);
        for name in ["http", "rtmp"] {
            assert!(by_certificate[name].get("public_url").is_none());
            assert!(by_certificate[name].get("tls_listen").is_some());
        }
        assert_eq!(
            by_certificate["public_tls"]["key"].as_str(),
            Some("/tls/key.pem")
        );
    }
}
