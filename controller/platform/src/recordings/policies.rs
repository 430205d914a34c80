//! Which rooms are recorded without a request, and how long recordings are kept.

use longspan_api as api;
use longspan_proto::ids::{Room, RoomName, Tenant};
use longspan_store::{Author, Limit, Resource, Table};
use serde::{Deserialize, Serialize};

use super::{Recordings, recording::Recording};
use crate::Error;

/// The policy of a tenant, or of one of its rooms.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Policy {
    /// Whether a recording starts with the first stream.
    pub auto: Option<bool>,
    /// How long a recording is kept after its end; 0: for ever.
    pub keep_ms: Option<u64>,
}

/// What a policy is for.
pub type Scope = (Tenant, Option<Room>);

impl Resource for Policy {
    const KIND: &str = "recording policy";
    const KEYS: &[&str] = &["recordings/policies/{}//", "recordings/policies/{}/{}/"];
    const LIMIT: Limit = Limit::shared(100_000, "recording policies", "reset unused ones");
    type Id = Scope;

    fn tenant(&self, (tenant, _): &Scope) -> Option<Tenant> {
        Some(tenant.clone())
    }
}

impl Policy {
    fn or(self, other: Policy) -> Policy {
        Policy {
            auto: self.auto.or(other.auto),
            keep_ms: self.keep_ms.or(other.keep_ms),
        }
    }

    fn view(self, (tenant, room): &Scope) -> api::RecordingPolicy {
        api::RecordingPolicy {
            tenant: tenant.to_string(),
            room: room.as_ref().map(Room::to_string),
            auto: self.auto,
            keep_s: self.keep_ms.map(|ms| ms as f64 / 1e3),
        }
    }
}

fn of_room(policies: &Table<Policy>, name: &RoomName) -> Policy {
    let get = |room| {
        policies
            .get(&(name.tenant.clone(), room))
            .map(|policy| **policy)
    };
    let [own, tenants] = [get(Some(name.room.clone())), get(None)].map(Option::unwrap_or_default);
    own.or(tenants)
}

/// Whether a room is recorded without a request.
pub(super) fn is_automatic(policies: &Table<Policy>, room: &RoomName) -> bool {
    of_room(policies, room).auto == Some(true)
}

/// When a recording is to be deleted, Unix ms.
pub(super) fn expiry(policies: &Table<Policy>, recording: &Recording) -> Option<u64> {
    let keep_ms = of_room(policies, &recording.name()).keep_ms?;
    let ended_ms = recording.progress.ended_ms;
    (keep_ms > 0 && ended_ms > 0).then_some(ended_ms + keep_ms)
}

impl Recordings {
    /// The policies of one tenant, or of all.
    pub async fn policies(
        &self,
        tenant: Option<&Tenant>,
    ) -> Result<Vec<api::RecordingPolicy>, Error> {
        let policies = self.policies.read().await?;
        let own = policies.of_tenant(tenant);
        Ok(own.map(|(scope, policy)| policy.view(scope)).collect())
    }

    /// Sets the values that `change` has. With `reset` it removes the others.
    pub async fn set_policy(
        &self,
        scope: Scope,
        change: Policy,
        reset: bool,
        author: &Author,
    ) -> Result<api::RecordingPolicy, Error> {
        let name = format!("{}/{}", scope.0, scope.1.as_deref().unwrap_or_default());
        let changed = self.cx.change(|tx| {
            if change != Policy::default() {
                self.tenants.require(tx, &scope.0)?;
            }
            let before = self.policies.get(tx, &scope)?.filter(|_| !reset);
            let policy = change.or(before.unwrap_or_default());
            match policy == Policy::default() {
                true => drop(self.policies.delete(tx, &scope)?),
                false => self.policies.put(tx, &scope, &policy)?,
            }
            tx.audit(author, Policy::KIND, name.trim_end_matches('/'), "changed");
            Ok(policy.view(&scope))
        });
        changed.await.inspect(|_| self.board.wake())
    }
}
