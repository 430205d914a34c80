//! Operators' requests for the policy of a room.

use longspan_proto::ids::{Generation, RoomName};
use longspan_routing::Router;
use longspan_topology::graph::{self, Country};

use super::{
    Policies, classes::class_number, lock::bounds, residency, scope::check_scope_all, wire_version,
};
use crate::state::{
    Event, PathPolicyChange, PolicyRequest, RequestError,
    context::Context,
    nodes::Nodes,
    overrides::Overrides,
    plan::{Edit, Plan},
    resource::{self, Expiry, PathPolicy, Retention, Scope},
    store::Store,
};

impl Policies {
    /// The policy that a request results in.
    pub fn new_policy(
        &self,
        cx: &Context,
        store: &Store,
        nodes: &Nodes,
        overrides: &Overrides,
        router: &Router,
        request: &PolicyRequest,
    ) -> Result<resource::Policy, RequestError> {
        store.check_up()?;
        let before = self.by_room.get(&request.room);
        if before.is_none() {
            self.check_policy_count(cx, &request.room.tenant)?;
        }
        let (retention, paths) = match request.retention {
            None => Default::default(),
            Some(new) => {
                let old = before.map(|before| before.retention).unwrap_or_default();
                check_residency(nodes, &request.paths, request.force)?;
                // A room that sets only its mode keeps its tenant's residency.
                let paths = match request.paths == PathPolicyChange::default() {
                    true => before.and_then(|before| before.paths.clone()),
                    false => {
                        let before = self.path_policy_of(&request.room);
                        new_path_policy(
                            nodes,
                            overrides,
                            router,
                            &request.paths,
                            before,
                            request.force,
                        )?
                    }
                };
                (merge(new, old), paths)
            }
        };
        if let Some(paths) = &paths {
            self.check_class_share(router, &request.room.tenant, paths)?;
        }
        let is_locked = self.check_room_lock(request, before, paths.as_ref())?;
        Ok(resource::Policy {
            version: self.next_policy_version(store, &request.room),
            expiry: policy_expiry(request, before).filter(|_| !is_locked),
            is_locked,
            retention,
            paths,
            reason: request.reason.clone(),
            owner: request.owner.clone(),
            since_ms: cx.now.unix_ms,
            is_orphaned: false,
            is_with_room: request.is_with_room && before.is_none_or(|before| before.is_with_room),
        })
    }

    pub fn next_policy_version(&self, store: &Store, room: &RoomName) -> Generation {
        let before = self.by_room.get(room);
        let next = before.map_or(1, |before| wire_version(before, store.era()).0 + 1);
        Generation(store.wire_revision().max(next))
    }

    /// Stores a room's [new policy](Self::new_policy).
    pub fn plan_policy(
        &self,
        store: &Store,
        router: &Router,
        room: &RoomName,
        policy: resource::Policy,
    ) -> Plan {
        let was_locked = self
            .by_room
            .get(room)
            .is_some_and(|before| before.is_locked);
        let residency_locked = (policy.is_locked != was_locked).then_some(policy.is_locked);
        let event = match policy.is_reset() {
            true => Event::RoomPolicyReset {
                room: room.to_string(),
                residency_locked,
                reason: policy.reason.clone(),
                owner: policy.owner.clone(),
            },
            false => Event::RoomPolicySet {
                room: room.to_string(),
                retention: policy.retention,
                paths: policy.paths.clone().map(Into::into),
                residency_locked,
                reason: policy.reason.clone(),
                owner: policy.owner.clone(),
            },
        };
        Plan {
            record: Some((format!("operator {}", policy.owner), event)),
            policies: vec![Edit::new(store, room.clone(), Some(policy.clone()))],
            ..self.plan_class(store, router, &policy)
        }
    }
}

/// Only a policy that has always come with its room's creation expires.
fn policy_expiry(request: &PolicyRequest, before: Option<&resource::Policy>) -> Option<Expiry> {
    let retention = request.retention.filter(|_| request.is_with_room)?;
    let Some(before) = before else {
        return Some(Expiry::default());
    };
    let expiry = before.expiry?;
    let (countries, _) = bounds(before.paths.as_ref());
    let relies_on_it = merge(retention, before.retention) != retention
        || (request.paths.residency.is_none() && !countries.is_empty());
    Some(Expiry {
        gone_ms: None,
        is_reused: expiry.is_reused || (relies_on_it && expiry.gone_ms.is_some()),
    })
}

pub(super) fn check_residency(
    nodes: &Nodes,
    change: &PathPolicyChange,
    force: bool,
) -> Result<(), RequestError> {
    let Some(residency) = change.residency.as_ref().filter(|_| !force) else {
        return Ok(());
    };

    let countries = nodes
        .relays()
        .filter_map(|relay| graph::country(&relay.info.country));
    let countries = nodes.relays().next().map(|_| countries.collect());
    match residency::mistake(residency, countries.as_ref()) {
        Some(why) => Err(RequestError::Refused(format!(
            "{why} (use force to set it anyway)"
        ))),
        None => Ok(()),
    }
}

pub(super) fn new_path_policy(
    nodes: &Nodes,
    overrides: &Overrides,
    router: &Router,
    change: &PathPolicyChange,
    before: Option<PathPolicy>,
    force: bool,
) -> Result<Option<PathPolicy>, RequestError> {
    if *change == PathPolicyChange::default() {
        return Ok(before);
    }
    let (old_countries, old_scope) = bounds(before.as_ref());
    let mut class = (before.as_ref().map(|before| before.class.clone())).unwrap_or_default();
    class.mode = change.mode.unwrap_or(class.mode);
    if let Some(countries) = &change.residency {
        let text = |country: &Country| String::from_utf8_lossy(country).into_owned();
        class.residency = countries.iter().map(text).collect();
    }
    let scope = change.scope.unwrap_or(match &change.residency {
        // Without countries there is nothing that a scope could bind.
        _ if class.residency.is_empty() => Scope::Media,
        Some(_) => Scope::All,
        None => old_scope,
    });
    // A program that repeats the residency with each class must not be refused while one relay is down.
    if scope == Scope::All && (&class.residency, scope) != (old_countries, old_scope) {
        check_scope_all(nodes, overrides, &class.residency, force)?;
    }
    let number = class_number(router, &class)?;
    Ok((number > 0).then_some(PathPolicy {
        number,
        class,
        scope,
    }))
}

/// The limits of `new`, and those of `old` where it has none.
pub(super) fn merge(new: Retention, old: Retention) -> Retention {
    Retention {
        messages: new.messages.or(old.messages),
        bytes: new.bytes.or(old.bytes),
        age_ms: new.age_ms.or(old.age_ms),
    }
}
