//! The buckets that recordings are kept in.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use http::Uri;
use longspan_api::{RecordingStore, RecordingStoreRequest, TestedRecordingStore};
use longspan_core::state::jobs::RoomActivity;
use longspan_proto::{
    control::{Bucket, StoreQuery, StoreReply, answer::Reply, query, store_query::Request},
    ids::{NodeId, Tenant},
};
use longspan_store::{Author, Limit, Resource, Table, archive::Query};
use serde::{Deserialize, Serialize};

use super::{Recordings, recording::Recording};
use crate::{
    Error,
    jobs::placement::Edges,
    vault::{Cipher, Sealed},
};

/// The longest value, in bytes.
const MAX_TEXT: usize = 512;

/// How long an edge may take for a request about a store. It gives up a second earlier.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(6);

/// A bucket with its credentials.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Store {
    #[serde(flatten)]
    pub settings: RecordingStore,
    secret_key: Sealed,
    /// Its tenant was removed. It is kept only until its recordings are deleted.
    #[serde(default)]
    is_retired: bool,
}

impl Resource for Store {
    const KIND: &str = "recording store";
    const KEYS: &[&str] = &["recordings/stores/{}"];
    const LIMIT: Limit = Limit::total(10_000, "stores", "remove unused ones");
    type Id = String;

    fn tenant(&self, _: &String) -> Option<Tenant> {
        self.settings.tenant.as_ref()?.parse().ok()
    }

    fn without_tenant(self, _: u64) -> Option<Store> {
        let is_retired = true;
        Some(Store { is_retired, ..self })
    }
}

impl Store {
    pub fn bucket(&self, secret_key: String) -> Bucket {
        bucket_of(&self.settings, secret_key)
    }
}

/// What edges are sent.
pub(super) fn bucket_of(settings: &RecordingStore, secret_key: String) -> Bucket {
    let RecordingStore {
        endpoint, bucket, ..
    } = settings;
    let uri: Uri = endpoint.parse().unwrap_or_default();
    Bucket {
        url: match uri.scheme().zip(uri.authority()) {
            _ if settings.custom_domain => endpoint.clone(),
            Some((scheme, host)) if settings.virtual_hosted => {
                format!("{scheme}://{bucket}.{host}")
            }
            _ => format!("{endpoint}/{bucket}"),
        },
        name: bucket.clone(),
        prefix: settings.prefix.clone(),
        region: settings.region.clone(),
        access_key: settings.access_key.clone(),
        secret_key,
    }
}

pub(super) fn parse(request: &RecordingStoreRequest) -> Result<RecordingStore, String> {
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
        custom_domain: request.custom_domain,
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
            !(store.virtual_hosted && store.custom_domain),
            "set either virtual_hosted or custom_domain",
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

/// The store for a room: one of its tenant's, else a common one; in the publisher's country if possible. None if there
/// is no such store: then it is a directory.
pub(super) fn choose<'a>(
    all: &'a Table<Store>,
    tenant: &Tenant,
    room: &RoomActivity,
    near: &str,
) -> Result<Option<&'a RecordingStore>, String> {
    let of = |tenant: Option<&str>| {
        let usable = all.all().filter(|(_, store)| !store.is_retired);
        let usable = usable.map(|(_, store)| &store.settings);
        usable
            .filter(|store| store.tenant.as_deref() == tenant)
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

/// The countries of each tenant's own stores, and under none those of the common ones.
pub(super) fn countries(all: &Table<Store>) -> BTreeMap<Option<&str>, BTreeSet<String>> {
    let mut countries = BTreeMap::<_, BTreeSet<_>>::new();
    for (_, store) in all.all().filter(|(_, store)| !store.is_retired) {
        let own = countries
            .entry(store.settings.tenant.as_deref())
            .or_default();
        own.insert(store.settings.country.clone());
    }
    countries
}

/// The bucket of a recording's store: none for a directory. The error says why it cannot be used.
pub(super) fn bucket(
    all: &Table<Store>,
    name: Option<&String>,
    cipher: Option<&Cipher>,
) -> Result<Option<Bucket>, String> {
    let Some(name) = name else {
        return Ok(None);
    };
    let store = all
        .get(name)
        .ok_or_else(|| format!("its store {name} is not defined"))?;
    match cipher.and_then(|cipher| cipher.reveal(&store.secret_key).ok()) {
        Some(secret_key) => Ok(Some(store.bucket(secret_key))),
        None => Err(format!(
            "the secret key of its store {name} cannot be decrypted; set the store again"
        )),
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

/// An edge that can test or scan a bucket, in its country if possible.
pub(super) fn surveyor(edges: &Edges, country: &str) -> Option<NodeId> {
    let able = edges.values().filter(|edge| edge.is_present());
    let nearest = able.min_by_key(|edge| (edge.info.country != country, !edge.info.is_free));
    nearest.map(|edge| edge.info.id.clone())
}

impl Recordings {
    /// Has an edge make requests to a bucket, or to its directory.
    pub(super) async fn survey(
        &self,
        edge: &NodeId,
        bucket: Option<Bucket>,
        request: Request,
    ) -> Result<StoreReply, String> {
        let request = Some(request);
        let query = query::Request::Store(StoreQuery { bucket, request });
        match self.cx.backbone.query(edge, query, SURVEY_TIMEOUT).await? {
            Reply::Store(reply) => Ok(reply),
            _ => Err("its reply is invalid".into()),
        }
    }

    /// Fails unless an edge can use the bucket, or there is none to try it.
    async fn test(
        &self,
        store: &Store,
        secret_key: &str,
    ) -> Result<(Option<String>, Option<&'static str>), Error> {
        self.board.await_reports(&self.cx.backbone).await?;
        let Some(edge) = self
            .board
            .edges(|edges| surveyor(edges, &store.settings.country))
        else {
            return Ok((
                None,
                Some("the bucket was not tested: no edge is connected"),
            ));
        };
        let bucket = Some(store.bucket(secret_key.into()));
        let reply = self.survey(&edge, bucket, Request::Test(true)).await;
        let reply = reply.map_err(|why| {
            Error::Refused(format!(
                "{edge} cannot use this bucket: {why}; to set it anyway, use --skip-test"
            ))
        })?;
        let warning = "the bucket keeps versions, so deleting a recording frees no space and leaves it readable; add a lifecycle \
                       rule that expires noncurrent versions";
        Ok((Some(edge.into()), reply.is_versioned.then_some(warning)))
    }

    /// The number of a store's recordings that only the database has.
    async fn archived_in(&self, store: &str) -> Result<u64, Error> {
        let query = Query {
            label: store.to_owned(),
            ..Query::default()
        };
        Ok(self.all.count_archived(&query).await?)
    }

    /// The number of a store's decks of slides.
    async fn decks_in(&self, store: &str) -> Result<usize, Error> {
        let decks = self.decks.read().await?;
        Ok(decks
            .all()
            .filter(|(_, deck)| deck.uses(Some(store)))
            .count())
    }

    /// Removes the stores of removed tenants that have no recordings any more.
    pub(super) async fn remove_retired_stores(&self) -> Result<(), Error> {
        let unused: Vec<String> = {
            let (stores, recordings) = (self.stores.view()?, self.all.view()?);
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

    /// All stores, without their secrets.
    pub async fn stores(&self) -> Result<Vec<RecordingStore>, Error> {
        let stores = self.stores.read().await?;
        Ok(stores
            .all()
            .map(|(_, store)| store.settings.clone())
            .collect())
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
            .read()
            .await?
            .get(name)
            .is_some_and(|before| is_moved(before));
        let is_archived =
            is_moving && (self.archived_in(name).await? > 0 || self.decks_in(name).await? > 0);
        let (tested_by, warning) = match request.skip_test {
            true => (None, None),
            false => self.test(&store, request.secret_key.trim()).await?,
        };
        let set = self.cx.change(|tx| {
            if let Some(tenant) = &tenant {
                self.tenants.require(tx, tenant)?;
            }
            // A mistake can be corrected until something has been stored.
            let is_stored = |Recording { progress, .. }: &Recording| progress.finished > 0 && !progress.is_purged;
            if self.stores.get(tx, name)?.is_some_and(|before| is_moved(&before))
                && (is_archived || stored_in(&*self.all.scan(tx)?, name).any(is_stored))
            {
                return Err(Error::Refused(format!(
                    "store {name} has recordings or slides, so its bucket, prefix and country cannot change; create another store"
                )));
            }
            tx.audit(author, Store::KIND, name, "set");
            Ok(self.stores.put(tx, name, &store)?)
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
        let stored = stored_in(&*self.all.read().await?, name).count();
        let exists = self.stores.read().await?.get(name).is_some();
        let archived = if exists {
            self.archived_in(name).await? as usize
        } else {
            0
        };
        let decks = self.decks_in(name).await?;
        let removed = self.cx.change(|tx| {
            let store = self.stores.delete(tx, name)?;
            let store =
                store.ok_or_else(|| Error::NotFound(format!("store {}", name.escape_debug())))?;
            if let uses @ 1.. = archived + stored.max(stored_in(&*self.all.scan(tx)?, name).count())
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
