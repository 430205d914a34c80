//! Route tables: computed, pushed to nodes, accepted or refused by them.

use std::{sync::Arc, time::Duration};

use longspan_proto::{control::to_node, ids::NodeId};
use longspan_routing::Member;
use longspan_topology::{
    encoding,
    routes::{Routes, Version},
};

use super::{Event, Now, State};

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

    /// Computes routes if something changed, and pushes the tables that differ.
    pub(super) fn route(&mut self, now: Now) {
        self.routing_paused |= now.time >= self.lead_until;
        let is_due = self.router.due().is_some_and(|due| due <= now.time);
        if self.routing_paused || !is_due || self.grace.until().is_some() {
            return;
        }
        let routed = self.router.recompute(now, &self.routing_nodes());
        for switch in routed.switches {
            self.event(Event::RouteSwitched(switch));
        }
        if routed.push.is_empty() {
            return;
        }
        // Tables name nodes, which their receivers have to know first.
        if self.directory_due.is_some() {
            self.push_directory();
        }
        self.table_n += 1;
        let version = self.version();
        self.event(Event::TablesPushed {
            version: format_version(version),
            nodes: routed.push.len(),
        });
        for id in routed.push {
            let Some(table) = self.router.table(&id) else {
                continue;
            };
            if let Some(node) = self.nodes.get_mut(&id)
                && let Some(conn) = node.conn
            {
                let routes = Arc::new(table.routes(version));
                let message = match &node.table.routes {
                    Some(before) => encoding::encode_change(before, &routes),
                    None => encoding::encode(&routes),
                };
                node.table.sent = Some(version);
                node.table.routes = Some(routes);
                self.push(conn, to_node::Message::Table(message));
            }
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
