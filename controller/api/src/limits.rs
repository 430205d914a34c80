//! How much of the controller's limits is used.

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
}

impl LimitUsage {
    /// The use of a limit of this tenant, or of the backbone.
    pub fn new(name: &str, tenant: Option<&str>, used: usize, limit: usize) -> LimitUsage {
        let (name, tenant) = (name.to_owned(), tenant.map(str::to_owned));
        LimitUsage {
            name,
            tenant,
            used,
            limit,
        }
    }

    /// The share that is used.
    pub fn ratio(&self) -> f64 {
        self.used as f64 / self.limit.max(1) as f64
    }
}
