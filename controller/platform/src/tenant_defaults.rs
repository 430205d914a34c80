//! Stores the tenant `default` of a new backbone, and migrates the tenants of an existing one to today's defaults.
//!
//! The migration turns on `livekit_refresh`. It never turns on `livekit_chat`, which would begin to store a tenant's chat.

use std::time::Duration;

use longspan_core::state::{controls::resource, query};
use longspan_proto::{
    ids::Tenant,
    version::{self, Version},
};
use longspan_store::{Author, Collection, Leader, Resource};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::{Error, context::Context, shared_settings::began_with_livekit_settings};

/// The pause after a failure, and between two looks at the backbone's version.
const RETRY: Duration = Duration::from_secs(1);

/// See the [module](self).
pub(crate) struct TenantDefaults {
    leader: Leader,
    tenants: Collection<resource::Tenant>,
    progress: Collection<Progress>,
}

/// How far the migration has come. No tenant is migrated twice, so a later choice of an operator lasts.
#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
enum Progress {
    Running { last: Tenant },
    Done,
}

impl Resource for Progress {
    const KIND: &str = "migration of tenants";
    const KEYS: &[&str] = &["platform/tenant-defaults"];
    type Id = ();
}

impl TenantDefaults {
    pub fn new(leader: &Leader, tenants: &Collection<resource::Tenant>) -> TenantDefaults {
        TenantDefaults {
            leader: leader.clone(),
            tenants: tenants.clone(),
            progress: leader.collection(),
        }
    }

    /// Returns when nothing is left to do.
    pub async fn run(&self, cx: &Context) {
        let author = cx.author("the default of backbone version 0.10");
        let attempt = || async {
            // The state answers once it has read the store.
            cx.backbone.in_effect(0).await?;
            let backbone = (cx.backbone).inspect(|state| {
                (
                    query::is_new_backbone(state),
                    query::backbone_version(state),
                )
            });
            let (is_new, version) = backbone.await?;
            self.apply(is_new, version, &author).await
        };
        loop {
            match attempt().await {
                Ok(true) => return,
                Ok(false) => {}
                Err(why) => tracing::debug!(%why, "cannot store the tenants' default settings"),
            }
            sleep(RETRY).await;
        }
    }

    /// Returns false while the migration waits for the backbone's version.
    async fn apply(&self, is_new: bool, version: Version, author: &Author) -> Result<bool, Error> {
        if is_new {
            self.create_default().await?;
        } else if version >= version::CURRENT {
            self.migrate(author).await?;
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    async fn create_default(&self) -> Result<(), Error> {
        let name = Tenant::default_tenant();
        let created = self
            .leader
            .transact(|tx| match self.tenants.get(tx, &name)? {
                Some(_) => Ok(()),
                None => self.tenants.put(tx, &name, &resource::Tenant::new(0)),
            });
        created.await?;
        Ok(())
    }

    async fn migrate(&self, author: &Author) -> Result<(), Error> {
        let last = match self.progress.read().await?.get(&()).map(|it| &**it) {
            Some(Progress::Done) => return Ok(()),
            Some(Progress::Running { last }) => Some(last.clone()),
            None => None,
        };
        let began_on = began_with_livekit_settings(self.leader.store()).await?;
        let default = Tenant::default_tenant();
        let mut names = Vec::from_iter(self.tenants.read().await?.all().map(|it| it.0.clone()));
        if let Err(at) = names.binary_search(&default) {
            names.insert(at, default.clone());
        }
        names.retain(|name| Some(name) > last.as_ref());
        for name in &names {
            let migrated = self.leader.transact(|tx| {
                let mut tenant = match self.tenants.get(tx, name)? {
                    // The store does not tell "off" from "never set". But if a tenant began with both on, or has one of
                    // them on, an operator has chosen its settings.
                    Some(it) if !(began_on || it.livekit_refresh || it.livekit_chat) => it,
                    None if *name == default => resource::Tenant::default(),
                    _ => return Ok(()),
                };
                tenant.livekit_refresh = true;
                tx.audit(author, "tenant", name, "migrated: livekit_refresh on");
                self.tenants.put_beyond_limit(tx, name, &tenant)?;
                (self.progress).put(tx, &(), &Progress::Running { last: name.clone() })
            });
            migrated.await?;
        }
        let done = (self.leader).transact(|tx| self.progress.put(tx, &(), &Progress::Done));
        done.await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use longspan_proto::version::{CURRENT, PREVIOUS};
    use longspan_store::{ELECTION, ROOT, Store, Txn, Write, audit, embedded::Embedded, encode};
    use tempfile::TempDir;

    use super::*;

    struct World {
        defaults: TenantDefaults,
        _directory: TempDir,
    }

    /// A tenant's name, `livekit_refresh` and `livekit_chat`.
    type Row<'a> = (&'a str, bool, bool);

    fn tenant((name, livekit_refresh, livekit_chat): Row) -> (Tenant, resource::Tenant) {
        let stored = resource::Tenant {
            livekit_refresh,
            livekit_chat,
            ..resource::Tenant::default()
        };
        (name.parse().unwrap(), stored)
    }

    impl World {
        /// A leader whose store has these tenants, and these values below [`ROOT`].
        async fn new(tenants: &[Row<'_>], values: &[(&str, &str)]) -> World {
            let directory = TempDir::new().unwrap();
            let store = Embedded::open(&directory.path().join("store"))
                .await
                .unwrap();
            let mut txn = Txn::default();
            txn.writes.push(Write::put(ELECTION.into(), "{}".into()));
            for (name, stored) in tenants.iter().copied().map(tenant) {
                txn.writes
                    .push(Write::put(resource::Tenant::key(&name), encode(&stored)));
            }
            for (key, value) in values {
                txn.writes
                    .push(Write::put(format!("{ROOT}{key}"), (*value).into()));
            }
            let revision = store.commit(txn).await.unwrap();
            let leader = Leader::new(Arc::new(store), |_| {});
            leader.elected(revision, 0);
            let defaults = TenantDefaults::new(&leader, &leader.collection());
            tokio::spawn(async move { leader.run().await });
            World {
                defaults,
                _directory: directory,
            }
        }

        async fn apply(&self, is_new: bool, version: Version) -> bool {
            let author = Author {
                owner: "controller:c".into(),
                reason: String::new(),
            };
            self.defaults.apply(is_new, version, &author).await.unwrap()
        }

        async fn set(&self, row: Row<'_>) {
            let TenantDefaults {
                leader, tenants, ..
            } = &self.defaults;
            let (name, stored) = tenant(row);
            leader
                .transact(|tx| tenants.put(tx, &name, &stored))
                .await
                .unwrap();
        }

        async fn assert_stored(&self, expected: &[Row<'_>], audit_records: u64) {
            let store = self.defaults.leader.store();
            let stored = store.all::<resource::Tenant>().await.unwrap();
            let rows = stored.iter().map(|it| {
                (
                    it.id.as_str(),
                    it.value.livekit_refresh,
                    it.value.livekit_chat,
                )
            });
            assert_eq!(Vec::from_iter(rows), expected);
            assert_eq!(audit::last_number(store).await.unwrap(), audit_records);
        }
    }

    #[tokio::test]
    async fn the_default_of_a_new_backbone_begins_as_a_new_tenant_and_keeps_its_changes() {
        let world = World::new(&[], &[]).await;
        assert!(world.apply(true, CURRENT).await);
        world.assert_stored(&[("default", true, true)], 0).await;
        world.set(("default", false, false)).await;
        assert!(world.apply(true, CURRENT).await);
        world.assert_stored(&[("default", false, false)], 0).await;
    }

    #[tokio::test]
    async fn nothing_is_stored_while_the_version_is_the_previous_one() {
        let world = World::new(&[("old", false, false)], &[]).await;
        assert!(!world.apply(false, PREVIOUS).await);
        world.assert_stored(&[("old", false, false)], 0).await;
        let progress = world.defaults.leader.store().fetch::<Progress>(&()).await;
        assert!(progress.unwrap().is_none());
    }

    #[tokio::test]
    async fn the_migration_runs_once_keeps_choices_and_never_turns_on_chat() {
        let (chosen, new) = (("chosen", false, true), ("new", true, true));
        let default = ("default", true, false);
        let world = World::new(&[chosen, new, ("old", false, false)], &[]).await;
        assert!(world.apply(false, CURRENT).await);
        world
            .assert_stored(&[chosen, default, new, ("old", true, false)], 2)
            .await;
        world.set(("old", false, false)).await;
        assert!(world.apply(false, CURRENT).await);
        world
            .assert_stored(&[chosen, default, new, ("old", false, false)], 2)
            .await;
    }

    #[tokio::test]
    async fn an_interrupted_migration_continues_after_the_last_tenant() {
        let progress = (
            "platform/tenant-defaults",
            r#"{"v":1,"state":"running","last":"m"}"#,
        );
        let world = World::new(&[("m", false, false), ("n", false, false)], &[progress]).await;
        assert!(world.apply(false, CURRENT).await);
        world
            .assert_stored(&[("m", false, false), ("n", true, false)], 1)
            .await;
    }

    #[tokio::test]
    async fn tenants_that_began_with_both_settings_on_keep_them_off() {
        let settings = r#"{"v":1,"values":{"new_default_tenant":true},"configured":{}}"#;
        let tenants = [("default", false, false), ("school", false, false)];
        let world = World::new(&tenants, &[("platform/settings", settings)]).await;
        assert!(world.apply(false, CURRENT).await);
        world.assert_stored(&tenants, 0).await;
    }
}
