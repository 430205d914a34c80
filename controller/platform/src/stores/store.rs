//! A bucket with its credentials, and the choice among buckets. Pure.

use std::collections::{BTreeMap, BTreeSet};

use http::Uri;
use longspan_api::{RecordingStore, RecordingStoreRequest};
use longspan_core::state::jobs::RoomActivity;
use longspan_proto::{
    control::Bucket,
    ids::{NodeId, Tenant},
};
use longspan_store::{Limit, Resource, Table};
use serde::{Deserialize, Serialize};

use crate::{
    jobs::placement::Edges,
    vault::{Cipher, Sealed},
};

/// The longest value, in bytes.
const MAX_TEXT: usize = 512;

/// A bucket with its credentials.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Store {
    #[serde(flatten)]
    pub settings: RecordingStore,
    pub(super) secret_key: Sealed,
    /// Its tenant was removed. It is kept only until its recordings are deleted.
    #[serde(default)]
    pub(super) is_retired: bool,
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
pub(crate) fn bucket_of(settings: &RecordingStore, secret_key: String) -> Bucket {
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

pub(crate) fn parse(request: &RecordingStoreRequest) -> Result<RecordingStore, String> {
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
pub(crate) fn choose<'a>(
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
pub(crate) fn countries(all: &Table<Store>) -> BTreeMap<Option<&str>, BTreeSet<String>> {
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
pub(crate) fn bucket(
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

/// An edge that can test or scan a bucket, in its country if possible.
pub(crate) fn surveyor(edges: &Edges, country: &str) -> Option<NodeId> {
    let able = edges.values().filter(|edge| edge.is_present());
    let nearest = able.min_by_key(|edge| (edge.info.country != country, !edge.info.is_free));
    nearest.map(|edge| edge.info.id.clone())
}
