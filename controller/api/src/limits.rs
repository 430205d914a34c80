//! How much of the backbone's limits is used.

use longspan_proto::control::LimitUse;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The use of one limit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LimitUsage {
    /// What is counted.
    pub name: String,
    /// The tenant, for a limit per tenant. Null for one of the backbone.
    pub tenant: Option<String>,
    /// The present number. Guaranteed shares can take it above the limit.
    pub used: usize,
    /// The number from which further ones are refused.
    pub limit: usize,
    /// The node, for a limit of a node or of a placement group that it leads.
    #[serde(default)]
    pub node: Option<String>,
    /// The tenant that holds the most of a shared limit, if that is known.
    #[serde(default)]
    pub largest_tenant: Option<String>,
}

impl LimitUsage {
    /// From this [ratio](LimitUsage::ratio) on, operators are warned.
    pub const NEAR: f64 = 0.8;

    /// The use of a limit of this tenant, or of the backbone.
    pub fn new(name: &str, tenant: Option<&str>, used: usize, limit: usize) -> LimitUsage {
        let (name, tenant) = (name.to_owned(), tenant.map(str::to_owned));
        LimitUsage {
            name,
            tenant,
            used,
            limit,
            node: None,
            largest_tenant: None,
        }
    }

    /// The use of a shared limit of this node, or of the backbone.
    pub fn shared(usage: LimitUse, node: Option<&str>) -> LimitUsage {
        LimitUsage {
            node: node.map(str::to_owned),
            largest_tenant: Some(usage.largest_tenant).filter(|name| !name.is_empty()),
            ..LimitUsage::new(&usage.name, None, usage.used as usize, usage.limit as usize)
        }
    }

    /// The share that is used.
    pub fn ratio(&self) -> f64 {
        self.used as f64 / self.limit.max(1) as f64
    }
}
