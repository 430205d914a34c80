//! The certificate that users of a new edge see (`--tls-cert`, `--tls-key`).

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
use crate::config;

/// Where clients look for HTTPS. A process that may not listen there takes the other one.
const HTTPS: [u16; 2] = [443, 8443];
const RTMPS: u16 = 1936;

/// Files that fit each other.
pub struct UserTls {
    cert: PathBuf,
    key: PathBuf,
}

impl UserTls {
    /// Reads them, before anything is asked of a controller.
    pub fn open(join: &Join, role: Role) -> Outcome<Option<UserTls>> {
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
        let absolute = |file: &Path| file.canonicalize().map_err(Failure::failed);
        Ok(Some(UserTls {
            cert: absolute(cert)?,
            key: absolute(key)?,
        }))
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
        let rtmps = free(every, RTMPS, is_free)?;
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
        let path = |file: &Path| Value::from(file.to_string_lossy().into_owned());
        let files = section([("cert", path(&self.cert)), ("key", path(&self.key))]);
        table.insert("public_tls".to_owned(), files.into());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configured(public_host: Option<&str>) -> Table {
        let tls = UserTls {
            cert: "/tls/cert.pem".into(),
            key: "/tls/key.pem".into(),
        };
        let listener = |url: &str| Value::from(section([("public_url", url.into())]));
        let mut table = Table::new();
        table.insert("http".to_owned(), listener("https://sg.example.org"));
        table.insert("rtmp".to_owned(), listener("rtmp://sg.example.org:1935"));
        tls.add_to(&mut table, public_host).unwrap();
        table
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
