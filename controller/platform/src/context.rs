//! What every service works with.

use std::{
    path::PathBuf,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use longspan_core::state::plan::Collections;
use longspan_proto::ids::NodeId;
use longspan_store::{
    Author, Collection, Leader, Store, Transaction,
    archive::{Archive, Database, HistoryFile, Setting},
};

use crate::{
    Error, SharedSettings,
    backbone::Backbone,
    outbound::Outbound,
    retention_clock::RetentionClock,
    vault::{Cipher, DataKey, Sealed, Vault},
};

/// How often the shared settings are read. The store may also have been restored.
const SHARED_INTERVAL: Duration = Duration::from_secs(10);

/// One controller's configuration.
pub struct Settings {
    /// This controller.
    pub id: NodeId,
    /// Encrypts secrets for the store.
    pub vault: Vault,
    /// Sends requests to tenants' servers.
    pub outbound: Outbound,
    /// Its file of users' keys.
    pub key_file: Option<PathBuf>,
    /// Its file of history.
    pub history: HistoryFile,
    /// Tells it from an earlier machine of the same name.
    pub(crate) installation: String,
    /// Its own values, and those that the controllers share.
    pub(crate) configured: SharedSettings,
    pub(crate) in_effect: parking_lot::Mutex<SharedSettings>,
}

impl Settings {
    /// `own_key`: its private key for TLS, or empty. `configured` applies until the store has been read.
    pub fn new(
        id: NodeId,
        vault: Vault,
        key_file: Option<PathBuf>,
        history_file: PathBuf,
        own_key: &[u8],
        configured: SharedSettings,
    ) -> Settings {
        Settings {
            history: HistoryFile::new(id.clone(), history_file),
            id,
            vault,
            outbound: Outbound::new(configured.allowed()),
            key_file,
            installation: crate::secrets::secret_hash(own_key),
            in_effect: configured.clone().into(),
            configured,
        }
    }

    /// The values in effect.
    pub fn shared(&self) -> SharedSettings {
        self.in_effect.lock().clone()
    }

    /// Stores this controller's changes, and applies what is stored.
    pub fn share<'a>(&'a self, store: &'a dyn Store) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let values = (self
                .configured
                .exchange(store, &self.id, &self.installation))
            .await?;
            if values != self.shared() {
                tracing::info!(?values, "using the settings that the controllers share");
                self.outbound.set_allowed(values.allowed());
                *self.in_effect.lock() = values;
            }
            Ok(())
        })
    }

    /// Does so for as long as the controller runs, whether it leads or not.
    pub fn keep_sharing<'a>(&'a self, store: &'a dyn Store) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            loop {
                if let Err(why) = self.share(store).await {
                    tracing::debug!(%why, "cannot read the shared settings");
                }
                tokio::time::sleep(SHARED_INTERVAL).await;
            }
        })
    }
}

/// The leader's store and backbone, for one term.
#[derive(Clone)]
pub(crate) struct Context {
    pub settings: Arc<Settings>,
    pub leader: Leader,
    pub backbone: Backbone,
    pub archive: Archive,
    pub plans: Collections,
    pub snapshots: crate::snapshots::Snapshots,
    pub secrets: Secrets,
    /// When this controller last recorded the end of a class that an edge had decided in an outage, Unix ms.
    pub late_end_ms: Arc<AtomicU64>,
    clock: RetentionClock,
}

/// The leader's access to the secrets in the store.
#[derive(Clone)]
pub(crate) struct Secrets {
    settings: Arc<Settings>,
    leader: Leader,
    data_key: Collection<DataKey>,
}

impl Secrets {
    /// Their key. Once this controller has wrapped it, it needs no call to the store.
    pub async fn cipher(&self) -> Result<Cipher, Error> {
        let (vault, stored) = (
            &self.settings.vault,
            self.data_key.read().await?.get(&()).cloned(),
        );
        match stored.filter(|stored| vault.has_wrapped(stored)) {
            Some(stored) => vault.cipher(&stored),
            None => vault.open(self.leader.store()).await,
        }
    }
}

impl Context {
    pub fn new(settings: Arc<Settings>, leader: Leader, backbone: Backbone) -> Context {
        let secrets = Secrets {
            settings: settings.clone(),
            leader: leader.clone(),
            data_key: leader.collection(),
        };
        Context {
            late_end_ms: Arc::default(),
            archive: archive(&leader, secrets.clone()),
            plans: Collections::new(&leader),
            snapshots: crate::snapshots::Snapshots::new(backbone.clone()),
            clock: RetentionClock::new(&leader),
            settings,
            leader,
            backbone,
            secrets,
        }
    }

    /// Commits a change, and returns the plan's result.
    pub async fn change<T>(
        &self,
        plan: impl FnMut(&mut Transaction) -> Result<T, Error>,
    ) -> Result<T, Error> {
        Ok(self.leader.transact(plan).await?.0)
    }

    /// The same for a resource that the state mirrors. Also waits until the state has it.
    pub async fn change_state<T>(
        &self,
        plan: impl FnMut(&mut Transaction) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let (value, revision) = self.leader.transact(plan).await?;
        self.backbone.in_effect(revision).await.map(|()| value)
    }

    /// The [time](crate::retention_clock) by which to delete, Unix ms.
    pub async fn retention_ms(&self) -> Result<u64, Error> {
        self.clock
            .now_ms(self.settings.shared().retention_hold())
            .await
    }

    /// The key of the store's secrets.
    pub async fn cipher(&self) -> Result<Cipher, Error> {
        self.secrets.cipher().await
    }

    /// This controller as the author of a change.
    pub fn author(&self, reason: &str) -> Author {
        Author {
            owner: format!("controller:{}", self.settings.id),
            reason: reason.into(),
        }
    }
}

/// The archive of a term, which decrypts its setting with this controller's secrets.
fn archive(leader: &Leader, secrets: Secrets) -> Archive {
    Archive::new(leader, secrets.settings.history.clone(), move |setting| {
        let secrets = secrets.clone();
        let opened = async move {
            let url = reveal(&secrets, &setting).await?;
            connection(url, setting.ca.clone(), setting.backbone.clone()).await
        };
        let failure = |why: Error| longspan_store::Error::Database(why.to_string());
        opened.map(move |opened| opened.map_err(failure)).boxed()
    })
}

/// The URL of the database.
pub(crate) async fn reveal(secrets: &Secrets, setting: &Setting) -> Result<String, Error> {
    let sealed = Sealed::from(setting.sealed_url.clone());
    secrets.cipher().await?.reveal(&sealed)
}

/// A database that is not connected yet.
pub(crate) async fn connection(
    url: String,
    ca: Option<String>,
    backbone: String,
) -> Result<Database, Error> {
    // The system's CAs are read from files.
    let created =
        tokio::task::spawn_blocking(move || Database::new(&url, &backbone, ca.as_deref()));
    let created = created
        .await
        .map_err(|why| Error::Unavailable(why.to_string()))?;
    created.map_err(Error::Invalid)
}
