//! Applies erasures: first at the placement groups, then at the nodes. Only what is still pending is stored.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::join_all;
use longspan_api::{self as api, ErasureKind};
use longspan_clock::unix_ms;
use longspan_core::state::{
    State,
    erasures::{TargetNode, Targets},
    key::GroupId,
    query,
};
use longspan_proto::{
    control::{self, Erased, Erasures, GroupErasure, group_query, query::Request},
    ids::NodeId,
};
use tokio::time::{sleep, timeout};

use super::resource::{Erasure, PENDING, Pending};
use crate::{Error, Services, tenant_removal::remove_policies};

/// The pause between two rounds of attempts.
const RETRY: Duration = Duration::from_secs(2);

/// How long a request applies its erasure. Then it reports it as pending, well before a follower stops waiting.
const REQUEST_TIME: Duration = Duration::from_secs(5);

/// How long a node has to answer. It continues after that.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the first attempt waits for the archive.
const HISTORY_TIME: Duration = Duration::from_millis(500);

/// How long an attempt searches recordings.
const SEARCH_TIME: Duration = Duration::from_secs(1);

/// Erasures that are applied together. A node reads its records once for all of them.
const BATCH: usize = 64;

/// One attempt to apply an erasure.
struct Attempt {
    id: String,
    erasure: Erasure,
    /// What is left after it.
    pending: Pending,
    erased: Erased,
    /// An earlier attempt may have erased items without learning of it.
    is_retry: bool,
}

impl Attempt {
    fn new(id: &str, erasure: &Erasure) -> Attempt {
        Attempt {
            id: id.to_owned(),
            erasure: erasure.clone(),
            pending: Pending::default(),
            erased: Erased::default(),
            is_retry: false,
        }
    }

    fn may_have_changed_journals(&self) -> bool {
        self.erased.items > 0 || (self.is_retry && self.pending.groups.is_empty())
    }

    /// An edge that is back may have delivered old events before it erased the rest. While a group is pending, the check
    /// of all groups is still to come.
    fn has_reached_late_edge(&self, targets: &Targets) -> bool {
        let is_reached = |(id, node): (&NodeId, &TargetNode)| {
            node.is_edge && self.awaits_node(id, node) && !self.pending.nodes.contains_key(id)
        };
        self.is_retry && self.pending.groups.is_empty() && targets.nodes.iter().any(is_reached)
    }

    fn awaits_group(&self, group: GroupId) -> bool {
        let before = self.erasure.pending.as_ref();
        before.is_none_or(|before| before.groups.contains_key(&group.to_string()))
    }

    fn awaits_node(&self, id: &NodeId, node: &TargetNode) -> bool {
        let (before, tenant) = (self.erasure.pending.as_ref(), &self.erasure.scope.tenant);
        before.is_none_or(|before| before.nodes.contains_key(id))
            && node.tenant.as_ref().is_none_or(|own| **own == **tenant)
    }
}

impl Services {
    /// Makes the first attempt at an erasure that has just been stored, and reports the result.
    pub(crate) async fn complete_erasure(&self, id: &String) -> Result<api::Erased, Error> {
        let stored = || {
            let erasure = self.erasures.all.view()?.get(id).cloned();
            erasure.ok_or_else(|| Error::Unavailable(format!("erasure {id} is not readable yet")))
        };
        let erasure = stored()?;
        let scope = &erasure.scope;
        let mut attempts = [Attempt::new(id, &erasure)];
        let attempt = async {
            let until_cut_off = scope.before_ms.saturating_sub(unix_ms());
            sleep(Duration::from_millis(until_cut_off)).await;
            self.attempt(&mut attempts).await
        };
        timeout(REQUEST_TIME, attempt).await.unwrap_or(Ok(()))?;
        let [Attempt { erased, .. }] = attempts;
        Ok(api::Erased {
            unreached: Vec::new(),
            erasure: Some(stored()?.view(id)),
            items: erased.items,
            kept: self.kept(scope, erased.connected).await?,
            recordings: Vec::new(),
        })
    }

    /// Repeats the pending erasures, until it is dropped.
    pub(crate) async fn continue_erasures(&self) {
        loop {
            sleep(RETRY).await;
            for batch in self.due_erasures().chunks_mut(BATCH) {
                if let Err(why) = self.attempt(batch).await {
                    tracing::debug!(%why, "cannot continue erasures");
                    break;
                }
            }
        }
    }

    /// Repeats the erasures that a restore has undone, until it is dropped.
    pub(crate) async fn watch_restores(&self) {
        loop {
            sleep(RETRY).await;
            if let Err(why) = self.repeat_undone_erasures().await {
                tracing::debug!(%why, "cannot repeat erasures");
            }
        }
    }

    /// Those that no request is working on.
    fn due_erasures(&self) -> Vec<Attempt> {
        let Ok(all) = self.erasures.all.view() else {
            return Vec::new();
        };
        let requests_ms = unix_ms().saturating_sub(REQUEST_TIME.as_millis() as u64);
        let due = all.find(PENDING).filter(|(_, erasure)| {
            erasure.pending.is_some() || erasure.scope.requested_ms() < requests_ms
        });
        let retries = due.map(|(id, erasure)| Attempt {
            is_retry: true,
            ..Attempt::new(id, erasure)
        });
        retries.collect()
    }

    async fn attempt(&self, attempts: &mut [Attempt]) -> Result<(), Error> {
        let targets = self.cx.backbone.inspect(query::erasure_targets).await?;
        let at_groups = attempts
            .iter_mut()
            .filter(|attempt| attempt.erasure.awaits_groups());
        let at_groups = at_groups.map(|attempt| self.erase_logs(attempt, &targets, &[false, true]));
        join_all(Vec::from_iter(at_groups)).await;

        let at_webhooks = attempts
            .iter()
            .filter(|attempt| attempt.erasure.awaits_groups());
        for attempt in Vec::from_iter(at_webhooks) {
            let erasure = attempt.erasure.scope.message();
            self.webhooks.erase_undelivered(&erasure).await?;
            (self.webhooks).erase(erasure, attempt.may_have_changed_journals());
        }

        let at_nodes = targets.nodes.iter();
        let at_nodes = at_nodes.map(|(id, node)| self.erase_at_node(id, node, attempts));
        let failures = join_all(Vec::from_iter(at_nodes)).await;
        for ((id, node), failure) in targets.nodes.iter().zip(failures) {
            for attempt in attempts.iter_mut() {
                if let Some(why) = failure.as_ref().filter(|_| attempt.awaits_node(id, node)) {
                    attempt.pending.nodes.insert(id.clone(), why.clone());
                }
            }
        }
        for attempt in attempts {
            let has_late_edge = attempt.has_reached_late_edge(&targets);
            if has_late_edge {
                self.erase_logs(attempt, &targets, &[true]).await;
            }
            attempt.pending.history = self.history_left(attempt).await?;
            if attempt.erasure.kind() == ErasureKind::Participant {
                self.erase_in_recordings(attempt, has_late_edge).await?;
            }
            self.store_progress(attempt).await?;
        }
        Ok(())
    }

    /// Continues the search for the participant's recordings. An edge that is back may report one that it has made alone, so
    /// the next attempt then begins again.
    async fn erase_in_recordings(
        &self,
        attempt: &mut Attempt,
        has_late_edge: bool,
    ) -> Result<(), Error> {
        let (id, Erasure { scope, pending, .. }) = (&attempt.id, &attempt.erasure);
        let mut unsearched = match pending {
            Some(before) if !has_late_edge => before.unsearched.clone(),
            _ => Some(String::new()),
        };
        let mut obstacle = None;
        if let Some(below) = unsearched.as_mut().filter(|_| !has_late_edge) {
            let search = self.recordings.begin_erasure(id, scope, below);
            match timeout(SEARCH_TIME, search).await {
                Ok(Ok(true)) => unsearched = None,
                Ok(Err(why)) if attempt.pending.history.is_none() => {
                    obstacle = Some(why.to_string())
                }
                _ => {}
            }
        }
        let is_searched = unsearched.is_some() && attempt.pending.history.is_none();
        attempt.pending.recordings = (obstacle.or(self.recordings.erasure_left(id)?))
            .or_else(|| is_searched.then(|| "they are being searched".into()));
        attempt.pending.unsearched = unsearched;
        Ok(())
    }

    /// Why the archive, or the store of recordings, still has what an erasure covers.
    async fn history_left(&self, attempt: &Attempt) -> Result<Option<String>, Error> {
        let (archive, erasure) = (&self.cx.archive, attempt.erasure.scope.history());
        let wait = if attempt.erasure.pending.is_none() {
            HISTORY_TIME
        } else {
            Duration::ZERO
        };
        if timeout(wait, archive.applied(&attempt.id)).await.is_err() {
            let awaited = match archive.unerasable_parts().await?.first() {
                Some(controller) => format!("the file of {controller}"),
                None => "the database".into(),
            };
            return Ok(Some(format!(
                "it is hidden, and waits for {awaited}; see longspan database show"
            )));
        }
        let query = erasure.query();
        Ok(match erasure.identity {
            None if self.recordings.has_any(&query)? => {
                Some("edges are still deleting recordings".into())
            }
            None if self.decks.is_deleting(&query.tenant, &query.room)? => {
                Some("edges are still deleting slides".into())
            }
            _ => None,
        })
    }

    /// A room may have moved from a group that had not applied the erasure to one that had. So all groups check again
    /// after the last one has applied it. `rounds` says of each round whether it is such a check.
    async fn erase_logs(&self, attempt: &mut Attempt, targets: &Targets, rounds: &[bool]) {
        let mut connected = BTreeSet::new();
        for &is_check in rounds {
            let groups = targets.groups.iter();
            let groups = groups.filter(|group| is_check || attempt.awaits_group(**group));
            let queries = groups.map(|group| {
                let erasure = attempt.erasure.scope.message();
                let erased = self.erase_at_group(*group, erasure, is_check);
                async move { (*group, erased.await) }
            });
            for (group, result) in join_all(Vec::from_iter(queries)).await {
                match result {
                    Ok(erased) => {
                        attempt.erased.items += erased.items;
                        connected.extend(erased.connected);
                    }
                    Err(why) => drop(attempt.pending.groups.insert(group.to_string(), why)),
                }
            }
            if !attempt.pending.groups.is_empty() {
                break;
            }
        }
        attempt.erased.connected = connected.into_iter().collect();
    }

    /// The error says why the group has not erased everything.
    pub(super) async fn erase_at_group(
        &self,
        group: GroupId,
        erasure: control::Erasure,
        is_repeated: bool,
    ) -> Result<Erased, String> {
        let request = group_query::Request::Erase(GroupErasure {
            erasure: Some(erasure),
            is_repeated,
        });
        let reply = self.logs.query_group(group, None, request).await;
        let prefix = format!("placement group {group}: ");
        let reply = reply.map_err(|why| why.to_string().replacen(&prefix, "", 1))?;
        (reply.erased).ok_or_else(|| "its leader sent an unexpected reply".to_owned())
    }

    /// Returns why the node has not applied all erasures that wait for it.
    async fn erase_at_node(
        &self,
        id: &NodeId,
        node: &TargetNode,
        attempts: &[Attempt],
    ) -> Option<String> {
        if let Some(obstacle) = node.obstacle {
            return Some(obstacle.into());
        }
        let waiting = attempts
            .iter()
            .filter(|attempt| attempt.awaits_node(id, node));
        let erasures = Vec::from_iter(waiting.map(|attempt| attempt.erasure.scope.message()));
        let of_views = if node.is_edge {
            erasures.clone()
        } else {
            Vec::new()
        };
        let requests = [
            (Request::EraseViews as fn(_) -> _, of_views),
            (Request::EraseRecords, erasures),
        ];
        for (request, erasures) in requests {
            if !erasures.is_empty() {
                let request = request(Erasures { erasures });
                if let Err(why) = self.cx.backbone.query(id, request, NODE_TIMEOUT).await {
                    return Some(why);
                }
            }
        }
        None
    }

    async fn store_progress(&self, attempt: &Attempt) -> Result<(), Error> {
        let Attempt {
            id,
            erasure,
            pending,
            ..
        } = attempt;
        if erasure.pending.as_ref() == Some(pending) {
            return Ok(());
        }
        // A residency lasts as long as the log that it confines.
        if erasure.awaits_groups()
            && pending.groups.is_empty()
            && erasure.kind() != ErasureKind::Participant
        {
            let scope = erasure.scope.clone();
            let plan = move |state: &State| {
                query::plan_policy_erasure(
                    state,
                    &scope.tenant,
                    scope.room.as_ref(),
                    scope.before_ms,
                )
            };
            let author = self.cx.author(&format!("erasure {id}"));
            remove_policies(&self.cx, plan, &author, "removed").await?;
        }
        let tombstone = match erasure.completed_ms {
            None => self.erasures.tombstone(&erasure.scope).await?,
            Some(_) => None,
        };
        let stored = self.cx.change(|tx| {
            if let Some(tombstone) = &tombstone {
                self.erasures.remember(tx, id, tombstone)?;
            }
            let current = self.erasures.all.get(tx, id)?;
            // Otherwise another attempt was faster.
            if let Some(mut current) = current.filter(|current| current == erasure) {
                current.set_pending(pending.clone(), unix_ms());
                self.erasures.all.put_beyond_limit(tx, id, &current)?;
            }
            Ok(())
        });
        stored.await
    }
}
