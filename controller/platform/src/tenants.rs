//! Tenants. The tenant `default` exists without a record.

use longspan_api::{self as api, Applied, KeyKind, Quotas};
use longspan_proto::ids::Tenant;

use super::{Author, Error, Platform, records, rooms::CLOSED_FOR};
use crate::{
    clock::unix_ms,
    state::{
        DefaultPolicyRequest, State,
        controls::record,
        key::{Key, PlatformKey, ROOT},
        record::write,
    },
    store::Txn,
    stream_keys,
};

const MAX_TENANTS: usize = 10_000;

/// The prefix of the records that are deleted with a tenant.
pub fn prefix(tenant: &Tenant) -> String {
    format!("{ROOT}platform/tenants/{tenant}/")
}

fn key(tenant: &Tenant) -> String {
    Key::Platform(PlatformKey::Tenant(tenant.clone())).to_string()
}

fn not_found(tenant: &Tenant) -> Error {
    Error::NotFound(format!("tenant {tenant}"))
}

fn or_default(tenant: &Tenant, record: Option<record::Tenant>) -> Result<record::Tenant, Error> {
    let default = (*tenant == Tenant::default_tenant()).then(record::Tenant::default);
    record.or(default).ok_or_else(|| not_found(tenant))
}

fn view(tenant: &Tenant, record: &record::Tenant) -> api::Tenant {
    let policy = record.policy.as_ref().filter(|it| !it.is_reset());
    api::Tenant {
        tenant: tenant.to_string(),
        created_ms: record.created_ms,
        quotas: record.quotas,
        policy: policy.map(Into::into),
        usage: None,
    }
}

impl Platform {
    /// All tenants, ordered by name.
    pub async fn tenants(&self) -> Result<Vec<api::Tenant>, Error> {
        let mut all = self.inspect(State::tenants).await?;
        all.entry(Tenant::default_tenant()).or_default();
        Ok(all.iter().map(|(name, it)| view(name, it)).collect())
    }

    /// One tenant, without its usage.
    pub async fn tenant(&self, tenant: &Tenant) -> Result<api::Tenant, Error> {
        let record = records::get(self.store(), &key(tenant)).await?;
        Ok(view(tenant, &or_default(tenant, record)?))
    }

    /// Creates a tenant, or changes an existing one.
    pub async fn set_tenant(
        &self,
        tenant: &Tenant,
        is_new: bool,
        set_quotas: impl Fn(&mut Quotas),
        policy: Option<DefaultPolicyRequest>,
        author: &Author,
    ) -> Result<api::Tenant, Error> {
        if is_new && self.tenants().await?.len() >= MAX_TENANTS {
            return Err(Error::Refused(format!(
                "the limit of {MAX_TENANTS} tenants is reached"
            )));
        }
        let policy = match policy {
            Some(request) => Some(self.default_policy(request).await?),
            None => None,
        };
        let revision = records::update(self.store(), &key(tenant), |before| {
            let mut record = match (or_default(tenant, before), is_new) {
                (Ok(_), true) => {
                    return Err(Error::Refused(format!("tenant {tenant} already exists")));
                }
                (Err(_), true) => record::Tenant {
                    created_ms: unix_ms(),
                    ..record::Tenant::default()
                },
                (before, false) => before?,
            };
            set_quotas(&mut record.quotas);
            record.policy = policy.clone().or(record.policy);
            Ok(Some(record))
        })
        .await?;
        let action = if is_new { "created" } else { "changed" };
        self.audit(author, "tenant", tenant, action).await;
        self.mirrored(revision).await?;
        self.tenant(tenant).await
    }

    /// The policy that a request results in. Stores its class if that is new or unused.
    async fn default_policy(
        &self,
        request: DefaultPolicyRequest,
    ) -> Result<crate::state::record::Policy, Error> {
        let planned = self.inspect(move |state| state.plan_default_policy(&request));
        let (policy, condition) = planned.await??;
        if let Some((paths, condition)) = policy.paths.as_ref().zip(condition) {
            let key = Key::Class(paths.number).to_string();
            let txn = Txn {
                writes: vec![records::put(&key, write(&paths.class))],
                compares: vec![condition],
            };
            self.mirrored(self.store().commit(txn).await?).await?;
        }
        Ok(policy)
    }

    /// Deletes a tenant. With `force` it revokes its credentials, ends its rooms and deletes its recordings; without, it must have none.
    pub async fn remove_tenant(
        &self,
        tenant: &Tenant,
        force: bool,
        author: &Author,
    ) -> Result<Applied, Error> {
        if *tenant == Tenant::default_tenant() {
            return Err(Error::Refused(
                "the tenant default cannot be removed".into(),
            ));
        }
        self.tenant(tenant).await?;
        // Their certificates would open a later tenant of the same name.
        let name = tenant.clone();
        let edges = self.inspect(move |state| state.edges_of_tenant(&name));
        if let Some(edge) = edges.await?.first() {
            return Err(Error::Refused(format!(
                "tenant {tenant} has its own edge; revoke it first with longspan node revoke {edge}"
            )));
        }
        let name = tenant.clone();
        let rooms = self.inspect(move |state| state.rooms_in_use(&name)).await?;
        let mut keys = self.signing_keys(Some(tenant)).await?;
        keys.retain(|key| key.kind != KeyKind::Revoked);
        let mut tokens = self.api_tokens().await?;
        tokens.retain(|token| token.tenant.as_deref() == Some(tenant));
        let unavailable = |why: stream_keys::Error| Error::Unavailable(why.to_string());
        let mut stream_keys = stream_keys::list(self.store()).await.map_err(unavailable)?;
        stream_keys.retain(|(_, key)| key.room.tenant == *tenant);
        let recordings = self.recordings_of(tenant).await?.len();
        let counts = [
            rooms.len(),
            keys.len(),
            tokens.len(),
            stream_keys.len(),
            recordings,
        ];
        if !force && counts != [0; 5] {
            let [rooms, keys, tokens, stream_keys, _] = counts;
            return Err(Error::Refused(format!(
                "tenant {tenant} is in use (rooms: {rooms}, signing keys: {keys}, API tokens: {tokens}, stream keys: \
                 {stream_keys}, recordings: {recordings}); use force to end, revoke and delete them"
            )));
        }
        for name in tokens.iter().filter_map(|token| token.name.parse().ok()) {
            self.revoke_api_token(&name, author).await?;
        }
        for (id, _) in stream_keys {
            stream_keys::revoke(self.store(), &id, None)
                .await
                .map_err(unavailable)?;
        }
        let mut unreached = Vec::new();
        for key in keys {
            unreached.extend(
                self.revoke_key(&key.id, Some(tenant), author)
                    .await?
                    .unreached,
            );
        }
        for room in &rooms {
            unreached.extend(self.end_room(room, CLOSED_FOR, author).await?.unreached);
        }
        self.remove_recordings(tenant, author).await?;
        self.remove_restreams(tenant).await?;
        // The records of the ended rooms stay until they expire, for edges that were not reached.
        let ended = rooms.into_iter().map(PlatformKey::Control);
        let ended: Vec<String> = ended.map(|it| Key::Platform(it).to_string()).collect();
        let owned = self.store().read(&prefix(tenant), None).await?.entries;
        let owned = owned.iter().map(|entry| entry.key.to_string());
        let owned: Vec<String> = owned.filter(|key| !ended.contains(key)).collect();
        let revision = records::delete(self.store(), &owned).await?;
        self.audit(author, "tenant", tenant, "removed").await;
        self.mirrored(revision).await?;
        unreached.sort_by(|a, b| a.edge.cmp(&b.edge));
        unreached.dedup_by(|a, b| a.edge == b.edge);
        Ok(Applied { unreached })
    }
}
