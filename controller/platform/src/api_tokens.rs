//! Named tokens for the operator API: `lsa_NAME_SECRET`. The store has only their hashes.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use longspan_api::{self as api, ApiRole};
use longspan_clock::unix_ms;
use longspan_core::state::query;
use longspan_proto::{
    ids::{NodeId, Tenant},
    text::hex,
    version::CURRENT,
};
use longspan_store::{Author, Collection, Limit, Resource};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::{
    Error,
    context::Context,
    secrets::{has_hash, random, secret_hash},
    tenants::Tenants,
};

const PREFIX: &str = "lsa_";

/// A token with a rate limit may send the requests of this time at once.
const BURST: Duration = Duration::from_secs(10);

/// A token as it is stored. Times are Unix ms.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ApiToken {
    hash: String,
    /// What it may do.
    pub role: ApiRole,
    /// The tenant of an `app` token.
    pub tenant: Option<Tenant>,
    created_ms: u64,
    /// When it expires.
    pub expires_ms: Option<u64>,
    /// Requests per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<u32>,
}

impl Resource for ApiToken {
    const KIND: &str = "API token";
    const KEYS: &[&str] = &["platform/api-tokens/{}"];
    const LIMIT: Limit = Limit::total(10_000, "API tokens", "revoke unused ones");
    type Id = NodeId;

    fn tenant(&self, _: &NodeId) -> Option<Tenant> {
        self.tenant.clone()
    }

    fn in_use(&self, name: &NodeId) -> Option<(String, &'static str)> {
        Some((name.to_string(), "revoked"))
    }
}

impl ApiToken {
    fn view(&self, name: &NodeId) -> api::ApiToken {
        api::ApiToken {
            name: name.to_string(),
            role: self.role.clone(),
            tenant: self.tenant.clone().map(Into::into),
            created_ms: self.created_ms,
            expires_ms: self.expires_ms,
            rate_limit: self.rate_limit,
            token: None,
        }
    }
}

/// The name in a token; none if the text is no API token.
pub fn name(token: &str) -> Option<NodeId> {
    token.strip_prefix(PREFIX)?.split_once('_')?.0.parse().ok()
}

/// See the [module](self).
pub struct ApiTokens {
    cx: Context,
    tenants: Tenants,
    tokens: Collection<ApiToken>,
    /// The time up to which each token has used its rate limit.
    used_until: Mutex<BTreeMap<String, Instant>>,
}

impl ApiTokens {
    pub(crate) fn new(cx: &Context, tenants: &Tenants) -> ApiTokens {
        ApiTokens {
            cx: cx.clone(),
            tenants: tenants.clone(),
            tokens: cx.leader.collection(),
            used_until: Mutex::default(),
        }
    }

    /// The token of this [`name`], if `text` is its secret. It reads only the cache.
    pub async fn verify(&self, name: &NodeId, text: &str) -> Result<Option<Arc<ApiToken>>, Error> {
        let found = self.tokens.read().await?.get(name).cloned();
        Ok(found.filter(|token| has_hash(text.as_bytes(), &token.hash)))
    }

    /// Counts a request against a token's rate limit. Returns whether it is within it.
    pub fn admit(&self, name: &str, per_second: u32, now: Instant) -> bool {
        let mut all = self.used_until.lock();
        if !all.contains_key(name) {
            all.retain(|_, until| *until > now);
        }
        let until = all.entry(name.to_owned()).or_insert(now);
        let next = now.max(*until) + Duration::from_secs(1) / per_second.max(1);
        let is_within = next <= now + BURST;
        if is_within {
            *until = next;
        }
        is_within
    }

    /// Creates a token. Only the result has its text.
    pub async fn create(
        &self,
        name: NodeId,
        (role, tenant): (ApiRole, Option<Tenant>),
        expires_ms: Option<u64>,
        rate_limit: Option<u32>,
        author: &Author,
    ) -> Result<api::ApiToken, Error> {
        if role == ApiRole::Monitor {
            let backbone = self.cx.backbone.inspect(query::backbone_version).await?;
            let required = backbone.require(CURRENT, "the role monitor");
            required.map_err(|why| Error::Refused(why.to_string()))?;
        }
        let text = format!("{PREFIX}{name}_{}", hex(&random::<24>()?));
        let token = ApiToken {
            hash: secret_hash(text.as_bytes()),
            role,
            tenant,
            created_ms: unix_ms(),
            expires_ms,
            rate_limit,
        };
        let created = self.cx.change(|tx| {
            if let Some(tenant) = &token.tenant {
                self.tenants.require(tx, tenant)?;
            }
            if self.tokens.get(tx, &name)?.is_some() {
                return Err(Error::Refused(format!("API token {name} already exists")));
            }
            self.tokens.put(tx, &name, &token)?;
            let action = format!("created with the role {}", token.role);
            tx.audit(author, ApiToken::KIND, &name, &action);
            Ok(token.view(&name))
        });
        let (view, token) = (created.await?, Some(text));
        Ok(api::ApiToken { token, ..view })
    }

    /// All tokens, ordered by name.
    pub async fn list(&self) -> Result<Vec<api::ApiToken>, Error> {
        let tokens = self.tokens.read().await?;
        Ok(tokens.all().map(|(name, token)| token.view(name)).collect())
    }

    /// Deletes a token.
    pub async fn revoke(&self, name: &NodeId, author: &Author) -> Result<(), Error> {
        let revoked = self.cx.change(|tx| {
            let before = self.tokens.delete(tx, name)?;
            tx.audit(author, ApiToken::KIND, name, "revoked");
            before.ok_or_else(|| Error::NotFound(format!("API token {name}")))
        });
        revoked.await.map(drop)
    }
}
