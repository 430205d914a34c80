//! How an etcd is reached: its members, and what opens them.

use std::{fmt, path::PathBuf, sync::Arc};

/// How to reach an etcd.
#[derive(Clone)]
pub struct EtcdConfig {
    /// The members' URLs, `http://host:port` or `https://…`, tried in turn.
    pub endpoints: Vec<String>,
    /// Stands before all keys, which begin with a slash.
    pub prefix: String,
    /// Whether etcd's history is removed. `None`: only where etcd holds nothing but this store's keys.
    pub compact: Option<bool>,
    /// Reads certificates and passwords, at the start and again when a call has failed: so what an operator
    /// replaces needs no restart.
    pub access: Arc<dyn Fn() -> Result<Access, String> + Send + Sync>,
}

/// What opens an etcd.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Access {
    /// Who signs the members' certificates; needed for `https://`.
    pub ca: Option<Pem>,
    /// The certificate chain that the members are shown, and its private key, PEM.
    pub identity: Option<(Pem, String)>,
    /// The name and the password, where etcd has authentication.
    pub user: Option<(String, String)>,
}

/// PEM text, and the file it is from.
#[derive(Clone, PartialEq, Eq)]
pub struct Pem {
    /// The text.
    pub text: String,
    /// For messages.
    pub file: PathBuf,
}

impl EtcdConfig {
    /// An etcd without certificates and users, of which this store has all.
    pub fn open_to_all(endpoints: Vec<String>) -> EtcdConfig {
        EtcdConfig {
            endpoints,
            prefix: String::new(),
            compact: None,
            access: Arc::new(|| Ok(Access::default())),
        }
    }

    /// Reads what opens it and checks that it fits the endpoints.
    pub fn read(&self) -> Result<Access, String> {
        let access = (self.access)()?;
        if self.endpoints.is_empty() {
            return Err("no etcd endpoint is configured".into());
        }
        for endpoint in &self.endpoints {
            let is_secure = endpoint.starts_with("https://");
            if !is_secure && !endpoint.starts_with("http://") {
                return Err(format!(
                    "etcd endpoint {endpoint:?} must start with http:// or https://"
                ));
            }
            if is_secure && access.ca.is_none() {
                return Err(format!(
                    "etcd endpoint {endpoint} uses TLS: set the CA that signed its certificate (store.ca)"
                ));
            }
            if !is_secure && (access.ca.is_some() || access.identity.is_some()) {
                return Err(format!(
                    "certificates are configured for etcd, but endpoint {endpoint} does not use TLS; use https://"
                ));
            }
        }
        Ok(access)
    }
}

/// Without what opens it.
impl fmt::Debug for EtcdConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EtcdConfig")
            .field("endpoints", &self.endpoints)
            .field("prefix", &self.prefix)
            .field("compact", &self.compact)
            .finish_non_exhaustive()
    }
}
