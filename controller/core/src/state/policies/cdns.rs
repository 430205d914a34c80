//! Which CDN a room uses (docs/operator/cdn.md). `platform::cdns` writes these resources.

use std::collections::{BTreeMap, BTreeSet};

use longspan_api as api;
use longspan_proto::{
    control,
    ids::{Room, RoomName, Tenant},
};
use longspan_store::{Limit, Resource};
use serde::{Deserialize, Serialize};

use super::Policies;
use crate::state::{PoliciesMut, key, resource::Expiry, store::set_entry};

/// A tenant, or one of its rooms.
pub type Scope = (Tenant, Option<Room>);

pub(crate) type Cdns = BTreeMap<Scope, Cdn>;

/// The CDN of a tenant, or of one of its rooms.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cdn {
    /// Without a final slash. None: the room does not use its tenant's.
    pub url: Option<String>,
    /// The participants from which on newcomers are sent there.
    pub above: u32,
    /// The longest lifetime of a signed path.
    pub ttl_s: u32,
    /// Where its caches are; empty: anywhere.
    pub countries: BTreeSet<String>,
    /// It forwards `/replay/`. Settings from before 0.3.0 do not say so.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replay: bool,
    /// Set if it was set for a created room, and so may be deleted after the class.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expiry: Option<Expiry>,
}

impl Resource for Cdn {
    const KIND: &str = "cdn";
    const KEYS: &[&str] = key::CDN;
    const LIMIT: Limit = Limit::per_tenant(10_000, "CDN settings", "remove unused ones");
    type Id = Scope;

    fn tenant(&self, (tenant, _): &Scope) -> Option<Tenant> {
        Some(tenant.clone())
    }

    fn is_over(&self) -> bool {
        self.expiry.is_some_and(|expiry| expiry.gone_ms.is_some())
    }

    fn room(&self, (_, room): &Scope) -> Option<Room> {
        room.clone()
    }
}

impl Cdn {
    /// Its URL, if it may replay a recording that has this residency.
    pub fn replay_url(&self, residency: &BTreeSet<String>) -> Option<&str> {
        let may_replay = self.replay && conflict(&self.countries, residency).is_none();
        self.url.as_deref().filter(|_| may_replay)
    }
}

impl Policies {
    /// The setting that applies to a room. A residency that is set later takes it away.
    pub fn cdn_setting_of(&self, name: &RoomName) -> Option<&Cdn> {
        let (cdns, scope) = (&self.cdns, (name.tenant.clone(), Some(name.room.clone())));
        let cdn = (cdns.get(&scope)).or_else(|| cdns.get(&(name.tenant.clone(), None)))?;
        Some(cdn).filter(|cdn| self.cdn_view(&scope, cdn).forbidden.is_none())
    }

    /// The CDN that a room uses.
    pub fn cdn_of(&self, name: &RoomName) -> Option<control::Cdn> {
        let cdn = self.cdn_setting_of(name)?;
        Some(control::Cdn {
            url: cdn.url.clone()?,
            above: cdn.above,
            ttl_s: cdn.ttl_s,
        })
    }

    /// A setting, with what the residency of its room, or its tenant's default, says about it.
    pub fn cdn_view(&self, (tenant, room): &Scope, cdn: &Cdn) -> api::Cdn {
        let paths = match room.clone() {
            Some(room) => self.path_policy_of(&RoomName {
                tenant: tenant.clone(),
                room,
            }),
            None => (self.tenants.get(tenant)).and_then(|it| it.policy.as_ref()?.paths.clone()),
        };
        let residency = paths.map(|it| it.class.residency).unwrap_or_default();
        api::Cdn {
            tenant: tenant.to_string(),
            room: room.as_ref().map(Room::to_string),
            url: cdn.url.clone(),
            above: cdn.above,
            ttl_s: cdn.ttl_s,
            countries: cdn.countries.iter().cloned().collect(),
            replay: cdn.replay,
            forbidden: conflict(&cdn.countries, &residency).filter(|_| cdn.url.is_some()),
        }
    }
}

impl PoliciesMut<'_> {
    /// A resource was written, or deleted. Returns the rooms to send.
    pub fn cdn_stored(&mut self, scope: Scope, cdn: Option<Cdn>) -> Vec<RoomName> {
        if !set_entry(&mut self.policies.cdns, scope.clone(), cdn) {
            return Vec::new();
        }
        let rooms = self.rooms.of_tenant(&scope.0).map(|(name, _)| name.clone());
        let rooms = rooms.filter(|name| scope.1.as_ref().is_none_or(|it| *it == name.room));
        rooms.collect()
    }
}

/// Why a residency forbids caches in these countries. Both of its scopes confine whatever carries streams.
fn conflict(caches: &BTreeSet<String>, residency: &BTreeSet<String>) -> Option<String> {
    if residency.is_empty() || (!caches.is_empty() && caches.is_subset(residency)) {
        return None;
    }
    let list = |all: Vec<&String>| all.into_iter().cloned().collect::<Vec<_>>().join(", ");
    let why = match caches.is_empty() {
        true => "the CDN's countries are not set".to_owned(),
        false => format!(
            "the CDN has caches in {}",
            list(caches.difference(residency).collect())
        ),
    };
    let residency = list(residency.iter().collect());
    Some(format!("the residency is {residency}, but {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_residency_must_include_all_caches() {
        let set = |text: &str| text.split_whitespace().map(str::to_owned).collect();
        let conflict = |caches, residency| conflict(&set(caches), &set(residency));
        assert_eq!(conflict("", ""), None);
        assert_eq!(conflict("US", ""), None);
        assert_eq!(conflict("CN", "CN HK"), None);
        assert_eq!(
            conflict("CN SG", "CN HK").unwrap(),
            "the residency is CN, HK, but the CDN has caches in SG"
        );
        assert!(conflict("", "CN").unwrap().ends_with("are not set"));
    }
}
