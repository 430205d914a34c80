//! Route tables: computed, pushed to nodes, accepted or refused by them.

use std::{sync::Arc, time::Duration};

use longspan_proto::{control::to_node, ids::NodeId, time::Time};
use longspan_routing::{Member, Router};
use longspan_topology::routes::{Routes, Version};

use super::{Computation, Event, Now, Output, State};

/// After a computation on another thread the router rests for as long as that took, but at most for this. So links that
/// change all the time do not keep nodes from joining.
const MAX_REST: Duration = Duration::from_secs(1);

/// A refused route table is pushed again after this, or with the next change: the reason may have passed,
/// such as a node that was not in the directory yet.
const REFUSED_RETRY: Duration = Duration::from_secs(1);

/// Which route tables a node has.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct TableState {
    /// The routes it has if it accepts all that was pushed. The next push is the difference to them.
    pub routes: Option<Arc<Routes>>,
    /// Pushed last.
    pub sent: Option<Version>,
    /// Accepted last.
    pub acked: Option<Version>,
    /// Refused last, and why.
    pub nacked: Option<(Version, String)>,
}

impl State {
    /// All nodes as the router takes them.
    pub(super) fn routing_nodes(&self) -> Vec<Member> {
        let nodes = self.nodes.values();
        nodes.map(|n| n.info.member(n.conn.is_some())).collect()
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
        let connected = self.nodes.iter_mut().filter(|(_, it)| it.conn.is_some());
        let held = connected.map(|(id, node)| (id.clone(), node.table.routes.take()));
        let mut computation = Computation {
            held: held.collect(),
            router: std::mem::replace(&mut self.router, Router::new(0, Duration::ZERO)),
            now,
            members: self.routing_nodes(),
            version: Version {
                n: self.table_n + 1,
                ..self.version()
            },
            switches: Vec::new(),
            due: 0,
            messages: Vec::new(),
        };
        let relays = self.nodes.values().filter(|it| it.is_relay()).count();
        if relays * self.nodes.len() > self.limits.inline_pairs {
            self.postponed = Some(Vec::new());
            self.outputs
                .push_back(Output::Compute(Box::new(computation)));
        } else {
            computation.run();
            self.computed(now, computation);
        }
    }

    /// Takes the router back, pushes the tables, and handles the inputs that have waited.
    pub(super) fn computed(&mut self, now: Now, computation: Computation) {
        self.router = computation.router;
        let took = now.time.saturating_since(computation.now.time);
        self.next_computation = now.time + took.min(MAX_REST);
        for (id, routes) in computation.held {
            if let Some(node) = self.nodes.get_mut(&id) {
                node.table.routes = routes;
            }
        }
        for switch in computation.switches {
            self.event(Event::RouteSwitched(switch));
        }
        if computation.due > 0 {
            // Tables name nodes, which their receivers have to know first.
            if self.directory_due.is_some() {
                self.push_directory();
            }
            self.table_n = computation.version.n;
            self.event(Event::TablesPushed {
                version: format_version(computation.version),
                nodes: computation.due,
            });
        }
        for (id, message) in computation.messages {
            if let Some(node) = self.nodes.get_mut(&id)
                && let Some(conn) = node.conn
            {
                node.table.sent = Some(computation.version);
                self.push(conn, to_node::Message::Table(message));
            }
        }
        for input in self.postponed.take().into_iter().flatten() {
            self.handle(now, input);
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
