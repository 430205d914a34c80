//! Named tokens for the operator API: `lsa_NAME_SECRET`. The store has only their hashes.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use longspan_api::{self as api, ApiRole};
use longspan_proto::{
    ids::{NodeId, Tenant},
    text::hex,
};

use super::{Author, Error, Platform, random, records};
use crate::{
    clock::unix_ms,
    enrolment::record::secret_hash,
    state::{
        controls::record::ApiToken,
        key::{Key, PlatformKey, ROOT},
    },
};

const PREFIX: &str = "lsa_";
const MAX_TOKENS: usize = 10_000;

/// The name in a token; none if the text is no API token.
pub fn name(token: &str) -> Option<NodeId> {
    token.strip_prefix(PREFIX)?.split_once('_')?.0.parse().ok()
}

/// Whether `token` is the one of this record.
pub fn matches(record: &ApiToken, token: &str) -> bool {
    let hash = secret_hash(token.as_bytes());
    verify_slices_are_equal(hash.as_bytes(), record.hash.as_bytes()).is_ok()
}

fn key(name: &NodeId) -> String {
    Key::Platform(PlatformKey::ApiToken(name.clone())).to_string()
}

fn view(name: String, record: ApiToken) -> api::ApiToken {
    api::ApiToken {
        name,
        role: record.role,
        tenant: record.tenant.map(Into::into),
        created_ms: record.created_ms,
        expires_ms: record.expires_ms,
        token: None,
    }
}

impl Platform {
    /// Creates a token. Only the result has its text.
    pub async fn create_api_token(
        &self,
        name: NodeId,
        (role, tenant): (ApiRole, Option<Tenant>),
        expires_ms: Option<u64>,
        author: &Author,
    ) -> Result<api::ApiToken, Error> {
        if let Some(tenant) = &tenant {
            self.tenant(tenant).await?;
        }
        if self.api_tokens().await?.len() >= MAX_TOKENS {
            let why =
                format!("the limit of {MAX_TOKENS} API tokens is reached; revoke unused ones");
            return Err(Error::Refused(why));
        }
        let token = format!("{PREFIX}{name}_{}", hex(&random::<24>()?));
        let record = ApiToken {
            hash: secret_hash(token.as_bytes()),
            role,
            tenant,
            created_ms: unix_ms(),
            expires_ms,
        };
        let revision = records::update(self.store(), &key(&name), |before| match before {
            Some(_) => Err(Error::Refused(format!("API token {name} already exists"))),
            None => Ok(Some(record.clone())),
        })
        .await?;
        let action = format!("created with the role {}", record.role);
        self.audit(author, "API token", &name, &action).await;
        // The token exists, and this is the only chance to show it.
        let _ = self.mirrored(revision).await;
        Ok(api::ApiToken {
            token: Some(token),
            ..view(name.into(), record)
        })
    }

    /// All tokens, ordered by name.
    pub async fn api_tokens(&self) -> Result<Vec<api::ApiToken>, Error> {
        let all = records::list(self.store(), &format!("{ROOT}platform/api-tokens/")).await?;
        Ok(all.into_iter().map(|(name, it)| view(name, it)).collect())
    }

    /// Deletes a token.
    pub async fn revoke_api_token(&self, name: &NodeId, author: &Author) -> Result<(), Error> {
        let revision = records::update::<ApiToken>(self.store(), &key(name), |before| {
            before
                .map(|_| None)
                .ok_or_else(|| Error::NotFound(format!("API token {name}")))
        })
        .await?;
        self.audit(author, "API token", name, "revoked").await;
        self.mirrored(revision).await
    }
}
