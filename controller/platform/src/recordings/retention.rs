//! Deletes the recordings whose time is over, and what only they needed.

use std::{collections::BTreeMap, time::Duration};

use longspan_proto::ids::{RoomName, Tenant};
use longspan_store::{
    BULK, Resource,
    archive::{Historic, Query},
};
use tokio::time::sleep;

use super::{Policy, Recordings, policies, recording::Recording};
use crate::{Error, jobs::WORKING};

/// How often retention is applied to the store. The database has its turn every twelfth time.
const SWEEP: Duration = Duration::from_secs(5);
const DATABASE_TURN: u32 = 12;
/// Archived recordings are deleted this many at a time.
const DELETED: usize = 500;
/// No expired recording in the database is deleted while this many recordings have jobs.
const MAX_WORKING: usize = 10_000;
/// One tenant's part of that. Deletions keep their jobs for as long as their store refuses them.
// limit: recordings with jobs, for retention | tenant | Its expired recordings stay until a later sweep
const TENANT_WORKING: usize = 8_000;
/// Above this number of policies, those of rooms that are over are deleted.
const CROWDED: usize = Policy::LIMIT.total / 2;
/// A policy that was set or used within this time stays, in ms.
const RECENT_MS: u64 = 7 * 24 * 3_600_000;

impl Recordings {
    /// Runs while this controller leads.
    pub(crate) async fn apply_retention(&self) {
        let (mut wait, mut has_more) = (DATABASE_TURN, false);
        loop {
            sleep(SWEEP).await;
            wait = wait.checked_sub(1).unwrap_or(DATABASE_TURN - 1);
            let sweep = async {
                let now_ms = self.cx.retention_ms().await?;
                self.delete_expired(now_ms).await?;
                if wait == 0 || std::mem::take(&mut has_more) {
                    has_more = self.delete_archived(now_ms).await?;
                    self.retire_policies(CROWDED, now_ms).await?;
                }
                self.expire_residencies().await
            };
            if let Err(why) = sweep.await {
                tracing::debug!(%why, "cannot delete expired recordings");
            }
        }
    }

    async fn delete_expired(&self, now_ms: u64) -> Result<(), Error> {
        let retention = policies::retention(&*self.policies.view()?);
        let is_over = |(id, recording): &(&String, &std::sync::Arc<Recording>)| {
            let may_expire = !retention.rules.is_empty() || recording.progress.keep_ms.is_some();
            may_expire
                && recording.progress.deleted_ms == 0
                && (retention.expiry(&recording.columns(id))).is_some_and(|at_ms| at_ms <= now_ms)
        };
        let expired: Vec<_> = (self.all.view()?.all().filter(is_over))
            .map(|(_, recording)| recording.clone())
            .collect();
        self.delete_all(&expired).await
    }

    /// Returns whether there may be more.
    async fn delete_archived(&self, now_ms: u64) -> Result<bool, Error> {
        let mut working = BTreeMap::<String, usize>::new();
        for (_, recording) in self.all.view()?.find(WORKING) {
            *working.entry(recording.tenant.to_string()).or_default() += 1;
        }
        if working.values().sum::<usize>() >= MAX_WORKING {
            return Ok(true);
        }
        let mut retention = policies::retention(&*self.policies.view()?);
        for ((tenant, _), keep_ms) in &mut retention.rules {
            // A tenant that has used up its part keeps its recordings until a later sweep.
            if working.get(tenant).copied().unwrap_or(0) >= TENANT_WORKING {
                *keep_ms = 0;
            }
        }
        let expired = self.all.expired(&retention, now_ms, DELETED).await?;
        self.delete_all(&expired).await?;
        Ok(expired.len() == DELETED)
    }

    async fn delete_all(&self, recordings: &[std::sync::Arc<Recording>]) -> Result<(), Error> {
        let author = self.cx.author("retention");
        for recording in recordings {
            self.change(recording, super::delete, &author, "deleted")
                .await?;
        }
        Ok(())
    }

    /// Deletes the policies beyond `crowded` whose rooms are over, the least recently used first. Only the tenants
    /// that have the most lose any. Their recordings keep the retention.
    pub async fn retire_policies(&self, crowded: usize, now_ms: u64) -> Result<(), Error> {
        let mut counts = BTreeMap::<Tenant, usize>::new();
        let (mut surplus, mut unused) = {
            let policies = self.policies.view()?;
            let surplus = policies.count(None).saturating_sub(crowded);
            for ((tenant, _), _) in policies.all().take_while(|_| surplus > 0) {
                *counts.entry(tenant.clone()).or_default() += 1;
            }
            let rooms = policies.all().take_while(|_| surplus > 0).filter_map(
                |((tenant, room), policy)| {
                    let (tenant, room) = (tenant.clone(), room.clone()?);
                    (policy.used_ms + RECENT_MS < now_ms)
                        .then_some((RoomName { tenant, room }, **policy))
                },
            );
            (surplus, rooms.collect::<Vec<_>>())
        };
        unused.sort_by_key(|(_, policy)| policy.used_ms);
        let author = self.cx.author("its room is over");
        let share = fair_share(counts.values().copied().collect(), crowded);
        for (room, policy) in unused {
            let count = counts.entry(room.tenant.clone()).or_default();
            if surplus == 0 {
                break;
            } else if *count <= share || self.cx.backbone.activity(&room).await?.exists {
                continue;
            }
            let query = Query::of(None, Some(&room));
            let recordings = self
                .all
                .list(query, BULK, |_| policy.keep_ms.is_some())
                .await?;
            // So many recordings show that the room recurs.
            if recordings.len() == BULK {
                continue;
            }
            let scope = (room.tenant.clone(), Some(room.room.clone()));
            let retired = self.cx.change(|tx| {
                if self.policies.get(tx, &scope)? != Some(policy) {
                    return Ok(());
                }
                for (id, listed) in &recordings {
                    let mut recording = self
                        .all
                        .get(tx, id)?
                        .unwrap_or_else(|| Recording::clone(listed));
                    recording.progress.keep_ms = policy.keep_ms;
                    self.all.save(tx, id, &recording)?;
                }
                tx.audit(&author, Policy::KIND, &room, "expired");
                Ok(self.policies.delete(tx, &scope).map(drop)?)
            });
            retired.await?;
            surplus -= 1;
            *count -= 1;
        }
        Ok(())
    }
}

/// The most that any tenant may keep, so that these counts add up to at most `total` (max-min fairness).
fn fair_share(mut counts: Vec<usize>, mut total: usize) -> usize {
    counts.sort_unstable();
    for (at, &count) in counts.iter().enumerate() {
        let share = total / (counts.len() - at);
        if count > share {
            return share;
        }
        total -= count;
    }
    usize::MAX
}

#[cfg(test)]
mod tests {
    use super::fair_share;

    #[test]
    fn only_the_largest_tenants_are_above_their_share() {
        assert_eq!(fair_share(vec![900, 3, 20], 100), 77);
        assert_eq!(fair_share(vec![60, 70, 10], 100), 45);
        assert_eq!(fair_share(vec![50, 50], 100), usize::MAX);
    }
}
