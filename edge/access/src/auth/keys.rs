//! The keys that verify tokens: those of the edge's own file, and those that the controllers send.

use std::collections::{HashMap, HashSet};

use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, jwk::AlgorithmParameters, jwk::Jwk};
use longspan_proto::{
    control::{Keyring, UserKey, user_key::Material},
    hash::{FNV_OFFSET, fnv1a},
    ids::Tenant,
    user_token::tenant_of_file_key,
    version::{CURRENT, Version},
};

use super::{Config, ConfigError, MIN_SECRET};

/// The algorithms of tokens.
pub(super) const ALGORITHMS: [Algorithm; 4] = [
    Algorithm::HS256,
    Algorithm::RS256,
    Algorithm::ES256,
    Algorithm::EdDSA,
];

/// Bounds the work for one token, which anybody can send.
const MAX_TRIED: usize = 128;

/// The key with which controllers fill an empty key file. It signs nothing.
const PLACEHOLDER: &str = "_unused";

/// A key for one algorithm.
pub(super) struct Key {
    pub id: String,
    /// The only tenant that it signs for; none: see [`StoredKeys::tenant_of_file_key`].
    pub tenant: Option<Tenant>,
    /// Its secret, if it may call LiveKit's server API.
    pub server_api: Option<EncodingKey>,
    /// Of its ID and its material.
    pub fingerprint: u64,
    algorithm: Algorithm,
    pub key: DecodingKey,
}

/// The keys that a controller has sent.
#[derive(Default)]
pub(super) struct StoredKeys {
    /// The oldest first.
    keys: Vec<Key>,
    by_id: HashMap<String, Vec<usize>>,
    superseded: HashSet<String>,
    pub has_key_sets: bool,
    all_tenants: Vec<String>,
    /// None until a controller has sent keys.
    backbone: Option<Version>,
}

fn fingerprint(id: &str, material: &str) -> u64 {
    fnv1a(FNV_OFFSET, id.bytes().chain([0]).chain(material.bytes()))
}

/// The keys of a configuration.
pub(super) fn configured(config: &Config) -> Result<Vec<Key>, ConfigError> {
    let may_get_keys = config.has_key_file || config.tenant.is_some();
    if !config.open && config.jwt_keys.is_empty() && !may_get_keys {
        return Err(ConfigError::NobodyEnters);
    }
    if let Some(len @ ..MIN_SECRET) = config.encryption_key.as_ref().map(Vec::len) {
        return Err(ConfigError::ShortEncryptionKey(len));
    }
    let key = |(id, secret): (&String, &String)| match DecodingKey::from_secret(secret.as_bytes()) {
        Ok(key) if secret.len() >= MIN_SECRET => Ok(Key {
            id: id.clone(),
            tenant: config.tenant.clone(),
            server_api: None,
            fingerprint: fingerprint(id, secret),
            algorithm: Algorithm::HS256,
            key,
        }),
        _ => Err(ConfigError::ShortSecret {
            id: id.clone(),
            len: secret.len(),
        }),
    };
    config.jwt_keys.iter().map(key).collect()
}

impl Key {
    /// None if this release does not understand it.
    fn parse(sent: &UserKey) -> Option<Key> {
        let (Material::Secret(material) | Material::Jwk(material)) = sent.material.as_ref()?;
        let (algorithm, key) = match sent.material.as_ref()? {
            Material::Secret(secret) => (
                Algorithm::HS256,
                DecodingKey::from_secret(secret.as_bytes()).ok()?,
            ),
            Material::Jwk(json) => {
                let jwk: Jwk = serde_json::from_str(json).ok()?;
                let algorithm = match jwk.algorithm {
                    AlgorithmParameters::RSA(_) => Algorithm::RS256,
                    AlgorithmParameters::EllipticCurve(_) => Algorithm::ES256,
                    AlgorithmParameters::OctetKeyPair(_) => Algorithm::EdDSA,
                    _ => return None,
                };
                (algorithm, DecodingKey::from_jwk(&jwk).ok()?)
            }
        };
        let tenant = match sent.tenant.as_str() {
            "" => None,
            tenant => Some(Tenant::new(tenant).ok()?),
        };
        Some(Key {
            id: sent.id.clone(),
            tenant,
            server_api: match &sent.material {
                Some(Material::Secret(secret)) if sent.server_api => {
                    EncodingKey::from_secret(secret.as_bytes()).ok()
                }
                _ => None,
            },
            fingerprint: fingerprint(&sent.id, material),
            algorithm,
            key,
        })
    }
}

impl StoredKeys {
    pub fn new(keyring: &Keyring) -> StoredKeys {
        let keys: Vec<Key> = keyring.keys.iter().filter_map(Key::parse).collect();
        let mut by_id: HashMap<String, Vec<usize>> = HashMap::new();
        for (index, key) in keys.iter().enumerate() {
            by_id.entry(key.id.clone()).or_default().push(index);
        }
        StoredKeys {
            keys,
            by_id,
            superseded: keyring.superseded.iter().cloned().collect(),
            has_key_sets: keyring.has_key_sets,
            all_tenants: keyring.all_tenants.clone(),
            backbone: Some(Version::from_wire(keyring.backbone_version)),
        }
    }

    /// The tenant for which a key from a key file signs; none: all.
    pub fn tenant_of_file_key(&self, id: &str) -> Option<Tenant> {
        tenant_of_file_key(id, &self.all_tenants, self.backbone.unwrap_or(CURRENT))
    }

    /// These keys, and the configured ones that they leave in effect.
    pub fn usable<'a>(&'a self, configured: &'a [Key]) -> impl Iterator<Item = &'a Key> {
        let is_usable = |key: &&Key| key.id != PLACEHOLDER && !self.superseded.contains(&key.id);
        self.keys.iter().chain(configured.iter().filter(is_usable))
    }

    /// The keys to try for a token that names this key ID and tenant. Tenants may use the same ID, so those of the
    /// named tenant come first. Without an ID only the keys of that tenant are tried, and those of none.
    pub fn candidates<'a>(
        &'a self,
        configured: &'a [Key],
        algorithm: Algorithm,
        id: Option<&str>,
        tenant: Option<&str>,
    ) -> Vec<&'a Key> {
        let is_foreign =
            |key: &Key, tenant: &str| key.tenant.as_deref().is_some_and(|own| own != tenant);
        let mut keys: Vec<&Key> = match id {
            Some(id) => self
                .by_id
                .get(id)
                .into_iter()
                .flatten()
                .map(|it| &self.keys[*it])
                .collect(),
            None => {
                let default = Tenant::default_tenant();
                let tenant = tenant.unwrap_or(&default);
                self.keys
                    .iter()
                    .filter(|key| !is_foreign(key, tenant))
                    .collect()
            }
        };
        let own = configured
            .iter()
            .filter(|key| id.is_none_or(|id| id == key.id));
        keys.extend(own.filter(|key| !self.superseded.contains(&key.id)));
        keys.retain(|key| key.algorithm == algorithm);
        keys.sort_by_key(|key| tenant.is_some_and(|tenant| is_foreign(key, tenant)));
        keys.truncate(MAX_TRIED);
        keys
    }
}
