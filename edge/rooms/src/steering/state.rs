//! What an edge knows for steering: its configuration, the other edges' load, and the key of credentials.

use std::{sync::OnceLock, time::Duration};

use longspan_access::{
    auth::Denied,
    cdn_signature,
    redirect::{Content, Credentials, is_redirect_credential},
};
use longspan_clock::unix_seconds;
use longspan_proto::{control::Loads, ids::NodeId};
use longspan_relay::node::Handle;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

use super::{choice::Edges, locator::Locator, proxies::Proxies, remote_users::RemoteUsers};
use crate::clock::Clock;

/// How long the first loads may take. An edge's measurement, its report and the leader's message each come once a second.
const FIRST_LOADS: Duration = Duration::from_secs(6);
/// How long a credential waits for the key after that.
const KEY_WAIT: Duration = Duration::from_secs(2);

/// The scope of a session's credential. That of a redirect begins with an edge's name and a space.
const SESSION: &str = "session";

/// How an edge steers users.
#[derive(Default)]
pub struct Config {
    /// Where clients are.
    pub locator: Locator,
    /// Who may name a client's address.
    pub proxies: Proxies,
    /// The bitrate to and from users that this edge can carry.
    pub capacity_bps: Option<u64>,
    /// The participants that it is planned to serve; none: by its cores and limits.
    pub capacity_participants: Option<u32>,
    /// Whether users are sent here only while the edge reaches its own public URL.
    pub check_url: bool,
}

/// What an edge knows for steering.
pub struct Steering {
    /// Who may name a client's address.
    pub proxies: Proxies,
    pub(super) locator: Locator,
    pub(super) capacity_bps: Option<u64>,
    pub(super) capacity_participants: Option<u32>,
    pub(super) check_url: bool,
    pub(super) node: Handle,
    pub(super) clock: Clock,
    pub(super) edges: Mutex<Edges>,
    pub(super) remote_users: Mutex<RemoteUsers>,
    pub(super) credentials: Mutex<Credentials>,
    cdn_key: Mutex<Option<cdn_signature::Key>>,
    updated: Notify,
    /// Set by the first request or message, so that an edge that gets no loads delays requests only once.
    loads_due: OnceLock<Instant>,
}

impl Steering {
    pub(crate) fn new(node: Handle, config: Config) -> Steering {
        Steering {
            proxies: config.proxies,
            locator: config.locator,
            capacity_bps: config.capacity_bps,
            capacity_participants: config.capacity_participants,
            check_url: config.check_url,
            node,
            clock: Clock::default(),
            edges: Mutex::default(),
            remote_users: Mutex::default(),
            credentials: Mutex::default(),
            cdn_key: Mutex::default(),
            updated: Notify::new(),
            loads_due: OnceLock::new(),
        }
    }

    /// Takes the key from the disk. An edge that can start without a controller waits for loads only just after its start.
    pub(crate) fn restore(&self, key: &[u8]) {
        self.set_key(key);
        if self.node.knowledge().check().is_ok() {
            self.loads_due();
        }
    }

    fn set_key(&self, key: &[u8]) {
        self.credentials.lock().set_key(key);
        if let Some(key) = cdn_signature::Key::derive(key) {
            *self.cdn_key.lock() = Some(key);
        }
    }

    /// Takes a controller's message.
    pub(crate) fn update(&self, loads: Loads) {
        self.set_key(&loads.key);
        self.edges.lock().update(self.clock.now(), loads);
        self.loads_due();
        self.updated.notify_waiters();
    }

    pub(crate) fn full_edges(&self) -> std::collections::HashSet<String> {
        self.edges.lock().full().cloned().collect()
    }

    /// At an edge that has just started, waits a short time for the controller's first message.
    pub(crate) async fn wait_for_key(&self) {
        let deadline = self.loads_due().max(Instant::now() + KEY_WAIT);
        self.wait_until(deadline, || self.credentials.lock().has_key())
            .await;
    }

    /// At an edge that has just started, waits a short time until it is among the edges that users are sent to.
    pub async fn wait_for_loads(&self) {
        let is_listed = || self.edges.lock().contains(self.node.id());
        self.wait_until(self.loads_due(), is_listed).await;
    }

    fn loads_due(&self) -> Instant {
        *self.loads_due.get_or_init(|| Instant::now() + FIRST_LOADS)
    }

    async fn wait_until(&self, deadline: Instant, is_done: impl Fn() -> bool) {
        loop {
            let updated = self.updated.notified();
            if is_done() || timeout_at(deadline, updated).await.is_err() {
                return;
            }
        }
    }

    pub(crate) fn cdn_key(&self) -> Option<cdn_signature::Key> {
        self.cdn_key.lock().clone()
    }

    /// Encrypts what lets a client continue its session at any edge for `lifetime`. `None` without the edges' key.
    pub fn seal_session(&self, secret: String, lifetime: Duration) -> Option<String> {
        let content = Content {
            secret,
            expires: unix_seconds() + lifetime.as_secs(),
            is_for_hls: false,
        };
        (self.credentials.lock()).seal(&content, SESSION, rand::random())
    }

    /// What [`seal_session`](Steering::seal_session) has encrypted. `None` if `secret` is a plain token.
    pub async fn open_session(&self, secret: &str) -> Result<Option<String>, Denied> {
        match self.open(Some(secret), |_| SESSION.to_owned()).await {
            Ok(content) => Ok(content.map(|content| content.secret)),
            Err(Denied::KeysUnavailable) => Err(Denied::KeysUnavailable),
            Err(_) => Err(Denied::Invalid("its session has expired".to_owned())),
        }
    }

    /// The content of `secret`, if that is the credential of a redirect. `scope` gets this edge's ID.
    pub(crate) async fn open(
        &self,
        secret: Option<&str>,
        scope: impl FnOnce(&NodeId) -> String,
    ) -> Result<Option<Content>, Denied> {
        let Some(sealed) = secret.filter(|it| is_redirect_credential(it)) else {
            return Ok(None);
        };
        self.wait_for_key().await;
        let scope = scope(self.node.id());
        let content = self.credentials.lock().open(sealed, &scope, unix_seconds());
        content.map(Some)
    }
}
