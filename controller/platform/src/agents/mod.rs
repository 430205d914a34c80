//! Gives jobs to the workers of LiveKit's agents (docs/decisions/livekit.md). Only dispatches are stored: a new leader learns the
//! running jobs from the workers' reports.

mod fleet;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use livekit_protocol::Job;
use longspan_clock::unix_ms;
use longspan_core::state::query;
use longspan_proto::{
    control::{AgentJobs, AgentWorker},
    ids::Tenant,
};
use parking_lot::Mutex;

use self::fleet::Fleet;
use crate::{Error, context::Context, keys::Secrets};

/// A new leader waits this long for the reports of all workers.
const FIRST_REPORTS: Duration = Duration::from_secs(3);

/// See the [module](self).
pub struct Agents {
    cx: Context,
    secrets: Secrets,
    began: Instant,
    fleets: Mutex<BTreeMap<Tenant, Fleet>>,
}

impl Agents {
    pub(crate) fn new(cx: &Context, secrets: Secrets) -> Agents {
        Agents {
            cx: cx.clone(),
            secrets,
            began: Instant::now(),
            fleets: Mutex::default(),
        }
    }

    /// Takes a worker's report, and returns how its jobs have to change.
    pub async fn report(&self, worker: AgentWorker) -> Result<AgentJobs, Error> {
        let refused = |refusal: String| {
            Ok(AgentJobs {
                refusal,
                ..AgentJobs::default()
            })
        };
        let Some(key) = self
            .secrets
            .get(&worker.key)
            .await?
            .filter(|key| key.server_api)
        else {
            return refused("its key is revoked, or may no longer call the server API".into());
        };
        let (tenant, id) = (key.tenant, worker.id.clone());
        let due = match self.with_fleet(&tenant, |fleet| fleet.report(worker, Instant::now())) {
            Ok(due) => due.filter(|_| self.began.elapsed() >= FIRST_REPORTS),
            Err(why) => return refused(why),
        };
        if let Some(edges) = due {
            let own = tenant.clone();
            if let Some(rooms) = self
                .cx
                .backbone
                .inspect(move |state| query::agent_rooms(state, &own, &edges))
                .await?
            {
                self.with_fleet(&tenant, |fleet| {
                    fleet.plan(&rooms, Instant::now(), unix_ms())
                });
            }
        }
        Ok(self.with_fleet(&tenant, |fleet| fleet.changes(&id)))
    }

    pub(crate) fn jobs_of(&self, tenant: &Tenant, dispatch: &str) -> Vec<Job> {
        self.with_fleet(tenant, |fleet| fleet.jobs_of(dispatch))
    }

    fn with_fleet<T>(&self, tenant: &Tenant, work: impl FnOnce(&mut Fleet) -> T) -> T {
        let (mut fleets, now) = (self.fleets.lock(), Instant::now());
        fleets.retain(|_, fleet| fleet.is_used(now));
        work(fleets.entry(tenant.clone()).or_default())
    }
}
