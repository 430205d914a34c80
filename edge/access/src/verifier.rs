//! Verifies tokens and stream keys, with the controllers' help: the driver of [`Auth`].

use std::{sync::Arc, time::Duration};

use longspan_clock::unix_seconds;
use longspan_proto::{
    control::Keyring,
    ids::{Room, Stream},
    stream_key::StreamKey,
};
use longspan_relay::node::Handle;
use tokio::{
    sync::{Mutex, watch},
    time::{Instant, timeout},
};

use crate::{
    auth::{Access, Auth, Denied, Verb, remote::Verdicts},
    controller::{self, Keys},
    stream_key,
};

/// How long a user waits for the room's control, or for the keys of an edge that has just started. A session that
/// begins without the control is checked when that arrives, and gets nothing of the room before.
pub const CONTROLLER_WAIT: Duration = Duration::from_secs(1);
/// How long an edge may take to reach a controller after either has started.
pub const RECONNECT_WAIT: Duration = Duration::from_secs(5);

/// Verifies the tokens and stream keys of one edge's users.
pub struct Verifier {
    /// Checks tokens against the keys that it has.
    pub auth: Auth,
    /// The keys that the controllers have sent.
    pub keys: Keys,
    node: Handle,
    started: Instant,
    /// The controllers' keys, which `auth` takes before it checks a token.
    keyring: parking_lot::Mutex<watch::Receiver<Option<Arc<Keyring>>>>,
    /// When the controller last fetched the key sets for this edge.
    keys_refreshed: Mutex<Option<Instant>>,
    verdicts: Verdicts,
}

impl Verifier {
    /// For a node that does not run yet.
    pub fn new(node: Handle, auth: Auth) -> Verifier {
        let keys = Keys::receive(&node);
        Verifier {
            auth,
            keyring: keys.keyring.clone().into(),
            keys,
            node,
            started: Instant::now(),
            keys_refreshed: Mutex::default(),
            verdicts: Verdicts::new(),
        }
    }

    /// Takes the controllers' keys if they have changed.
    fn update_keyring(&self) {
        let mut sent = self.keyring.lock();
        if sent.has_changed().unwrap_or(false)
            && let Some(keyring) = &*sent.borrow_and_update()
        {
            self.auth.set_keyring(keyring);
            self.verdicts.clear();
        }
    }

    /// Tries to get a key that this edge does not know yet.
    async fn find_keys(&self) {
        if self.auth.has_key_sets() {
            let mut refreshed = self.keys_refreshed.lock().await;
            // Anybody can send such a token. Those who waited here use the keys of the request before.
            if refreshed.is_none_or(|at| at.elapsed() >= CONTROLLER_WAIT) {
                // The controller also sends them over the session, in order with other changes.
                let mut sent = self.keys.keyring.clone();
                if let Ok(fresh) = controller::refresh_keys(&self.node).await {
                    let has_arrived = sent.wait_for(|it| it.as_deref() == Some(&fresh));
                    let _ = timeout(CONTROLLER_WAIT, has_arrived).await;
                }
                *refreshed = Some(Instant::now());
            }
        } else if self.node.has_controller() {
            let _ = timeout(
                CONTROLLER_WAIT,
                self.keys.keyring.clone().wait_for(Option::is_some),
            )
            .await;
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
        let mut admitted = admit();
        if matches!(admitted, Err(Denied::UnknownKey)) && self.keys.keyring.borrow().is_none() {
            // An edge that has restarted is ready as soon as it has a relay, which may be before it has the keys.
            let age = self.started.elapsed();
            let mut sent = self.keys.keyring.clone();
            let _ = timeout(
                RECONNECT_WAIT.saturating_sub(age),
                sent.wait_for(Option::is_some),
            )
            .await;
            admitted = admit();
        }
        match admitted {
            Err(Denied::UnknownKey) if self.auth.needs_controller(token) => {
                let access = (self.auth).admit_unverified(token, room, verb, now())?;
                let ask = Box::pin(controller::verify_token(&self.node, token));
                self.verdicts.check(token, ask).await?;
                Ok(access)
            }
            Err(Denied::UnknownKey)
                if !self.node.has_controller() && self.keys.keyring.borrow().is_none() =>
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
