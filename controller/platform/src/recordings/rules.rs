//! What edges need to start recordings without a controller: entries of the relays' snapshots.

use std::{collections::BTreeMap, time::Duration};

use longspan_proto::{
    control::SnapshotEntry,
    snapshot::{RECORDING, RecordingRule},
};
use tokio::time::sleep;

use super::{Recordings, policies::Scope};
use crate::{Error, jobs::WORKING, stores};

/// How often changes are looked for.
const INTERVAL: Duration = Duration::from_millis(250);

/// See [`RecordingRule::stopped`].
type Stopped = BTreeMap<Scope, (String, u64)>;

impl Recordings {
    /// Runs while this controller leads.
    pub(crate) async fn publish_rules(&self) {
        let mut settings = [
            self.policies.changes(),
            self.stores.buckets.changes(),
            self.tenants.changes(),
        ];
        let mut published = None;
        loop {
            for changes in &mut settings {
                if changes.borrow_and_update().has_changed() {
                    published = None;
                }
            }
            if let Ok(stopped) = self.stopped().await
                && published.as_ref() != Some(&stopped)
                && let Ok(entries) = self.rules(&stopped).await
            {
                let backbone = &self.cx.backbone;
                backbone.set_snapshot_entries(RECORDING, entries).await;
                published = Some(stopped);
            }
            sleep(INTERVAL).await;
        }
    }

    async fn stopped(&self) -> Result<Stopped, Error> {
        let (all, mut stopped) = (self.all.read().await?, Stopped::new());
        for (id, recording) in all.find(WORKING) {
            if recording.progress.blocks_policy {
                let scope = (recording.tenant.clone(), Some(recording.room.clone()));
                stopped.insert(scope, (id.clone(), recording.progress.ended_ms));
            }
        }
        Ok(stopped)
    }

    async fn rules(&self, stopped: &Stopped) -> Result<Vec<SnapshotEntry>, Error> {
        let tenants = self.tenants.list().await?;
        let (policies, stores) = (self.policies.view()?, self.stores.buckets.view()?);
        let (countries, mut rules) = (
            stores::countries(&stores),
            BTreeMap::<Scope, RecordingRule>::new(),
        );
        for name in tenants.iter().map(|tenant| tenant.tenant.as_str()) {
            if let Ok(tenant) = name.parse() {
                let usable = countries.get(&Some(name)).or(countries.get(&None));
                let usable = usable.into_iter().flatten().cloned();
                rules.entry((tenant, None)).or_default().stores = usable.collect();
            }
        }
        for (scope, policy) in policies.all().filter(|(_, policy)| policy.auto.is_some()) {
            let rule = rules.entry(scope.clone()).or_default();
            (rule.auto, rule.auto_ms) = (policy.auto, policy.auto_ms);
        }
        for (scope, recording) in stopped {
            rules.entry(scope.clone()).or_default().stopped = Some(recording.clone());
        }
        let entries = rules.iter().map(|((tenant, room), rule)| SnapshotEntry {
            key: match room {
                Some(room) => format!("{RECORDING}{tenant}/{room}"),
                None => format!("{RECORDING}{tenant}"),
            },
            tenant: tenant.to_string(),
            value: serde_json::to_vec(rule).expect("all keys are text").into(),
        });
        Ok(entries.collect())
    }
}
