//! Route tables: computed, pushed to nodes, accepted or refused by them.

use std::time::Duration;

use longspan_proto::{control::to_node, ids::NodeId, time::Time};
use longspan_routing::Member;
use longspan_topology::routes::Version;

use super::{Computation, Event, Node, Now, Output, State, table_state::Push};

/// After a computation on another thread the router rests for as long as that took, but at most for this. So links that
/// change all the time take half a core.
const MAX_REST: Duration = Duration::from_secs(1);

/// A refused route table is pushed again after this, or with the next change: the reason may have passed,
/// such as a node that was not in the directory yet.
const REFUSED_RETRY: Duration = Duration::from_secs(1);

impl State {
    /// All nodes as the router takes them.
    pub(super) fn routing_nodes(&self) -> Vec<Member> {
        let member = |n: &Node| n.info.member(n.conn.is_some(), self.gets_subsets(n));
        self.nodes.values().map(member).collect()
    }

    /// Whether a computation runs on another thread. Explanations and previews of routes must wait for it.
    pub fn is_computing(&self) -> bool {
        self.router.is_computing()
    }

    pub(super) fn routing_due(&self) -> Option<Time> {
        Some(self.router.due()?.max(self.next_computation))
    }

    /// Computes routes if something changed, and pushes the tables that differ.
    pub(super) fn route(&mut self, now: Now) {
        self.routing_paused |= now.time >= self.lead_until;
        let is_due = self.routing_due().is_some_and(|due| due <= now.time);
        if self.routing_paused || !is_due || self.grace.until().is_some() {
            return;
        }
        let members = self.routing_nodes();
        let Some(search) = self.router.begin(now, &members) else {
            return;
        };
        // When the backbone becomes large, an edge keeps its table until it is known which paths it needs.
        let is_ready = |it: &Node| it.table.destinations.is_some() || !self.gets_subsets(it);
        let connected = self
            .nodes
            .iter()
            .filter(|(_, it)| it.conn.is_some() && is_ready(it));
        let mut computation = Computation {
            search,
            began: now,
            version: self.next_version(),
            held: (connected.map(|(id, it)| (id.clone(), it.table.clone()))).collect(),
            tables: Vec::new(),
        };
        if computation.search.pairs() > self.limits.inline_pairs {
            self.outputs
                .push_back(Output::Compute(Box::new(computation)));
        } else {
            computation.run();
            self.computed(now, computation);
        }
    }

    fn next_version(&self) -> Version {
        Version {
            n: self.table_n + 1,
            ..self.version()
        }
    }

    /// Pushes the tables of a computation.
    pub(super) fn computed(&mut self, now: Now, computation: Computation) {
        let routed = self.router.finish(computation.search);
        let took = now.time.saturating_since(computation.began.time);
        self.next_computation = now.time + took.min(MAX_REST);
        for switch in routed.switches {
            self.event(Event::RouteSwitched(switch));
        }
        let unchanged = computation.tables.iter().filter(|it| it.1.is_none());
        let nodes = routed.push.len() - unchanged.count();
        if nodes > 0 {
            // Tables name relays, which their receivers have to know first.
            if self.directory_due.is_some() && !self.are_relays_known() {
                self.push_directory();
            }
            self.table_n = self.table_n.max(computation.version.n);
            self.event(Event::TablesPushed {
                version: format_version(computation.version),
                nodes,
            });
        }
        for (id, table) in computation.tables {
            let now_held = self.nodes.get(&id).map(|node| &node.table);
            match (now_held, table) {
                (Some(held), _) if !held.has_same_base(&computation.held[&id]) => {
                    // It has reconnected, refused a table or needs other destinations.
                    if !self.push_derived_table(&id) {
                        self.router.push_to(now.time, &id);
                    }
                }
                (_, Some(table)) => self.push_table(&id, table),
                (_, None) => {}
            }
        }
    }

    /// Pushes an edge's paths at once, as they follow from the last computation. False: they are not derived.
    pub(super) fn push_derived_table(&mut self, id: &NodeId) -> bool {
        let may_push = self.now.time < self.lead_until && self.grace.until().is_none();
        let held = self.nodes.get(id).filter(|_| may_push).map(|it| &it.table);
        let table =
            held.and_then(|held| self.router.derived_table(id, held.destinations.as_ref()?));
        let Some((held, table)) = held.zip(table) else {
            return false;
        };
        if let Some(table) = held.change_to(table.into_routes(self.next_version())) {
            self.table_n += 1;
            self.push_table(id, table);
        }
        true
    }

    fn push_table(&mut self, id: &NodeId, (routes, message): Push) {
        if let Some(node) = self.nodes.get_mut(id)
            && let Some(conn) = node.conn
        {
            (node.table.sent, node.table.routes) = (Some(routes.version), Some(routes));
            self.push(conn, to_node::Message::Table(message));
        }
    }

    /// `send_whole`: the node lacks the table that the refused one is a difference to.
    pub(super) fn table_refused(
        &mut self,
        now: Now,
        id: NodeId,
        version: Version,
        reason: String,
        send_whole: bool,
    ) {
        if let Some(node) = self.nodes.get_mut(&id) {
            node.table.nacked = Some((version, reason.clone()));
            node.table.routes = None;
        }
        let pause = match send_whole {
            true => Duration::ZERO,
            false => REFUSED_RETRY,
        };
        self.router.push_to(now.time + pause, &id);
        self.event(Event::TableRefused {
            node: id.to_string(),
            version: format_version(version),
            reason,
        });
    }
}

/// `era.election.n`.
pub(super) fn format_version(version: Version) -> String {
    format!("{}.{}.{}", version.era, version.election, version.n)
}
