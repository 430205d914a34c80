//! Which rooms are recorded without a request, and how long recordings are kept.

use longspan_api as api;
use longspan_clock::unix_ms;
use longspan_core::state::jobs::RoomActivity;
use longspan_proto::ids::{Room, RoomName, Tenant};
use longspan_store::{Author, Limit, Resource, Table, Transaction, archive::Retention};
use serde::{Deserialize, Serialize};

use super::Recordings;
use crate::Error;

/// The policy of a tenant, or of one of its rooms.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Policy {
    /// Whether a recording starts with the first stream.
    pub auto: Option<bool>,
    /// Since when `auto` is true, Unix ms.
    #[serde(skip_serializing_if = "is_zero")]
    pub auto_ms: u64,
    /// How long a recording is kept after its end; 0: for ever.
    pub keep_ms: Option<u64>,
    /// When a room's policy was last set, or the room recorded, Unix ms.
    #[serde(skip_serializing_if = "is_zero")]
    pub used_ms: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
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

    fn room(&self, (_, room): &Scope) -> Option<Room> {
        room.clone()
    }
}

impl Policy {
    fn or(self, other: Policy) -> Policy {
        Policy {
            auto: self.auto.or(other.auto),
            auto_ms: self.auto.map_or(other.auto_ms, |_| self.auto_ms),
            keep_ms: self.keep_ms.or(other.keep_ms),
            used_ms: 0,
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

/// When a room's automatic recording was due, if that was before now.
pub(super) fn due_ms(
    policies: &Table<Policy>,
    name: &RoomName,
    room: &RoomActivity,
) -> Option<u64> {
    longspan_room::recording::due_ms(
        room.published_ms?.max(room.starts_ms),
        of_room(policies, name).auto_ms,
    )
}

/// How long recordings are kept.
pub(super) fn retention(policies: &Table<Policy>) -> Retention {
    retention_of(policies.all())
}

/// The same for the recordings of one room.
pub(super) fn room_retention(policies: &Table<Policy>, name: &RoomName) -> Retention {
    let scopes = [None, Some(name.room.clone())].map(|room| (name.tenant.clone(), room));
    retention_of(
        scopes
            .iter()
            .filter_map(|scope| Some((scope, policies.get(scope)?))),
    )
}

fn retention_of<'a>(
    policies: impl Iterator<Item = (&'a Scope, &'a std::sync::Arc<Policy>)>,
) -> Retention {
    let rules = policies.filter_map(|((tenant, room), policy)| {
        let room = room.as_deref().unwrap_or_default().to_owned();
        Some(((tenant.to_string(), room), policy.keep_ms?))
    });
    Retention {
        rules: rules.collect(),
        prefix: super::PREFIX,
    }
}

impl Recordings {
    /// Notes that a room's own policy is in use.
    pub(super) fn use_policy(&self, tx: &mut Transaction, name: &RoomName) -> Result<(), Error> {
        let (scope, used_ms) = ((name.tenant.clone(), Some(name.room.clone())), unix_ms());
        match self.policies.get(tx, &scope)? {
            Some(policy) => Ok(self
                .policies
                .put(tx, &scope, &Policy { used_ms, ..policy })?),
            None => Ok(()),
        }
    }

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
            let before = self.policies.get(tx, &scope)?.unwrap_or_default();
            let mut policy = change.or(if reset { Policy::default() } else { before });
            policy.auto_ms = match policy.auto {
                Some(true) if before.auto == Some(true) => before.auto_ms,
                Some(true) => unix_ms(),
                _ => 0,
            };
            let used_ms = scope.1.as_ref().map_or(0, |_| unix_ms());
            match policy == Policy::default() {
                true => drop(self.policies.delete(tx, &scope)?),
                false => self
                    .policies
                    .put(tx, &scope, &Policy { used_ms, ..policy })?,
            }
            tx.audit(author, Policy::KIND, name.trim_end_matches('/'), "changed");
            Ok(policy.view(&scope))
        });
        changed.await.inspect(|_| self.board.wake())
    }
}
