//! Start-up and shutdown order of a controller.

use std::{io::ErrorKind, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use longspan_clock::unix_ms;
use longspan_core::state::query;
use longspan_proto::safeguards::Seal;
use longspan_task::essential;
use longspan_tls::{Acceptor, Certificate, Listener, authority::Authority};
use rustls::{ClientConfig, ServerConfig};
use tokio::{net::TcpListener, sync::watch};
use tokio_util::sync::CancellationToken;

use crate::{
    config::{Config, MIN_ADMIN_TOKEN, StoreConfig, Tls, has_address, host},
    driver::{self, Candidate, Driver, Handle, Leadership, show_certificate},
    grpc,
    http::{self, App, Forwarder},
};
use longspan_platform::{
    Settings,
    enrolment::{self, Enrolment},
    keys,
    vault::Vault,
};
use longspan_store::{
    Store,
    archive::HistoryFile,
    embedded::{Embedded, snapshots::Snapshots},
    etcd::Etcd,
};

/// How long a shutdown waits for open connections to end.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// How often the daily snapshot is checked. Before the first check nodes have joined, and have shown any loss of the store.
const SNAPSHOT_CHECK: Duration = Duration::from_secs(600);
/// The pause between two steps in which a file of history is handed over, and when there is nothing to do.
const HAND_OVER_STEP: Duration = Duration::from_secs(1);
const HAND_OVER_CHECK: Duration = Duration::from_secs(10);

/// Why a controller did not start.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// A port cannot be listened on.
    #[error("cannot listen on {addr} for {what}: {source}")]
    Listen {
        /// What listens there.
        what: &'static str,
        /// The address asked for.
        addr: SocketAddr,
        /// The system's reason.
        source: std::io::Error,
    },
    /// gRPC without certificates on an address that other machines reach.
    #[error(
        "gRPC on {0} requires certificates (ca, cert, key); without them it can only listen on loopback"
    )]
    NeedsTls(SocketAddr),
    /// The admin token is too short.
    #[error("the admin token is {0} bytes long; the minimum is {MIN_ADMIN_TOKEN}")]
    WeakToken(usize),
    /// The store cannot be opened.
    #[error("{0}")]
    Store(String),
    /// A certificate or key is not usable.
    #[error("{0}")]
    Tls(String),
}

/// A controller that listens on its ports and has opened its store.
pub struct Controller {
    config: Config,
    grpc: TcpListener,
    secure: Option<Secure>,
    http: TcpListener,
    https: Option<TcpListener>,
    http_url: Option<String>,
    /// Its URL for nodes; none: it only has one of all addresses of this machine.
    announced: Option<String>,
    grpc_url: String,
    driver: Driver,
    handle: Handle,
    enrolment: enrolment::Shared,
    settings: Arc<Settings>,
}

/// Whether the controller is ready, for `/readyz`.
#[derive(Debug, Clone)]
pub struct Ready {
    leadership: watch::Receiver<Leadership>,
    store_lost: watch::Receiver<Option<Arc<str>>>,
}

impl Ready {
    /// The error says why not. A controller that does not lead is ready too: it sends nodes to the leader.
    /// No controller is ready while it cannot use the store.
    pub fn check(&self) -> Result<(), String> {
        match &*self.leadership.borrow() {
            Leadership::Own | Leadership::Other(_) => match &*self.store_lost.borrow() {
                Some(why) => Err(format!("the store is unavailable: {why}")),
                None => Ok(()),
            },
            Leadership::Unknown(why) => Err(why.to_string()),
        }
    }

    /// Returns when the controller is ready (at once if it is already), or when it has ended.
    pub async fn wait(&mut self) {
        let is_known = |leadership: &Leadership| !matches!(leadership, Leadership::Unknown(_));
        let _ = self.leadership.wait_for(is_known).await;
    }
}

impl Controller {
    /// Listens on the ports and opens the store.
    #[inline(never)]
    pub fn bind(config: Config) -> BoxFuture<'static, Result<Controller, BindError>> {
        Box::pin(Controller::bind_with(config, None))
    }

    /// `store` replaces the configured one.
    pub(crate) async fn bind_with(
        config: Config,
        store: Option<Arc<dyn Store>>,
    ) -> Result<Controller, BindError> {
        let secure = config.secure()?;
        let grpc = listen("gRPC (nodes)", config.grpc_listen).await?;
        let http = listen("HTTP (operators)", config.http_listen).await?;
        let https = match config.https_listen {
            None => None,
            Some(addr) => match listen("HTTPS (operators)", addr).await {
                // Controllers that were set up on one machine at once have the same port. Nodes do not need it.
                Err(BindError::Listen { source, .. }) if source.kind() == ErrorKind::AddrInUse => {
                    None
                }
                listener => Some(listener?),
            },
        };
        let store = match store {
            Some(store) => store,
            None => open(&config).await.map_err(BindError::Store)?,
        };
        let url = config.grpc_url.clone().unwrap_or_else(|| {
            let scheme = if config.tls.is_some() {
                "https"
            } else {
                "http"
            };
            let addr = grpc.local_addr().unwrap_or(config.grpc_listen);
            format!("{scheme}://{addr}")
        });
        let limits = config.limits.clone();
        // None if it listens on all addresses of the machine.
        let http_addr = http
            .local_addr()
            .ok()
            .filter(|addr| !addr.ip().is_unspecified());
        let candidate = Candidate {
            id: config.id.clone(),
            url,
            http: config
                .http_url
                .clone()
                .or(http_addr.map(|addr| format!("http://{addr}"))),
            machine: match &config.store {
                StoreConfig::Embedded { .. } => None,
                StoreConfig::Etcd { .. } => machine(),
            },
        };
        let (http_url, grpc_url) = (candidate.http.clone(), candidate.url.clone());
        let announced = Some(candidate.url.clone()).filter(|url| has_address(url));
        let enrolment = enrolment(&config, &candidate.url).map_err(BindError::Tls)?;
        if let (Some(enrolment), Some(secure)) = (&enrolment, &secure) {
            enrolment::renew_own(enrolment, &secure.own).map_err(BindError::Tls)?;
        }
        let (mut driver, handle) = Driver::new(candidate, limits, store);
        if let Some(secret) = &config.ticket_secret {
            driver.sign_tickets(secret.as_bytes());
        }
        driver.seal_safeguards(seal(&config));
        let settings = Arc::new(settings(&config));
        driver.serve(settings.clone(), enrolment.clone());
        Ok(Controller {
            settings,
            config,
            grpc,
            secure,
            http,
            https,
            http_url,
            announced,
            grpc_url,
            driver,
            handle,
            enrolment,
        })
    }

    /// The address of the gRPC listener, for nodes.
    pub fn grpc_addr(&self) -> SocketAddr {
        self.grpc.local_addr().unwrap_or(self.config.grpc_listen)
    }

    /// The address of the HTTP listener, for operators.
    pub fn http_addr(&self) -> SocketAddr {
        self.http.local_addr().unwrap_or(self.config.http_listen)
    }

    /// The address of the HTTPS listener; `None` if it has none, or its port is in use.
    pub fn https_addr(&self) -> Option<SocketAddr> {
        self.https.as_ref()?.local_addr().ok()
    }

    /// Its certificate, if gRPC has TLS and somebody else renews it.
    pub fn certificate(&self) -> Option<Arc<Certificate>> {
        let renews = |enrolment: &Arc<Enrolment>| !enrolment.own_names.is_empty();
        let secure = self.secure.as_ref();
        let secure = secure.filter(|_| !self.enrolment.as_ref().is_some_and(renews));
        secure.map(|secure| secure.own.clone())
    }

    /// To be taken before [`run`](Controller::run) consumes the controller.
    pub fn ready(&self) -> Ready {
        Ready {
            leadership: self.handle.leadership.clone(),
            store_lost: self.handle.store_lost.clone(),
        }
    }

    #[cfg(test)]
    pub(crate) fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Serves until `shutdown`, then ends all sessions and gives up the election.
    #[inline(never)]
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(self.serve(shutdown))
    }

    async fn serve(self, shutdown: CancellationToken) {
        let forwarder = Forwarder::new(self.secure.as_ref().map(|it| it.client.clone()));
        let Config {
            limits,
            admin_token,
            clear_leases,
            ..
        } = self.config;
        if let (Some(enrolment), Some(secure)) = (&self.enrolment, &self.secure) {
            let keep = enrolment::keep_own(enrolment.clone(), secure.own.clone());
            spawn_until(&shutdown, "certificate renewal", keep);
        }
        let (settings, store) = (self.settings, self.handle.store.clone());
        let hand_over = hand_over_history(settings.history.clone(), self.handle.clone());
        spawn_until(&shutdown, "file of history", hand_over);
        let import = async move {
            let keys = keys::follow_key_file(&settings, &*store);
            tokio::join!(keys, settings.keep_sharing(&*store))
        };
        spawn_until(&shutdown, "key file and shared settings", import);
        if let Some(snapshots) = self.config.snapshots {
            let keep = keep_snapshots(snapshots, self.handle.clone());
            spawn_until(&shutdown, "snapshots of the store", keep);
        }
        if let Some(url) = self.announced {
            let (store, id) = (self.handle.store.clone(), self.config.id.clone());
            let keep = async move { driver::announce::keep(&*store, &id, &url).await };
            spawn_until(&shutdown, "announcement", keep);
        }
        if let Some(secure) = &self.secure {
            let show = show_certificate(secure.own.clone());
            spawn_until(&shutdown, "certificate metrics", show);
        }
        let joining = grpc::enrolment::Service::new(self.handle.clone(), self.enrolment.clone());
        let app = App::new(
            (self.config.id, self.handle.clone()),
            forwarder,
            &admin_token,
            (self.http_url, &self.grpc_url),
            self.enrolment,
            shutdown.clone(),
        );
        let checks = http::problems::keep_checking(app.clone());
        spawn_until(&shutdown, "checks for problems", checks);
        let api = http::router(app);
        let services = (
            grpc::Service::new(self.handle, api.clone(), limits),
            joining,
        );
        let leading = self.driver.run(clear_leases, shutdown.clone());
        let https = self
            .https
            .zip(self.secure.as_ref().map(|it| it.https.config()));
        let secure_api = api.clone();
        let remote_operators = async {
            if let Some((listener, tls)) = https {
                let listener = Listener::new(listener, tls);
                http::listeners::serve_https(secure_api, listener, shutdown.clone()).await;
            }
        };
        let nodes = async {
            let tls = self.secure.map(|secure| secure.server);
            let served = grpc::serve(self.grpc, tls, services, shutdown.clone()).await;
            if let Err(why) = served {
                tracing::error!(%why, "gRPC listener failed");
            }
        };
        let operators = http::listeners::serve_http(api, self.http, shutdown.clone());
        let all = async { tokio::join!(leading, nodes, operators, remote_operators) };
        let timeout = async {
            shutdown.cancelled().await;
            tokio::time::sleep(SHUTDOWN_TIMEOUT).await;
        };
        tokio::select! {
            _ = all => {}
            () = timeout => tracing::warn!("shutdown timed out; closing the remaining connections"),
        }
    }
}

impl Config {
    /// Checks what can be told before the start: the token, certificates and keys.
    pub fn check(&self) -> Result<(), BindError> {
        self.secure()?;
        if let StoreConfig::Etcd(etcd) = &self.store {
            etcd.read().map_err(BindError::Store)?;
        }
        enrolment(self, "").map(drop).map_err(BindError::Tls)
    }

    fn secure(&self) -> Result<Option<Secure>, BindError> {
        if self.admin_token.len() < MIN_ADMIN_TOKEN {
            return Err(BindError::WeakToken(self.admin_token.len()));
        }
        if self.tls.is_none() && !self.grpc_listen.ip().is_loopback() {
            return Err(BindError::NeedsTls(self.grpc_listen));
        }
        if self.tls.is_none() && self.https_listen.is_some() {
            let why =
                "controller.https_listen requires certificates: set tls.ca, tls.cert and tls.key";
            return Err(BindError::Tls(why.to_owned()));
        }
        self.tls.as_ref().map(Secure::new).transpose()
    }
}

/// TLS for gRPC and for the operator API.
struct Secure {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    https: Acceptor,
    own: Arc<Certificate>,
}

impl Secure {
    fn new(tls: &Tls) -> Result<Secure, BindError> {
        let unusable = |why: String| BindError::Tls(format!("invalid gRPC certificates: {why}"));
        let own = Certificate::new(&tls.chain(), &tls.key).map_err(|e| unusable(e.to_string()))?;
        let server = grpc::server_config(tls, own.clone()).map_err(unusable)?;
        let client = grpc::client_config(tls, own.clone()).map_err(unusable)?;
        let https =
            Acceptor::new(own.clone(), &["http/1.1"]).map_err(|e| unusable(e.to_string()))?;
        Ok(Secure {
            server,
            client,
            https,
            own,
        })
    }
}

/// A store that has lost changes gets no snapshot, which would replace one of those that it is to be restored from.
async fn keep_snapshots(snapshots: Snapshots, handle: Handle) {
    loop {
        tokio::time::sleep(SNAPSHOT_CHECK).await;
        let loss = handle.backbone.inspect(query::view_store_loss).await;
        if matches!(loss, Ok(None))
            && let Err(why) = snapshots.take_due(&*handle.store, unix_ms()).await
        {
            tracing::error!(%why, "cannot take the daily snapshot of the store; check store.snapshot_dir");
        }
    }
}

/// While another controller leads, this one's file of history moves to it.
async fn hand_over_history(file: HistoryFile, mut handle: Handle) {
    let is_follower = |it: &Leadership| matches!(it, Leadership::Other(_));
    while handle.leadership.wait_for(is_follower).await.is_ok() {
        let pause = match file.hand_over(&*handle.store).await {
            Ok(true) => HAND_OVER_STEP,
            Ok(false) => HAND_OVER_CHECK,
            Err(why) => {
                tracing::warn!(%why, "cannot hand over the file of history");
                HAND_OVER_CHECK
            }
        };
        tokio::time::sleep(pause).await;
    }
}

fn spawn_until(
    shutdown: &CancellationToken,
    name: &'static str,
    task: impl Future<Output: Send> + Send + 'static,
) {
    let task = essential(name, task);
    tokio::spawn(shutdown.clone().run_until_cancelled_owned(task));
}

/// Relays hold what the first of these secrets seals, so the admin token, which may be easier to guess, comes last.
fn seal(config: &Config) -> Seal {
    let enrolment = config.enrolment.as_ref();
    let secrets = [
        config.ticket_secret.as_ref(),
        enrolment.and_then(|enrolment| enrolment.ca_key.as_ref()),
        Some(&config.admin_token),
    ];
    Seal::new(secrets.into_iter().flatten().map(String::as_bytes))
}

fn settings(config: &Config) -> Settings {
    let enrolment = config.enrolment.as_ref();
    let secrets = [
        Some(&config.admin_token),
        config.encryption_key.as_ref(),
        config.ticket_secret.as_ref(),
        enrolment.and_then(|enrolment| enrolment.ca_key.as_ref()),
    ];
    let secrets = secrets.into_iter().flatten().map(String::as_bytes);
    let own_key = config.tls.as_ref().map(|tls| &tls.key[..]);
    Settings::new(
        config.id.clone(),
        Vault::new(config.id.clone(), secrets.chain(own_key)),
        enrolment.and_then(|enrolment| enrolment.user_keys.clone()),
        config.history_file.clone(),
        own_key.unwrap_or_default(),
        config.shared.clone(),
    )
}

/// What machines get that join; the CA's key must be that of its certificate.
fn enrolment(config: &Config, url: &str) -> Result<enrolment::Shared, String> {
    let (Some(settings), Some(tls)) = (&config.enrolment, &config.tls) else {
        return Ok(None);
    };
    let ca = String::from_utf8_lossy(&tls.ca);
    let authority = match &settings.ca_key {
        Some(key) => Authority::open(&ca, key),
        None => Authority::without_key(&ca),
    };
    let authority = authority.map_err(|error| error.to_string())?;
    let etcd = match &config.store {
        StoreConfig::Embedded { .. } => None,
        StoreConfig::Etcd(etcd) => Some(etcd.clone()),
    };
    Ok(Some(Arc::new(Enrolment {
        authority,
        authority_key: settings.ca_key.clone(),
        lifetime: settings.lifetime,
        admin_token: config.admin_token.clone(),
        ticket_secret: config.ticket_secret.clone(),
        etcd,
        own_names: match settings.renew_own && settings.ca_key.is_some() {
            true => [config.id.to_string()]
                .into_iter()
                .chain(host(url))
                .collect(),
            false => Vec::new(),
        },
        id: config.id.clone(),
        url: url.to_owned(),
    })))
}

/// A random number that Linux draws when the machine starts.
fn machine() -> Option<String> {
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(id.trim().to_owned())
}

async fn open(config: &Config) -> Result<Arc<dyn Store>, String> {
    Ok(match &config.store {
        StoreConfig::Embedded { path } => Arc::new(Embedded::open(path).await?),
        StoreConfig::Etcd(etcd) => {
            Arc::new(Etcd::open(etcd.clone(), config.limits.store_timeout).await?)
        }
    })
}

async fn listen(what: &'static str, addr: SocketAddr) -> Result<TcpListener, BindError> {
    TcpListener::bind(addr)
        .await
        .map_err(|source| BindError::Listen { what, addr, source })
}
