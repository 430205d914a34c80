//! Per-tenant totals for Prometheus. A controller counts what it adds to the store, so sums over all controllers are right.

use std::collections::BTreeMap;

use metrics::{Unit, counter, describe_counter};

use super::totals::{Amounts, OTHER, OVERHEAD, Totals};

/// Tenants with series of their own; later ones share those of [`OTHER`].
const MAX_TENANTS: usize = 500;

/// What this process has counted, by label.
pub struct TenantMetrics(BTreeMap<String, Amounts>);

impl TenantMetrics {
    pub fn new() -> TenantMetrics {
        describe_counter!(
            "longspan_tenant_participant_seconds_total",
            Unit::Seconds,
            "Time that participants were connected, by tenant. Tenants after the first 500 are summed as (other)."
        );
        describe_counter!(
            "longspan_tenant_user_bytes_total",
            Unit::Bytes,
            "Bytes sent to users, by tenant."
        );
        describe_counter!(
            "longspan_tenant_backbone_bytes_total",
            Unit::Bytes,
            "Bytes sent between nodes without FEC, by tenant."
        );
        describe_counter!(
            "longspan_tenant_fec_bytes_total",
            Unit::Bytes,
            "Bytes of FEC sent between nodes, by tenant."
        );
        TenantMetrics(BTreeMap::new())
    }

    pub fn add(&mut self, added: &Totals) {
        for (mut tenant, amounts) in added.by_tenant() {
            if tenant == OVERHEAD {
                continue;
            }
            if self.0.len() >= MAX_TENANTS && !self.0.contains_key(&tenant) {
                tenant = OTHER.to_owned();
            }
            let sum = self.0.entry(tenant.clone()).or_default();
            sum.add(amounts);
            counter!("longspan_tenant_participant_seconds_total", "tenant" => tenant.clone())
                .absolute(sum.participant_ms / 1_000);
            counter!("longspan_tenant_user_bytes_total", "tenant" => tenant.clone())
                .absolute(sum.user_bytes);
            counter!("longspan_tenant_backbone_bytes_total", "tenant" => tenant.clone())
                .absolute(sum.backbone_bytes);
            counter!("longspan_tenant_fec_bytes_total", "tenant" => tenant).absolute(sum.fec_bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::totals::Row, *};

    #[test]
    fn the_number_of_series_is_bounded() {
        let (mut metrics, mut added) = (TenantMetrics::new(), Totals::default());
        let row = |n| Row::Tenant(format!("t{n}"), String::new(), vec![1].into());
        added.extend((0..MAX_TENANTS + 7).map(row));
        metrics.add(&added);
        metrics.add(&added);
        assert_eq!(metrics.0.len(), MAX_TENANTS + 1);
        assert_eq!(metrics.0[OTHER].backbone_bytes, 14);
    }
}
