//! Reads the records of sessions, rooms and links that nodes keep on their disks (`lib/telemetry`).

use std::time::Duration;

use futures_util::{StreamExt, stream};
use longspan_api as api;
use longspan_core::state::query;
use longspan_proto::{
    control::{answer::Reply, query::Request},
    ids::NodeId,
    time::Utc,
};
use longspan_telemetry::{Filter, Kind, Row, block};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{Error, backbone::Backbone};

/// How long a node has for one page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(3);
/// No further page is requested after this time, so that the operator gets an answer.
const TIMEOUT: Duration = Duration::from_secs(6);
/// Nodes that are read at once. Each holds a page of up to 1 MB.
const CONCURRENT: usize = 64;

/// Why the records of a node are missing that has served a room, and has no [`Coverage`].
pub const GONE: &str = "it is down, or no longer a node of the backbone";

/// How complete the records of one node are. Earlier losses are records of the kind `Lost`.
#[derive(Debug, Clone)]
pub struct Coverage {
    /// The node.
    pub node: api::NodeInfo,
    /// Why some or all of its records were not read.
    pub error: Option<String>,
    /// When its oldest file began, in Unix ms.
    pub oldest_ms: Option<u64>,
    /// Since when it cannot write records, in Unix ms.
    pub losing_since_ms: Option<u64>,
    /// Blocks of records that could not be decoded.
    pub damaged: u32,
}

impl Coverage {
    /// Why it lacks records from before this time, if it does.
    pub fn gap_before(&self, to_ms: u64) -> Option<String> {
        let losing = self.losing_since_ms.filter(|ms| *ms < to_ms);
        let oldest = self.oldest_ms.filter(|ms| *ms > to_ms);
        (self.error.clone())
            .or(losing.map(|ms| format!("it cannot write records since {}", Utc(ms))))
            .or(oldest.map(|ms| format!("its oldest record is from {}", Utc(ms))))
            .or((self.damaged > 0).then(|| "some of its records are damaged".into()))
    }
}

impl Backbone {
    /// Passes the matching records of all known nodes to `take`, each node's in the order of writing. Nodes that are down
    /// or do not answer have an error.
    pub async fn gather_records(
        &self,
        filter: &Filter,
        take: impl FnMut(&NodeId, Row) + Send,
    ) -> Result<Vec<Coverage>, Error> {
        let nodes = self.inspect(query::view_nodes).await?;
        let nodes = nodes.into_iter().map(|it| it.info).collect();
        Ok(self.gather_records_of(nodes, filter, take).await)
    }

    /// The same for some nodes.
    pub async fn gather_records_of(
        &self,
        nodes: Vec<api::NodeInfo>,
        filter: &Filter,
        take: impl FnMut(&NodeId, Row) + Send,
    ) -> Vec<Coverage> {
        let (take, deadline) = (Mutex::new(take), Instant::now() + TIMEOUT);
        let tenant = filter.query().tenant;
        let is_foreign = |edge: &api::TenantEdge| !tenant.is_empty() && edge.tenant != tenant;
        let reads: Vec<_> = (nodes.into_iter())
            .filter(|node| !node.tenant_edge.as_ref().is_some_and(is_foreign))
            .map(|node| self.read_records(node, filter, &take, deadline))
            .collect();
        let mut all: Vec<Coverage> = stream::iter(reads)
            .buffer_unordered(CONCURRENT)
            .collect()
            .await;
        all.sort_by(|a, b| a.node.id.cmp(&b.node.id));
        all
    }

    async fn read_records(
        &self,
        node: api::NodeInfo,
        filter: &Filter,
        take: &Mutex<impl FnMut(&NodeId, Row)>,
        deadline: Instant,
    ) -> Coverage {
        let mut coverage = Coverage {
            node,
            error: None,
            oldest_ms: None,
            losing_since_ms: None,
            damaged: 0,
        };
        let (id, mut query) = (coverage.node.id.clone(), filter.query());
        coverage.error = loop {
            if Instant::now() >= deadline {
                break Some("it has too many records; request a shorter time".into());
            }
            let request = Request::Records(query.clone());
            let page = match self.query(&id, request, PAGE_TIMEOUT).await {
                Ok(Reply::Records(page)) => page,
                Ok(_) => break Some("its reply is unknown".into()),
                Err(why) => break Some(why),
            };
            coverage.oldest_ms = Some(page.oldest_ms).filter(|it| *it > 0);
            coverage.losing_since_ms = Some(page.losing_since_ms).filter(|it| *it > 0);
            coverage.damaged = coverage.damaged.saturating_add(page.damaged);
            let mut take = take.lock();
            for record in page.records.iter().flat_map(|it| block::decode(it)) {
                let edge = coverage.node.tenant_edge.as_ref();
                if edge.is_none_or(|edge| may_report(&edge.tenant, &record)) {
                    take(&id, record);
                }
            }
            query.after = page.next;
            if query.after.is_none() {
                break None;
            }
        };
        coverage
    }
}

/// Whether a record of a tenant's edge is about that tenant, or about the edge itself.
fn may_report(tenant: &str, record: &Row) -> bool {
    let is_about_node = matches!(record.kind(), Some(Kind::Link | Kind::Node | Kind::Lost));
    record.tenant == tenant || (record.tenant.is_empty() && is_about_node)
}

#[cfg(test)]
mod tests {
    use longspan_telemetry::Body;

    use super::*;

    #[test]
    fn a_tenants_edge_reports_only_on_its_tenant_and_itself() {
        let reports = |tenant: &str, body| {
            let mut record = Row::new(1, 0, None, body);
            record.tenant = tenant.into();
            may_report("north", &record)
        };
        assert!(reports("north", Body::Session(Default::default())));
        assert!(reports("", Body::Link(Default::default())));
        assert!(!reports("south", Body::Session(Default::default())));
        assert!(!reports("", Body::Traffic(Default::default())));
    }
}
