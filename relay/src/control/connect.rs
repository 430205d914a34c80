//! TCP, TLS and HTTP/2 to the controllers.

use std::{collections::HashMap, io, time::Duration};

use longspan_proto::pace::Pace;
use longspan_tls::explain;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tonic::transport::{self, Certificate, Channel, ClientTlsConfig, Endpoint, Uri};

use super::rotation::CONNECT_TIMEOUT;
use crate::{
    channel::{self, Dial},
    config::{BindError, Config, Io, WrapStream},
    tls::{Identity, Loaded},
};

/// Closes a silent connection that nothing else watches any more. It is longer than any interval of pings.
const KEEP_ALIVE: Duration = Duration::from_secs(90);
/// URLs whose TLS sessions are kept. At the limit all are dropped.
const RESUMABLE: usize = 64;

/// The controllers in the order of the operator's list.
pub(crate) struct Controllers {
    urls: Vec<String>,
    /// Those that a controller named since.
    told: Mutex<Vec<String>>,
    /// Read again for each connection, because the certificate may have been renewed.
    identity: Option<Identity>,
    /// The identity that was read last, and its endpoints by URL. Each resumes its TLS sessions.
    endpoints: Mutex<(Option<Loaded>, HashMap<String, Endpoint>)>,
    /// What the last leader has set.
    pace: Mutex<Pace>,
    wrap: Option<WrapStream>,
}

impl Controllers {
    pub fn new(config: &Config) -> Result<Controllers, BindError> {
        let controllers = Controllers {
            urls: config.controllers.clone(),
            told: Mutex::default(),
            identity: config.controller_tls.clone(),
            endpoints: Mutex::default(),
            pace: Mutex::default(),
            wrap: config.hooks.connect.clone(),
        };
        if let Some(identity) = &controllers.identity {
            identity.load()?;
        }
        for url in &controllers.urls {
            let failed = |why| BindError::Controller {
                url: url.clone(),
                why,
            };
            controllers.endpoint(url).map_err(failed)?;
        }
        Ok(controllers)
    }

    pub fn is_empty(&self) -> bool {
        self.urls.is_empty()
    }

    pub fn pace(&self) -> Pace {
        *self.pace.lock()
    }

    pub fn set_pace(&self, pace: Pace) {
        *self.pace.lock() = pace;
    }

    /// A controller says where all of them are: the operator's list may name none that still runs.
    pub fn set_told(&self, urls: &[String]) {
        let is_secure = |url: &String| url.starts_with("https://");
        // A node that was given a certificate for controllers speaks to none without.
        let usable = urls.iter();
        let usable = usable.filter(|url| is_secure(url) == self.identity.is_some());
        let usable = usable.cloned().collect();
        *self.told.lock() = usable;
    }

    /// The URLs of the operator's list, then others that a controller named.
    pub fn all(&self) -> Vec<String> {
        let told = self.told.lock();
        let told = told.iter().filter(|url| !self.urls.contains(url));
        self.urls.iter().chain(told).cloned().collect()
    }

    /// The URL at this position, modulo the list's length.
    pub fn listed(&self, position: usize) -> String {
        let mut urls = self.all();
        urls.swap_remove(position % urls.len())
    }

    /// Connects directly. The controller need not be on the operator's list.
    pub async fn connect(&self, url: &str) -> Result<Channel, String> {
        let wrap = self.wrap.clone();
        let dial: Dial = Box::new(move |uri| {
            let wrap = wrap.clone();
            Box::pin(async move { dial(&uri, wrap).await })
        });
        self.connect_with(url, dial).await
    }

    /// Connects over a byte stream that leads to the controller.
    pub async fn connect_over(&self, url: &str, stream: Box<dyn Io>) -> Result<Channel, String> {
        let mut stream = Some(stream);
        let dial: Dial = Box::new(move |_| {
            let stream = stream.take();
            Box::pin(async move { stream.ok_or_else(|| io::Error::other("the tunnel is closed")) })
        });
        self.connect_with(url, dial).await
    }

    async fn connect_with(&self, url: &str, dial: Dial) -> Result<Channel, String> {
        let connected = channel::connect_with(self.endpoint(url)?, dial).await;
        connected.map_err(|error| explain(&error))
    }

    /// A TCP connection to a controller, for another node.
    pub async fn dial(&self, url: &str) -> io::Result<Box<dyn Io>> {
        let uri: Uri = url.parse().map_err(io::Error::other)?;
        tokio::time::timeout(CONNECT_TIMEOUT, dial(&uri, self.wrap.clone())).await?
    }

    fn endpoint(&self, url: &str) -> Result<Endpoint, String> {
        let loaded = self.identity.as_ref().map(Identity::load).transpose();
        let loaded = loaded.map_err(|error| error.to_string())?;
        let (known, endpoints) = &mut *self.endpoints.lock();
        // A resumed session would show the old certificate.
        if *known != loaded || endpoints.len() >= RESUMABLE {
            (*known, *endpoints) = (loaded, HashMap::new());
        }
        if !endpoints.contains_key(url) {
            let tls = known.as_ref().map(|loaded| {
                ClientTlsConfig::new()
                    .ca_certificate(Certificate::from_pem(&loaded.ca))
                    .identity(transport::Identity::from_pem(&loaded.cert, &loaded.key))
            });
            endpoints.insert(url.to_owned(), endpoint(url, tls)?);
        }
        let timeout = self.pace().timeout(CONNECT_TIMEOUT);
        Ok(endpoints[url].clone().connect_timeout(timeout))
    }
}

fn endpoint(url: &str, tls: Option<ClientTlsConfig>) -> Result<Endpoint, String> {
    let uri: Uri = url.parse().map_err(|e| format!("{e}"))?;
    if uri.host().is_none() {
        return Err("it has no host".into());
    }
    let endpoint = Endpoint::from(uri.clone())
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_while_idle(true);
    match (uri.scheme_str(), tls) {
        (Some("http"), _) => Ok(endpoint),
        (Some("https"), Some(tls)) => endpoint.tls_config(tls).map_err(|e| e.to_string()),
        (Some("https"), None) => Err("no TLS identity is configured".into()),
        _ => Err("the scheme must be http or https".into()),
    }
}

/// Where a URL leads.
pub(super) fn host_and_port(uri: &Uri) -> (&str, u16) {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let https = uri.scheme_str() == Some("https");
    let port = uri.port_u16().unwrap_or(if https { 443 } else { 80 });
    (host, port)
}

async fn dial(uri: &Uri, wrap: Option<WrapStream>) -> io::Result<Box<dyn Io>> {
    let stream = TcpStream::connect(host_and_port(uri)).await?;
    stream.set_nodelay(true)?;
    Ok(match wrap {
        Some(wrap) => wrap(stream),
        None => Box::new(stream),
    })
}
