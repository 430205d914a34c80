//! Which rooms are recorded without a request, and how long recordings are kept.

use std::{collections::BTreeMap, sync::Arc};

use longspan_api as api;
use longspan_proto::ids::{Room, RoomName, Tenant};
use serde::{Deserialize, Serialize};

use super::{key, recording::Recording};
use crate::platform::{Author, Error, Platform, records};

const MAX_POLICIES: usize = 100_000;

/// `recordings/policies/{tenant}/{room}/`, with an empty room for the tenant's own.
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

/// All policies.
#[derive(Debug, Clone, Default)]
pub struct Policies(BTreeMap<Scope, Policy>);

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

impl Policies {
    /// Of the records, each with the rest of its key.
    pub(super) fn new(records: Vec<(String, Policy)>) -> Policies {
        let parse = |(key, policy): (String, Policy)| {
            let (tenant, room) = key.strip_suffix('/')?.split_once('/')?;
            Some(((tenant.parse().ok()?, room.parse().ok()), policy))
        };
        Policies(records.into_iter().filter_map(parse).collect())
    }

    fn of(&self, tenant: &Tenant, room: &Room) -> Policy {
        let get = |room| {
            self.0
                .get(&(tenant.clone(), room))
                .copied()
                .unwrap_or_default()
        };
        get(Some(room.clone())).or(get(None))
    }

    /// Whether there are none.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a room is recorded without a request.
    pub(super) fn records(&self, name: &RoomName) -> bool {
        self.of(&name.tenant, &name.room).auto == Some(true)
    }

    /// When a recording is to be deleted, Unix ms.
    pub(super) fn expiry(&self, recording: &Recording) -> Option<u64> {
        let keep_ms = self.of(&recording.tenant, &recording.room).keep_ms?;
        let ended_ms = recording.progress.ended_ms;
        (keep_ms > 0 && ended_ms > 0).then_some(ended_ms + keep_ms)
    }
}

impl Platform {
    /// The policies of one tenant, or of all.
    pub async fn recording_policies(
        &self,
        tenant: Option<&Tenant>,
    ) -> Result<Vec<api::RecordingPolicy>, Error> {
        let policies = self.registry(|it| it.policies.clone()).await?;
        let wanted = policies
            .0
            .iter()
            .filter(|it| tenant.is_none_or(|own| it.0.0 == *own));
        Ok(wanted.map(|(scope, policy)| policy.view(scope)).collect())
    }

    /// Sets the values that `change` has. With `reset` it removes the others.
    pub async fn set_recording_policy(
        &self,
        scope: Scope,
        change: Policy,
        reset: bool,
        author: &Author,
    ) -> Result<api::RecordingPolicy, Error> {
        let _one_at_a_time = self.recordings.settings.lock().await;
        let count = self.registry(|it| it.policies.0.len()).await?;
        let name = format!("{}/{}", scope.0, scope.1.as_deref().unwrap_or_default());
        let mut policy = change;
        records::update(
            self.store(),
            &key("policies", &format!("{name}/")),
            |before| {
                policy = change.or(before.filter(|_| !reset).unwrap_or_default());
                match policy == Policy::default() {
                    true => Ok(None),
                    false if before.is_none() && count >= MAX_POLICIES => Err(Error::Refused(
                        format!("the limit of {MAX_POLICIES} recording policies is reached"),
                    )),
                    false => Ok(Some(policy)),
                }
            },
        )
        .await?;
        self.registry(|it| {
            let all = &mut Arc::make_mut(&mut it.policies).0;
            all.insert(scope.clone(), policy);
            all.retain(|_, it| *it != Policy::default());
        })
        .await?;
        self.audit(
            author,
            "recording policy",
            name.trim_end_matches('/'),
            "changed",
        )
        .await;
        Ok(policy.view(&scope))
    }

    pub(super) async fn remove_recording_policies(&self, tenant: &Tenant) -> Result<(), Error> {
        let _one_at_a_time = self.recordings.settings.lock().await;
        let own = self
            .store()
            .read(&key("policies", &format!("{tenant}/")), None)
            .await?;
        let keys: Vec<_> = own.entries.iter().map(|it| it.key.to_string()).collect();
        records::delete(self.store(), &keys).await?;
        self.registry(|it| {
            Arc::make_mut(&mut it.policies)
                .0
                .retain(|scope, _| scope.0 != *tenant)
        })
        .await
    }
}
