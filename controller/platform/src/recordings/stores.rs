//! The buckets that recordings are kept in.

use http::Uri;
use longspan_api::{RecordingStore, RecordingStoreRequest};
use longspan_proto::ids::{NodeId, Tenant};

use super::{key, registry::Registry, store_record::StoreRecord};
use crate::{
    platform::{Author, Error, Platform, records},
    state::jobs::RoomActivity,
};

const MAX_STORES: usize = 10_000;
/// The longest value, in bytes.
const MAX_TEXT: usize = 512;

fn parse(request: &RecordingStoreRequest) -> Result<RecordingStore, String> {
    let trimmed = |it: &str| it.trim().trim_matches('/').to_owned();
    let store = RecordingStore {
        name: NodeId::new(&request.name)
            .map_err(|_| "name must have 1 to 63 of a-z, 0-9 and -")?
            .into(),
        tenant: request.tenant.clone(),
        endpoint: trimmed(&request.endpoint),
        bucket: trimmed(&request.bucket),
        prefix: trimmed(request.prefix.as_deref().unwrap_or_default()),
        region: trimmed(request.region.as_deref().unwrap_or("us-east-1")),
        virtual_hosted: request.virtual_hosted,
        country: request.country.trim().to_ascii_uppercase(),
        access_key: request.access_key.trim().into(),
    };
    let uri = store.endpoint.parse::<Uri>().ok().filter(|it| {
        let has_user = it.authority().is_none_or(|it| it.as_str().contains('@'));
        matches!(it.scheme_str(), Some("http" | "https"))
            && !has_user
            && it.path_and_query().is_none_or(|it| it == "/")
    });
    let host = uri.as_ref().and_then(Uri::host).unwrap_or_default();
    let is_name = |it: &str| {
        let is_plain = it
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
        is_plain && it.len() <= MAX_TEXT && !it.trim_matches('.').is_empty()
    };
    let is_key =
        |it: &str| (1..=MAX_TEXT).contains(&it.len()) && it.chars().all(|c| c.is_ascii_graphic());
    let is_address = host.starts_with('[') || host.parse::<std::net::Ipv4Addr>().is_ok();
    let is_prefix = store.prefix.len() <= MAX_TEXT && store.prefix.split('/').all(is_name);
    let is_country =
        store.country.len() == 2 && store.country.chars().all(|c| c.is_ascii_uppercase());
    let rules = [
        (
            !host.is_empty() && host.len() <= MAX_TEXT,
            "endpoint must be like https://HOST or http://HOST:PORT, without the bucket",
        ),
        (
            !(store.virtual_hosted && is_address),
            "virtual_hosted needs a host name in endpoint, not an address",
        ),
        (
            is_name(&store.bucket),
            "bucket must consist of letters, digits and -._",
        ),
        (
            is_name(&store.region),
            "region must consist of letters, digits and -._",
        ),
        (
            store.prefix.is_empty() || is_prefix,
            "prefix must consist of letters, digits and -._, with / between folders",
        ),
        (
            is_country,
            "country must be two letters (ISO 3166-1 alpha-2)",
        ),
        (
            is_key(&store.access_key),
            "access_key must have 1 to 512 ASCII characters, without spaces",
        ),
        (
            is_key(request.secret_key.trim()),
            "secret_key must have 1 to 512 ASCII characters, without spaces",
        ),
    ];
    match rules.into_iter().find(|it| !it.0) {
        Some((_, rule)) => Err(rule.into()),
        None => Ok(store),
    }
}

impl Registry {
    /// The store for a room: one of its tenant's, else a common one; in the publisher's country if possible. None if
    /// there is no such store: then it is a directory.
    pub(super) fn choose_store(
        &self,
        tenant: &Tenant,
        room: &RoomActivity,
        near: &str,
    ) -> Result<Option<&RecordingStore>, String> {
        let of = |tenant: Option<&str>| {
            let all = self.stores.values().filter(|it| !it.0.is_retired);
            all.map(|it| &it.0.settings)
                .filter(|it| it.tenant.as_deref() == tenant)
                .collect::<Vec<_>>()
        };
        let own = Some(of(Some(tenant))).filter(|it| !it.is_empty());
        let stores = own.unwrap_or_else(|| of(None));
        let allowed = stores.iter().filter(|it| room.allows(&it.country));
        match allowed.min_by_key(|it| it.country != near) {
            None if !stores.is_empty() => {
                let countries = Vec::from_iter(room.countries.iter().cloned()).join(", ");
                Err(format!(
                    "no store of the tenant is within the room's residency ({countries})"
                ))
            }
            store => Ok(store.copied()),
        }
    }

    /// The stores of removed tenants that have no recordings any more.
    pub(super) fn obsolete_stores(&self) -> Vec<String> {
        let retired = self.stores.iter().filter(|(_, it)| it.0.is_retired);
        let names = retired.map(|(name, _)| name.clone());
        names.filter(|it| self.uses(it) == 0).collect()
    }

    fn uses(&self, store: &str) -> usize {
        let all = self
            .all()
            .chain(self.working().filter(|it| it.progress.is_purged));
        all.filter(|it| it.store.as_deref() == Some(store)).count()
    }
}

impl Platform {
    /// All stores, without their secrets.
    pub async fn recording_stores(&self) -> Result<Vec<RecordingStore>, Error> {
        self.registry(|it| it.stores.values().map(|it| it.0.settings.clone()).collect())
            .await
    }

    /// Creates or replaces a store. Recordings in progress use its new settings at once.
    pub async fn set_recording_store(
        &self,
        request: &RecordingStoreRequest,
        author: &Author,
    ) -> Result<RecordingStore, Error> {
        let settings = parse(request).map_err(Error::Invalid)?;
        if let Some(tenant) = &settings.tenant {
            self.tenant(&Tenant::new(tenant).map_err(|why| Error::Invalid(why.to_string()))?)
                .await?;
        }
        let (name, secret_key) = (&settings.name, request.secret_key.trim());
        let _one_at_a_time = self.recordings.settings.lock().await;
        self.registry(|all| match all.stores.get(name).map(|it| &it.0.settings) {
            None if all.stores.len() >= MAX_STORES => Err(format!("the limit of {MAX_STORES} stores is reached")),
            // A mistake can be corrected until something has been stored.
            Some(it) if (&it.bucket, &it.prefix, &it.country) != (&settings.bucket, &settings.prefix, &settings.country) => {
                let mut own = all.all().filter(|it| it.store.as_ref() == Some(name));
                match own.any(|it| it.progress.finished > 0) {
                    true => Err(format!("store {name} has recordings, so its bucket, prefix and country cannot change; create another store")),
                    false => Ok(()),
                }
            }
            _ => Ok(()),
        })
        .await?
        .map_err(Error::Refused)?;
        let record = StoreRecord {
            secret_key: self.vault.open(self.store()).await?.seal(secret_key)?,
            settings: settings.clone(),
            is_retired: false,
        };
        records::update(self.store(), &key("stores", name), |_| {
            Ok(Some(record.clone()))
        })
        .await?;
        let bucket = record.bucket(secret_key.into());
        self.registry(|it| it.stores.insert(name.clone(), (record, bucket)))
            .await?;
        self.audit(author, "recording store", name, "set").await;
        Ok(settings)
    }

    /// Marks a tenant's stores for removal. The deletion of its recordings still needs them.
    pub(super) async fn retire_recording_stores(&self, tenant: &Tenant) -> Result<(), Error> {
        let _one_at_a_time = self.recordings.settings.lock().await;
        let is_own = |it: &&(StoreRecord, _)| it.0.settings.tenant.as_deref() == Some(tenant);
        let own = self.registry(|it| Vec::from_iter(it.stores.values().filter(is_own).cloned()));
        for (mut record, bucket) in own.await? {
            record.is_retired = true;
            let name = record.settings.name.clone();
            records::update(self.store(), &key("stores", &name), |_| {
                Ok(Some(record.clone()))
            })
            .await?;
            self.registry(|it| it.stores.insert(name, (record, bucket)))
                .await?;
        }
        Ok(())
    }

    /// Removes a store that has no recordings.
    pub async fn remove_recording_store(
        &self,
        name: &str,
        author: &Author,
    ) -> Result<RecordingStore, Error> {
        let _one_at_a_time = self.recordings.settings.lock().await;
        let found =
            self.registry(|it| Some((it.stores.get(name)?.0.settings.clone(), it.uses(name))));
        let (settings, uses) = found
            .await?
            .ok_or_else(|| Error::NotFound(format!("store {}", name.escape_debug())))?;
        if uses > 0 {
            return Err(Error::Refused(format!(
                "store {name} has recordings ({uses}); delete them first"
            )));
        }
        records::delete(self.store(), &[key("stores", name)]).await?;
        self.registry(|it| it.stores.remove(name)).await?;
        self.audit(author, "recording store", name, "removed").await;
        Ok(settings)
    }
}
