//! The configuration keys on which all controllers must agree. They are kept in the store: a controller writes a key when
//! its own configuration of it has changed, and all use what is stored. So one that joins needs none of them.

use std::{collections::BTreeMap, time::Duration};

use longspan_proto::ids::NodeId;
use longspan_store::{Resource, Store};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::{Error, outbound::AllowList};

/// The stored key that `longspan init` of releases 0.7 to 0.9 has set. It stays in the store when no controller has it.
const NEW_DEFAULT_TENANT: &str = "new_default_tenant";

/// Their values. None: the default.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SharedSettings {
    /// `controller.outbound_allow`
    pub outbound_allow: Option<Vec<String>>,
    /// `controller.retention_hold_hours`
    pub retention_hold_hours: Option<f64>,
    /// `tls.renew_expired_days`
    pub renew_expired_days: Option<f64>,
    /// `links.capacity_mbps`
    pub link_capacity_mbps: Option<f64>,
    /// `links.capacities`
    pub link_capacities: Option<Vec<String>>,
}

impl SharedSettings {
    /// How long a step of the clock must last before retention follows it.
    pub fn retention_hold(&self) -> Duration {
        hours(self.retention_hold_hours.unwrap_or(24.0))
    }

    /// For how long after its expiry a node's certificate is still renewed.
    pub fn renew_expired(&self) -> Duration {
        hours(self.renew_expired_days.unwrap_or(90.0) * 24.0)
    }

    /// Where requests on a tenant's behalf may go. An entry that only a newer release knows allows nothing.
    pub fn allowed(&self) -> AllowList {
        let Some(entries) = &self.outbound_allow else {
            return AllowList::default();
        };
        let known = entries
            .iter()
            .filter(|entry| AllowList::parse(std::slice::from_ref(*entry)).is_ok());
        AllowList::parse(&Vec::from_iter(known.cloned())).unwrap_or_default()
    }

    /// Stores what a controller has changed in this, its configuration. Returns the values for all.
    pub(crate) async fn exchange(
        &self,
        store: &dyn Store,
        id: &NodeId,
        installation: &str,
    ) -> Result<SharedSettings, Error> {
        let own = self.keys();
        let change =
            |stored: Option<Stored>| stored.unwrap_or_default().with(id, installation, &own);
        let found = store.fetch::<Stored>(&()).await?;
        let mut stored = found
            .map(|found| Stored::clone(&found.value))
            .unwrap_or_default();
        if change(Some(stored.clone())) != stored {
            let updated = store.update_unfenced(&(), |before| Ok::<_, Error>(change(before)));
            stored = Stored::clone(&updated.await?.value);
        }
        let values = serde_json::from_value(stored.values.into());
        values.map_err(|why| Error::Unavailable(why.to_string()))
    }

    fn keys(&self) -> Keys {
        let Ok(Value::Object(mut keys)) = serde_json::to_value(self) else {
            return Keys::new();
        };
        keys.retain(|_, value| !value.is_null());
        keys
    }
}

/// Whether the store shows that all tenants of this backbone have begun with LiveKit's settings on.
pub(crate) async fn began_with_livekit_settings(store: &dyn Store) -> Result<bool, Error> {
    let stored = store.fetch::<Stored>(&()).await?;
    Ok(
        stored
            .is_some_and(|it| it.value.values.get(NEW_DEFAULT_TENANT) == Some(&Value::Bool(true))),
    )
}

fn hours(hours: f64) -> Duration {
    Duration::try_from_secs_f64(hours * 3_600.0).unwrap_or_default()
}

/// The keys that are set.
type Keys = Map<String, Value>;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Stored {
    values: Keys,
    /// The configuration that each controller had last, with what identifies its installation.
    configured: BTreeMap<NodeId, (String, Keys)>,
}

impl Resource for Stored {
    const KIND: &str = "shared settings";
    const KEYS: &[&str] = &["platform/settings"];
    type Id = ();
}

impl Stored {
    /// Takes what a controller has changed. A new installation under an old name has removed nothing.
    fn with(mut self, id: &NodeId, installation: &str, own: &Keys) -> Stored {
        let before = self.configured.remove(id).filter(|it| it.0 == installation);
        let before = before.map(|it| it.1).unwrap_or_default();
        (self.values).retain(|key, _| {
            key == NEW_DEFAULT_TENANT || own.contains_key(key) || !before.contains_key(key)
        });
        let changed = own
            .iter()
            .filter(|(key, value)| before.get(*key) != Some(value));
        (self.values).extend(changed.map(|(key, value)| (key.clone(), value.clone())));
        if !own.is_empty() {
            (self.configured).insert(id.clone(), (installation.into(), own.clone()));
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_last_change_of_a_key_counts_for_all_controllers() {
        let mut stored = Stored::default();
        for (controller, installation, own, expected) in [
            ("a", "1", json!({"x": 1, "y": 1}), json!({"x": 1, "y": 1})),
            // One that joins.
            ("b", "2", json!({}), json!({"x": 1, "y": 1})),
            ("b", "2", json!({"x": 2}), json!({"x": 2, "y": 1})),
            // A restart is no change.
            ("a", "1", json!({"x": 1, "y": 1}), json!({"x": 2, "y": 1})),
            ("a", "1", json!({"x": 1}), json!({"x": 2})),
            // Its machine was replaced.
            ("b", "3", json!({}), json!({"x": 2})),
            // The migration of tenants needs this key after an upgrade.
            (
                "c",
                "4",
                json!({NEW_DEFAULT_TENANT: true}),
                json!({"x": 2, NEW_DEFAULT_TENANT: true}),
            ),
            (
                "c",
                "4",
                json!({}),
                json!({"x": 2, NEW_DEFAULT_TENANT: true}),
            ),
        ] {
            let id = controller.parse().unwrap();
            stored = stored.with(&id, installation, own.as_object().unwrap());
            assert_eq!(
                Value::from(stored.values.clone()),
                expected,
                "{controller}: {own}"
            );
        }
    }
}
