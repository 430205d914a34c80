//! Route tables: computed, pushed to nodes, accepted or refused by them.

use std::time::Duration;

use longspan_proto::{control::to_node, ids::NodeId, time::Time};
use longspan_routing::{Member, Router};
use longspan_topology::routes::Version;

use super::{Delivery, Recipient, computation::Computation, table_state::Push};
use crate::state::{
    DeliveryMut, Event, Output,
    nodes::{Node, Nodes},
    store::Store,
};

/// After a computation on another thread the router rests for as long as that took, but at most for this. So links that
/// change all the time take half a core.
const MAX_REST: Duration = Duration::from_secs(1);
/// A refused route table is pushed again after this, or with the next change: the reason may have passed,
/// such as a node that was not in the directory yet.
const REFUSED_RETRY: Duration = Duration::from_secs(1);

impl Delivery {
    /// All nodes as the router takes them.
    pub fn routing_nodes(&self, nodes: &Nodes) -> Vec<Member> {
        let member = |n: &Node| n.info.member(n.conn.is_some(), self.gets_subsets(n));
        nodes.values().map(member).collect()
    }

    pub(super) fn routing_due(&self, router: &Router) -> Option<Time> {
        Some(router.due()?.max(self.next_computation))
    }

    /// The version of the newest route tables.
    pub fn version(&self, store: &Store) -> Version {
        Version {
            era: u32::from(store.era()),
            election: store.election(),
            n: self.table_n,
        }
    }

    pub fn table_accepted(&mut self, id: &NodeId, version: Version) {
        if let Some(recipient) = self.recipients.get_mut(id) {
            recipient.table.acked = Some(version);
        }
    }
}

impl DeliveryMut<'_> {
    /// Computes routes if something changed, and pushes the tables that differ.
    pub fn route(&mut self) {
        self.delivery.may_route &= self.delivery.leads_at(self.cx.now.time);
        let is_due = self
            .delivery
            .routing_due(self.router)
            .is_some_and(|due| due <= self.cx.now.time);
        if !self.delivery.may_route || !is_due || self.grace.is_running() {
            return;
        }
        let members = self.delivery.routing_nodes(self.nodes);
        let Some(search) = self.router.begin(self.cx.now, &members) else {
            return;
        };
        // When the backbone becomes large, an edge keeps its table until it is known which paths it needs.
        let held = self.nodes.iter().filter_map(|(id, node)| {
            let table = &self.delivery.recipients.get(id)?.table;
            let is_ready = table.destinations.is_some() || !self.delivery.gets_subsets(node);
            (node.conn.is_some() && is_ready).then(|| (id.clone(), table.clone()))
        });
        let mut computation = Computation {
            search,
            began: self.cx.now,
            version: self.next_version(),
            held: held.collect(),
            tables: Vec::new(),
        };
        if computation.search.pairs() > self.cx.limits.inline_pairs {
            self.cx.output(Output::Compute(Box::new(computation)));
        } else {
            computation.run();
            self.computed(computation);
        }
    }

    fn next_version(&self) -> Version {
        Version {
            n: self.delivery.table_n + 1,
            ..self.delivery.version(self.store)
        }
    }

    /// Pushes the tables of a computation.
    pub fn computed(&mut self, computation: Computation) {
        let routed = self.router.finish(computation.search);
        let took = self.cx.now.time.saturating_since(computation.began.time);
        self.delivery.next_computation = self.cx.now.time + took.min(MAX_REST);
        for switch in self.with_classes(routed.switches) {
            self.cx.event(Event::RouteSwitched(switch));
        }
        let unchanged = computation.tables.iter().filter(|it| it.1.is_none());
        let nodes = routed.push.len() - unchanged.count();
        if nodes > 0 {
            // Tables name relays, which their receivers have to know first.
            if self.delivery.directory_due.is_some() && !self.are_relays_known() {
                self.push_directory();
            }
            self.delivery.table_n = self.delivery.table_n.max(computation.version.n);
            self.cx.event(Event::TablesPushed {
                version: format_version(computation.version),
                nodes,
            });
        }
        for (id, table) in computation.tables {
            let now_held = self.delivery.recipients.get(&id).map(|node| &node.table);
            match (now_held, table) {
                (Some(held), _) if !held.has_same_base(&computation.held[&id]) => {
                    // It has reconnected, refused a table or needs other destinations.
                    if !self.push_derived_table(&id) {
                        self.router.push_to(self.cx.now.time, &id);
                    }
                }
                (_, Some(table)) => self.push_table(&id, table),
                (_, None) => {}
            }
        }
    }

    /// Pushes an edge's paths at once, as they follow from the last computation. False: they are not derived.
    pub(super) fn push_derived_table(&mut self, id: &NodeId) -> bool {
        let may_push = self.delivery.leads_at(self.cx.now.time) && !self.grace.is_running();
        let held = self
            .delivery
            .recipients
            .get(id)
            .filter(|_| may_push)
            .map(|it| &it.table);
        let table =
            held.and_then(|held| self.router.derived_table(id, held.destinations.as_ref()?));
        let Some((held, table)) = held.zip(table) else {
            return false;
        };
        if let Some(table) = held.change_to(table.into_routes(self.next_version())) {
            self.delivery.table_n += 1;
            self.push_table(id, table);
        }
        true
    }

    fn push_table(&mut self, id: &NodeId, (routes, message): Push) {
        if let Some(Recipient { table, .. }) = self.delivery.recipients.get_mut(id)
            && let Some(conn) = self.nodes.conn_of(id)
        {
            (table.sent, table.routes) = (Some(routes.version), Some(routes));
            self.cx.push(conn, to_node::Message::Table(message));
        }
    }

    /// `send_whole`: the node lacks the table that the refused one is a difference to.
    pub fn table_refused(
        &mut self,
        id: NodeId,
        version: Version,
        reason: String,
        send_whole: bool,
    ) {
        if let Some(recipient) = self.delivery.recipients.get_mut(&id) {
            recipient.table.nacked = Some((version, reason.clone()));
            recipient.table.routes = None;
        }
        let pause = match send_whole {
            true => Duration::ZERO,
            false => REFUSED_RETRY,
        };
        self.router.push_to(self.cx.now.time + pause, &id);
        self.cx.event(Event::TableRefused {
            node: id.to_string(),
            version: format_version(version),
            reason,
        });
    }

    /// The election's lease was renewed at this time.
    pub fn election_renewed(&mut self, at: Time) {
        self.delivery.lead_until = at + self.cx.limits.election_ttl;
        self.delivery.may_route = true;
    }
}

/// `era.election.n`.
pub(crate) fn format_version(version: Version) -> String {
    format!("{}.{}.{}", version.era, version.election, version.n)
}
