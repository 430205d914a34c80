//! Tenants. [`tenant_removal`](crate::tenant_removal) deletes them.

use longspan_api::{self as api, Quotas};
use longspan_clock::unix_ms;
use longspan_core::state::{DefaultPolicyRequest, controls::resource, plan::Plan, query};
use longspan_proto::ids::{Region, RoomName, Tenant};
use longspan_store::{Author, Collection, Transaction};

use crate::{Error, context::Context, erasures::Erasures};

/// See the [module](self).
#[derive(Clone)]
pub struct Tenants {
    cx: Context,
    pub(crate) tenants: Collection<resource::Tenant>,
    erasures: Erasures,
}

/// Changes of a tenant. None keeps a value.
pub struct Settings {
    /// Whether its rooms are created without earlier messages and state.
    pub start_empty: Option<bool>,
    /// Whether LiveKit's sessions continue after their tokens have expired.
    pub livekit_refresh: Option<bool>,
    /// Whether LiveKit's clients share public chat and captions with their rooms' messages, which are stored.
    pub livekit_chat: Option<bool>,
    /// The home region of its rooms, or that it has none.
    pub home: Option<Option<Region>>,
    /// The default policy of its rooms.
    pub policy: Option<DefaultPolicyRequest>,
}

fn or_default(
    tenant: &Tenant,
    stored: Option<resource::Tenant>,
) -> Result<resource::Tenant, Error> {
    let default = (*tenant == Tenant::default_tenant()).then(resource::Tenant::default);
    (stored.or(default)).ok_or_else(|| Error::NotFound(format!("tenant {tenant}")))
}

fn is_locked(stored: &resource::Tenant) -> bool {
    stored
        .policy
        .as_ref()
        .is_some_and(|policy| policy.is_locked)
}

fn view(tenant: &Tenant, stored: &resource::Tenant) -> api::Tenant {
    let policy = stored.policy.as_ref().filter(|policy| !policy.is_reset());
    api::Tenant {
        impact: None,
        tenant: tenant.to_string(),
        created_ms: stored.created_ms,
        quotas: stored.quotas,
        policy: policy.map(Into::into),
        start_empty: !stored.keeps_state,
        livekit_refresh: stored.livekit_refresh,
        livekit_chat: stored.livekit_chat,
        home: stored.home.as_ref().map(Region::to_string),
        usage: None,
    }
}

impl Tenants {
    pub(crate) fn new(cx: &Context, erasures: &Erasures) -> Tenants {
        let (cx, tenants) = (cx.clone(), cx.leader.collection());
        let erasures = erasures.clone();
        Tenants {
            cx,
            tenants,
            erasures,
        }
    }

    /// All tenants, ordered by name.
    pub async fn list(&self) -> Result<Vec<api::Tenant>, Error> {
        let (tenants, default) = (self.tenants.read().await?, Tenant::default_tenant());
        let mut all: Vec<_> = tenants
            .all()
            .map(|(name, stored)| view(name, stored))
            .collect();
        if let Err(at) = all.binary_search_by(|other| other.tenant.as_str().cmp(&default)) {
            all.insert(at, view(&default, &Default::default()));
        }
        Ok(all)
    }

    /// Reports each change of a tenant.
    pub(crate) fn changes(&self) -> tokio::sync::watch::Receiver<()> {
        self.tenants.changes()
    }

    /// One tenant, without its usage.
    pub async fn get(&self, tenant: &Tenant) -> Result<api::Tenant, Error> {
        let stored = self
            .tenants
            .read()
            .await?
            .get(tenant)
            .map(|stored| (**stored).clone());
        Ok(view(tenant, &or_default(tenant, stored)?))
    }

    /// A tenant's `start_empty`, if that was set.
    pub(crate) async fn start_empty(&self, tenant: &Tenant) -> Result<Option<bool>, Error> {
        let stored = self.tenants.read().await?.get(tenant).cloned();
        Ok(stored.and_then(|it| (it.start_empty || it.keeps_state).then_some(it.start_empty)))
    }

    /// A tenant's quotas, from memory.
    pub(crate) fn quotas(&self, tenant: &Tenant) -> Result<Quotas, Error> {
        let tenants = self.tenants.view()?;
        Ok(tenants.get(tenant).map(|it| it.quotas).unwrap_or_default())
    }

    /// Has a transaction commit only if the tenant exists.
    pub(crate) fn require(&self, tx: &mut Transaction, tenant: &Tenant) -> Result<(), Error> {
        or_default(tenant, self.tenants.get(tx, tenant)?).map(drop)
    }

    /// Deletes the tenant itself, and nothing that it owns.
    pub(crate) fn delete(&self, tx: &mut Transaction, tenant: &Tenant) -> Result<(), Error> {
        or_default(tenant, self.tenants.delete(tx, tenant)?).map(drop)
    }

    /// A new tenant would get the logs that an earlier one of its name has left, and could take them to any country.
    /// A residency outlasts the erasure only if an earlier release removed the tenant.
    async fn check_name_is_free(&self, tenant: &Tenant) -> Result<(), Error> {
        self.erasures.check_tenant_is_erased(tenant).await?;
        let name = tenant.clone();
        let orphaned = (self.cx.backbone).inspect(move |state| query::orphaned_room(state, &name));
        match orphaned.await? {
            None => Ok(()),
            Some(RoomName { room, .. }) => Err(Error::Refused(format!(
                "room {room} of the removed tenant {tenant} still has a message log with a residency; retry when the \
                 room has been idle for an hour, or lift the residency with longspan room policy {room} --tenant \
                 {tenant} --reset"
            ))),
        }
    }

    /// Creates a tenant, or changes an existing one.
    pub async fn set(
        &self,
        tenant: &Tenant,
        is_new: bool,
        set_quotas: impl Fn(&mut Quotas),
        Settings {
            start_empty,
            livekit_refresh,
            livekit_chat,
            home,
            policy,
        }: Settings,
        author: &Author,
    ) -> Result<api::Tenant, Error> {
        if is_new {
            self.check_name_is_free(tenant).await?;
        }
        let (mut new_policy, mut class) = (None, Plan::default());
        if let Some(request) = policy {
            let planned = self
                .cx
                .backbone
                .inspect(move |state| query::plan_default_policy(state, &request));
            let (policy, plan) = planned.await??;
            (new_policy, class) = (Some(policy), plan);
        }
        let changed = self.cx.change_state(|tx| {
            let mut stored = match (or_default(tenant, self.tenants.get(tx, tenant)?), is_new) {
                (Ok(_), true) => {
                    return Err(Error::Refused(format!("tenant {tenant} already exists")));
                }
                (Err(_), true) => resource::Tenant::new(unix_ms()),
                (before, false) => before?,
            };
            set_quotas(&mut stored.quotas);
            stored.start_empty = start_empty.unwrap_or(stored.start_empty);
            stored.keeps_state = start_empty.map_or(stored.keeps_state, |is_empty| !is_empty);
            stored.livekit_refresh = livekit_refresh.unwrap_or(stored.livekit_refresh);
            stored.livekit_chat = livekit_chat.unwrap_or(stored.livekit_chat);
            stored.home = home.clone().unwrap_or(stored.home);
            let was_locked = is_locked(&stored);
            stored.policy = new_policy.clone().or(stored.policy);
            self.cx.plans.write(tx, &class)?;
            self.tenants.put(tx, tenant, &stored)?;
            let verb = if is_new { "created" } else { "changed" };
            let lock = match (was_locked, is_locked(&stored)) {
                (false, true) => ", residency locked",
                (true, false) => ", residency unlocked",
                _ => "",
            };
            tx.audit(author, "tenant", tenant, &format!("{verb}{lock}"));
            Ok(view(tenant, &stored))
        });
        changed.await
    }
}
