//! Sets and removes buckets, as far as the recordings and decks in them allow.

use std::time::Duration;

use longspan_api::{RecordingStore, RecordingStoreRequest, TestedRecordingStore};
use longspan_proto::ids::Tenant;
use longspan_store::{Author, Resource, Table, archive::Query};
use tokio::time::sleep;

use super::store::{Store, parse};
use crate::{Error, Services, recordings::recording::Recording};

/// How often the stores of removed tenants are looked for.
const SWEEP: Duration = Duration::from_secs(5);

impl Services {
    /// The number of a store's recordings that only the database has.
    async fn archived_in(&self, store: &str) -> Result<u64, Error> {
        let query = Query {
            label: store.to_owned(),
            ..Query::default()
        };
        Ok(self.recordings.all.count_archived(&query).await?)
    }

    /// Removes the stores of removed tenants that have no recordings any more, until it is dropped.
    pub(crate) async fn remove_retired_stores(&self) {
        loop {
            sleep(SWEEP).await;
            if let Err(why) = self.remove_unused_stores().await {
                tracing::debug!(%why, "cannot remove the stores of removed tenants");
            }
        }
    }

    async fn remove_unused_stores(&self) -> Result<(), Error> {
        let unused: Vec<String> = {
            let (stores, recordings) = (self.stores.buckets.view()?, self.recordings.all.view()?);
            let retired = stores.all().filter(|(_, store)| store.is_retired);
            let unused = retired.filter(|(name, _)| stored_in(&recordings, name).next().is_none());
            unused.map(|(name, _)| name.clone()).collect()
        };
        for name in unused {
            match self.remove_store(&name, &self.cx.author("retention")).await {
                Ok(_) | Err(Error::Refused(_)) => {}
                Err(why) => return Err(why),
            }
        }
        Ok(())
    }

    /// Creates or replaces a store. Recordings in progress use its new settings at once.
    pub async fn set_store(
        &self,
        request: &RecordingStoreRequest,
        author: &Author,
    ) -> Result<TestedRecordingStore, Error> {
        let settings = parse(request).map_err(Error::Invalid)?;
        let tenant = settings.tenant.as_deref().map(Tenant::new).transpose();
        let tenant = tenant.map_err(|why| Error::Invalid(why.to_string()))?;
        let store = Store {
            secret_key: self.cx.cipher().await?.seal(request.secret_key.trim())?,
            settings,
            is_retired: false,
        };
        let name = &store.settings.name;
        let place = |store: &Store| {
            let RecordingStore {
                bucket,
                prefix,
                country,
                ..
            } = store.settings.clone();
            (bucket, prefix, country)
        };
        let is_moved = |before: &Store| place(before) != place(&store);
        let is_moving = self
            .stores
            .buckets
            .read()
            .await?
            .get(name)
            .is_some_and(|before| is_moved(before));
        let is_archived = is_moving
            && (self.archived_in(name).await? > 0 || self.decks.count_in(name).await? > 0);
        let (tested_by, warning) = match request.skip_test {
            true => (None, None),
            false => self.stores.test(&store, request.secret_key.trim()).await?,
        };
        let set = self.cx.change(|tx| {
            if let Some(tenant) = &tenant {
                self.tenants.require(tx, tenant)?;
            }
            // A mistake can be corrected until something has been stored.
            let is_stored = |Recording { progress, .. }: &Recording| progress.finished > 0 && !progress.is_purged;
            if self.stores.buckets.get(tx, name)?.is_some_and(|before| is_moved(&before))
                && (is_archived || stored_in(&*self.recordings.all.scan(tx)?, name).any(is_stored))
            {
                return Err(Error::Refused(format!(
                    "store {name} has recordings or slides, so its bucket, prefix and country cannot change; create another store"
                )));
            }
            tx.audit(author, Store::KIND, name, "set");
            Ok(self.stores.buckets.put(tx, name, &store)?)
        });
        set.await?;
        Ok(TestedRecordingStore {
            store: store.settings,
            tested_by,
            warnings: Vec::from_iter(warning.map(str::to_owned)),
        })
    }

    /// Removes a store that has no recordings.
    pub async fn remove_store(
        &self,
        name: &String,
        author: &Author,
    ) -> Result<RecordingStore, Error> {
        // The store first, as in every read of history.
        let stored = stored_in(&*self.recordings.all.read().await?, name).count();
        let exists = self.stores.buckets.read().await?.get(name).is_some();
        let archived = if exists {
            self.archived_in(name).await? as usize
        } else {
            0
        };
        let decks = self.decks.count_in(name).await?;
        let removed = self.cx.change(|tx| {
            let store = self.stores.buckets.delete(tx, name)?;
            let store =
                store.ok_or_else(|| Error::NotFound(format!("store {}", name.escape_debug())))?;
            if let uses @ 1.. = archived + stored.max(stored_in(&*self.recordings.all.scan(tx)?, name).count())
            {
                return Err(Error::Refused(format!(
                    "store {name} has recordings ({uses}); first move them with longspan recording move --from-store, or delete them"
                )));
            }
            if decks > 0 {
                return Err(Error::Refused(format!(
                    "store {name} has decks of slides ({decks}); first move them with longspan recording move --from-store, or delete them with longspan deck rm"
                )));
            }
            tx.audit(author, Store::KIND, name, "removed");
            Ok(store.settings)
        });
        removed.await
    }
}

fn stored_in<'a>(
    recordings: &'a Table<Recording>,
    store: &'a str,
) -> impl Iterator<Item = &'a Recording> {
    let all = recordings.all().map(|(_, recording)| &**recording);
    all.filter(move |recording| {
        let other = recording.progress.moving.as_ref().map(|other| &other.store);
        let mut places = other.into_iter().chain([&recording.store]);
        places.any(|name| name.as_deref() == Some(store)) && recording.is_left()
    })
}
