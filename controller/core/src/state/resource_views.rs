//! Stored resources as the operator API shows them.

use longspan_api as api;
use longspan_topology::policy::Mode;

use super::resource::{self, OverrideKind};

impl From<&resource::Node> for api::NodeInfo {
    fn from(node: &resource::Node) -> Self {
        Self {
            id: node.id.clone(),
            role: resource::role_name(node.role).into(),
            boot: format!("{:016x}", node.boot.0),
            region: node.region.to_string(),
            zone: node.zone.to_string(),
            country: node.country.clone(),
            city: node.city.clone(),
            lat: node.lat,
            lon: node.lon,
            quic: node.quic.clone(),
            nets: node.nets.clone(),
            http: node.http.clone(),
            rtmp: node.rtmp.clone(),
            admin: node.admin.clone(),
            version: node.version.clone(),
            attached: node.attached.clone(),
            tenant_edge: node.tenant_edge.clone(),
        }
    }
}

impl From<&resource::Override> for api::Override {
    fn from(set: &resource::Override) -> Self {
        Self {
            effect: set.kind.clone().into(),
            reason: set.reason.clone(),
            owner: set.owner.clone(),
            since_ms: set.since_ms,
            until_ms: set.until_ms,
        }
    }
}

impl From<OverrideKind> for api::OverrideEffect {
    fn from(stored: OverrideKind) -> Self {
        use api::OverrideKind as Kind;
        let (mut deadline_ms, mut added_us, mut factor, mut price, mut nodes) = Default::default();
        let kind;
        match stored {
            OverrideKind::Cordon => kind = Kind::Cordon,
            OverrideKind::Drain { deadline_ms: at } => {
                (kind, deadline_ms) = (Kind::Drain, Some(at))
            }
            OverrideKind::CostAdded { added_us: us } => {
                (kind, added_us) = (Kind::CostAdded, Some(us))
            }
            OverrideKind::CostFactor { factor: by } => {
                (kind, factor) = (Kind::CostFactor, Some(by))
            }
            OverrideKind::Price { price: per_gb } => (kind, price) = (Kind::Price, Some(per_gb)),
            OverrideKind::Pin { nodes: path } => (kind, nodes) = (Kind::Pin, Some(path)),
        }
        Self {
            kind,
            deadline_ms,
            added_us,
            factor,
            price,
            nodes,
        }
    }
}

impl From<&resource::LastMove> for api::MoveResult {
    fn from(last: &resource::LastMove) -> Self {
        Self {
            transfer_id: last.transfer_id.to_string(),
            from: last.from.to_string(),
            to: last.to.to_string(),
            ended_ms: last.ended_ms,
            failed: last.failed.clone(),
        }
    }
}

impl From<&resource::Policy> for api::RequestedPolicy {
    fn from(policy: &resource::Policy) -> Self {
        Self {
            version: policy.version.to_string(),
            retention: policy.retention,
            paths: policy.paths.clone().map(Into::into),
            residency_locked: policy.is_locked,
            reason: policy.reason.clone(),
            owner: policy.owner.clone(),
            since_ms: policy.since_ms,
        }
    }
}

impl From<resource::PathPolicy> for api::RoutingPolicy {
    fn from(paths: resource::PathPolicy) -> Self {
        Self {
            number: paths.number,
            mode: match paths.class.mode {
                Mode::Interactive => api::Mode::Interactive,
                Mode::Lecture => api::Mode::Lecture,
                Mode::Broadcast => api::Mode::Broadcast,
            },
            residency: paths.class.residency.into_iter().collect(),
            residency_scope: (paths.scope == resource::Scope::All)
                .then_some(api::ResidencyScope::All),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Audit records of earlier versions have the stored form.
    #[test]
    fn an_override_has_the_same_json_in_the_store_and_in_the_api() {
        let nodes = vec!["hk-relay-1".parse().unwrap()];
        for kind in [
            OverrideKind::Cordon,
            OverrideKind::Drain { deadline_ms: 7 },
            OverrideKind::CostAdded { added_us: 7 },
            OverrideKind::CostFactor { factor: 2.0 },
            OverrideKind::Price { price: 0.5 },
            OverrideKind::Pin { nodes },
        ] {
            assert_eq!(json!(api::OverrideEffect::from(kind.clone())), json!(kind));
        }
    }
}
