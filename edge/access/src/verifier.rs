//! Verifies tokens and stream keys, with the controllers' help: the driver of [`Auth`].

use std::time::Duration;

use longspan_clock::{unix_ms, unix_seconds};
use longspan_proto::{
    control::{AuthWebhook, Keyring},
    ids::{Room, Stream, Tenant},
    stream_key::StreamKey,
};
use longspan_relay::node::Handle;
use tokio::{
    sync::{Mutex, watch},
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
};

use crate::{
    auth::{
        Access, Auth, Config, ConfigError, Denied, Signer, Signers, Verb, Worker, remote::Verdicts,
    },
    controller::{self, Keys},
    saved_keys::{Saved, SavedKeys},
    stream_key,
};

/// How long a user waits for the room's control, or for the keys of an edge that has just started. A session that
/// begins without the control is checked when that arrives, and gets nothing of the room before.
pub const CONTROLLER_WAIT: Duration = Duration::from_secs(1);
/// How long an edge may take to reach a controller after either has started.
pub const RECONNECT_WAIT: Duration = Duration::from_secs(5);
/// How often the saved keys are compared with those in use. A new keyring is saved at once.
const SAVE_INTERVAL: Duration = Duration::from_millis(250);
/// By how much the saved time of their confirmation may lag, unless that is more than a tenth of their lifetime.
const SAVED_LAG: Duration = Duration::from_secs(60);

/// Verifies the tokens and stream keys of one edge's users.
pub struct Verifier {
    /// Checks tokens against the keys that it has.
    pub auth: Auth,
    /// The keys that the controllers have sent.
    keys: Keys,
    node: Handle,
    started: Instant,
    /// The controllers' keys, which `auth` takes before it checks a token.
    keyring: parking_lot::Mutex<Keys>,
    /// When the controller last fetched the key sets for this edge.
    keys_refreshed: Mutex<Option<Instant>>,
    verdicts: Verdicts,
    /// The keys whose sessions continue. Saved ones stay among them when they are too old for new sessions.
    signers: watch::Sender<Signers>,
    disk: Option<SavedKeys>,
    /// The keys from the disk until a controller sends some, and whether `auth` has them. Locked after `keyring`.
    restored: parking_lot::Mutex<Option<(Saved, bool)>>,
    shared_key: parking_lot::Mutex<Vec<u8>>,
}

impl Verifier {
    /// For a node that does not run yet.
    pub fn new(node: Handle, auth: Auth, disk: Option<SavedKeys>) -> Verifier {
        let keys = controller::receive_keys(&node);
        node.set_own_keys(auth.own_keys());
        let saved = disk.as_ref().and_then(SavedKeys::load);
        if let Some(saved) = &saved {
            auth.set_keyring(&saved.revocations());
            let age = Duration::from_millis(unix_ms().saturating_sub(saved.confirmed_ms));
            // A copy without its secrets would hide those that the store still has.
            if age < node.knowledge().max_age && *saved != saved.clone().without_secrets() {
                node.restore_keys(saved.keyring.clone());
            }
        }
        let shared_key = saved.as_ref().map(|it| it.shared_key.clone());
        Verifier {
            disk,
            signers: watch::Sender::new(auth.signers()),
            restored: saved.map(|saved| (saved, false)).into(),
            shared_key: shared_key.unwrap_or_default().into(),
            auth,
            keyring: keys.clone().into(),
            keys,
            node,
            started: Instant::now(),
            keys_refreshed: Mutex::default(),
            verdicts: Verdicts::new(),
        }
    }

    /// See [`Auth::change`]. The sessions of a key that it lacks end.
    pub fn change(&self, config: &Config) -> Result<(), ConfigError> {
        self.auth.change(config)?;
        self.node.set_own_keys(self.auth.own_keys());
        self.announce_signers();
        Ok(())
    }

    fn announce_signers(&self) {
        self.signers
            .send_modify(|signers| *signers = self.auth.signers());
    }

    /// The key that all edges share, which is saved with the others; empty: none.
    pub fn shared_key(&self) -> Vec<u8> {
        self.shared_key.lock().clone()
    }

    /// Takes it from a controller's message, unless that has none.
    pub fn set_shared_key(&self, key: &[u8]) {
        if !key.is_empty() {
            key.clone_into(&mut self.shared_key.lock());
        }
    }

    /// Why no token can be checked, as text for `/readyz`.
    pub fn ready(&self) -> Result<(), String> {
        self.update_keyring();
        let why = "no controller is reachable, and this edge has no usable keys for users' tokens";
        let is_ready = self.node.has_controller() || self.auth.admits_anybody();
        is_ready.then_some(()).ok_or_else(|| why.to_owned())
    }

    /// Keeps the keys on the disk up to date, from the first snapshot on.
    pub async fn save_keys(&self) {
        let Some(disk) = &self.disk else {
            return;
        };
        let (mut sent, mut last, mut last_ms) = (self.keys.clone(), None, 0_u64);
        while !matches!(timeout(SAVE_INTERVAL, sent.changed()).await, Ok(Err(_))) {
            // First, so that the keys are never older than their time says.
            let known = self.node.knowledge();
            let Some((age, keyring)) = known.age.zip(sent.borrow_and_update().clone()) else {
                continue;
            };
            let confirmed_ms = unix_ms().saturating_sub(age.as_millis() as u64);
            let current = Some((keyring.clone(), self.shared_key(), known.max_age));
            let lag = Duration::from_millis(last_ms.abs_diff(confirmed_ms));
            let changed = current != last;
            if !changed && lag < (known.max_age / 10).clamp(SAVE_INTERVAL, SAVED_LAG) {
                continue;
            }
            let mut saved = Saved {
                confirmed_ms,
                keyring: Keyring::clone(&keyring),
                shared_key: self.shared_key(),
            };
            if known.max_age.is_zero() {
                saved = saved.without_secrets();
            }
            let disk = disk.clone();
            let result = spawn_blocking(move || disk.save(&saved, changed)).await;
            let result = result.unwrap_or_else(|why| Err(why.into()));
            if result.is_ok() {
                (last, last_ms) = (current, confirmed_ms);
            }
            let warning = result.err().map(|why| {
                format!("cannot save the users' keys, so a restart may need a controller: {why}")
            });
            self.node.set_warning("keyring", warning);
        }
    }

    /// Takes each keyring when it arrives, so that the sessions of a revoked key end.
    pub async fn follow_keys(&self) {
        let mut sent = self.keys.clone();
        while sent.changed().await.is_ok() {
            self.update_keyring();
        }
    }

    /// Completes when a key no longer signs for a tenant.
    pub async fn revoked(&self, signer: &Signer, tenant: &Tenant) -> Denied {
        let mut signers = self.signers.subscribe();
        loop {
            let is_valid = match signer {
                Signer::Key(key) => signers.borrow().has(*key, tenant),
                Signer::AtController(token) => {
                    let ask = controller::verify_token(&self.node, token);
                    let verdict = Box::pin(self.verdicts.check(token, ask)).await;
                    if verdict == Err(Denied::KeysUnavailable) {
                        sleep(RECONNECT_WAIT).await;
                        continue;
                    }
                    verdict.is_ok()
                }
            };
            if !is_valid {
                return Denied::Invalid("its key was revoked".to_owned());
            }
            // This verifier has the sender.
            let _ = signers.changed().await;
        }
    }

    /// Takes the controllers' keys if they have changed. Before the first, uses the saved ones while they are valid.
    fn update_keyring(&self) {
        let mut sent = self.keyring.lock();
        if sent.has_changed().unwrap_or(false)
            && let Some(keyring) = &*sent.borrow_and_update()
        {
            self.verdicts.clear();
            self.auth.set_keyring(keyring);
            self.announce_signers();
            *self.restored.lock() = None;
        } else if let Some((saved, is_used)) = &mut *self.restored.lock() {
            let known = self.node.knowledge();
            // The file has its own time, because it may have missed changes that the node's has not.
            let age = Duration::from_millis(unix_ms().saturating_sub(saved.confirmed_ms));
            let is_valid = known.check().is_ok() && age < known.max_age;
            match (std::mem::replace(is_used, is_valid), is_valid) {
                (false, true) => {
                    self.auth.set_keyring(&saved.keyring);
                    self.announce_signers();
                }
                (true, false) => self.auth.set_keyring(&saved.revocations()),
                _ => {}
            }
        }
    }

    /// Waits for the controllers' first keys, until the edge has run for this long.
    async fn await_first_keys(&self, limit: Duration) {
        let (mut sent, left) = (
            self.keys.clone(),
            limit.saturating_sub(self.started.elapsed()),
        );
        if !left.is_zero() {
            let _ = timeout(left, sent.wait_for(Option::is_some)).await;
        }
    }

    /// The backbone's authorization webhook for this edge. Fails while the edge cannot know whether there is one.
    pub(crate) async fn auth_webhook(&self) -> Result<Option<AuthWebhook>, Denied> {
        let sent = || Some(self.keys.borrow().as_ref()?.auth_webhook.clone());
        if let Some(webhook) = sent() {
            return Ok(webhook);
        }
        // A node with a fixed directory has no controllers, so nothing could set one.
        if self.node.controllers().is_empty() {
            return Ok(None);
        }
        // A file without the time of a confirmation has missed a change.
        let saved = (self.restored.lock().as_ref())
            .filter(|(saved, _)| saved.confirmed_ms > 0)
            .map(|(saved, _)| saved.keyring.auth_webhook.clone());
        let limit = saved.as_ref().map_or(RECONNECT_WAIT, |_| CONTROLLER_WAIT);
        self.await_first_keys(limit).await;
        if self.node.has_controller() && saved.is_none() {
            let _ = timeout(CONTROLLER_WAIT, self.keys.clone().wait_for(Option::is_some)).await;
        }
        sent().or(saved).ok_or(Denied::KeysUnavailable)
    }

    /// Tries to get a key that this edge does not know yet.
    async fn find_keys(&self) {
        if self.auth.has_key_sets() {
            let mut refreshed = self.keys_refreshed.lock().await;
            // Anybody can send such a token. Those who waited here use the keys of the request before.
            if refreshed.is_none_or(|at| at.elapsed() >= CONTROLLER_WAIT) {
                // The controller also sends them over the session, in order with other changes.
                let mut sent = self.keys.clone();
                if let Ok(fresh) = controller::refresh_keys(&self.node).await {
                    let has_arrived = sent.wait_for(|it| it.as_deref() == Some(&fresh));
                    let _ = timeout(CONTROLLER_WAIT, has_arrived).await;
                }
                *refreshed = Some(Instant::now());
            }
        } else if self.node.has_controller() {
            let _ = timeout(CONTROLLER_WAIT, self.keys.clone().wait_for(Option::is_some)).await;
        }
    }

    /// Checks a token's signature, grants and times, the latter at `at` (Unix seconds) if that is given.
    pub async fn check_token(
        &self,
        secret: Option<&str>,
        room: &Room,
        verb: Verb,
        at: Option<u64>,
    ) -> Result<Access, Denied> {
        let now = || at.unwrap_or_else(unix_seconds);
        let admit = || {
            self.update_keyring();
            self.auth.admit(secret, room, verb, now())
        };
        let token = secret.unwrap_or_default();
        if secret.is_some() && self.restored.lock().is_some() {
            // A key may have been revoked while the edge was down.
            self.await_first_keys(CONTROLLER_WAIT).await;
        }
        let mut admitted = admit();
        if matches!(admitted, Err(Denied::UnknownKey)) && self.keys.borrow().is_none() {
            // An edge that has restarted is ready as soon as it has a relay, which may be before it has the keys.
            self.await_first_keys(RECONNECT_WAIT).await;
            admitted = admit();
        }
        match admitted {
            Err(Denied::UnknownKey) if self.auth.needs_controller(token) => {
                let access = (self.auth).admit_unverified(token, room, verb, now())?;
                let ask = controller::verify_token(&self.node, token);
                self.verdicts.check(token, ask).await?;
                Ok(access)
            }
            Err(Denied::UnknownKey)
                if !self.node.has_controller() && self.keys.borrow().is_none() =>
            {
                Err(Denied::KeysUnavailable)
            }
            Err(Denied::UnknownKey) => {
                Box::pin(self.find_keys()).await;
                admit()
            }
            result => result,
        }
    }

    /// Checks the token of a call of LiveKit's server API without a controller. `ends`: the call ends the room.
    pub fn check_call(&self, token: &str, room: &Room, ends: bool) -> Result<Access, Denied> {
        self.update_keyring();
        self.auth.admit_call(token, room, ends, unix_seconds())
    }

    /// Checks the token of an agent's worker.
    pub async fn check_worker(&self, token: &str) -> Result<Worker, Denied> {
        self.await_first_keys(RECONNECT_WAIT).await;
        self.update_keyring();
        self.auth.admit_worker(token, unix_seconds())
    }

    /// Checks a stream key, and that it is for the stream that its publisher has `named`.
    pub async fn check_key(
        &self,
        key: &StreamKey,
        named: Option<(Room, Stream)>,
    ) -> Result<(Access, Stream), Denied> {
        let (access, stream) = stream_key::look_up(&self.node, key).await?;
        match named {
            Some((room, named)) if (&room, &named) != (&access.room.room, &stream) => {
                Err(Denied::KeyMismatch {
                    own: format!("{}/{stream}", access.room.room),
                    requested: format!("{room}/{named}"),
                })
            }
            _ => Ok((access, stream)),
        }
    }
}
